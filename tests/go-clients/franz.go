package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// produceUntilInputEnds prints each record that was acknowledged, and ends at the first that fails.
// It connects anew twice a second, so that it meets every certificate that the brokers show.
func produceUntilInputEnds(s settings, topic string) {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(s["bootstrap.servers"], ",")...),
		kgo.ClientID("franz-go"),
		kgo.RecordDeliveryTimeout(time.Minute),
	}
	if config := s.tls(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if user := s["sasl.username"]; user != "" {
		auth := scram.Auth{Zid: s["sasl.authorization.id"], User: user, Pass: s["sasl.password"]}
		options = append(options, kgo.SASL(auth.AsSha512Mechanism()))
	}
	running, stop := context.WithTimeout(context.Background(), 20*time.Minute)
	defer stop()
	go func() {
		must(io.Copy(io.Discard, os.Stdin))
		stop()
	}()
	for number := 0; running.Err() == nil; number++ {
		client := must(kgo.NewClient(options...))
		value := fmt.Sprint("franz-", number)
		check(client.ProduceSync(context.Background(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		client.Close()
		fmt.Println(value)
		time.Sleep(500 * time.Millisecond)
	}
}
