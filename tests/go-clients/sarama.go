package main

import (
	"fmt"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// roundTrip writes a record, reads it and prints it.
func roundTrip(s settings, topic string) {
	config := sarama.NewConfig()
	config.Producer.Return.Successes = true
	config.Net.TLS.Enable, config.Net.TLS.Config = true, s.tls()
	sasl := &config.Net.SASL
	sasl.Enable, sasl.User, sasl.Password = s["sasl.username"] != "", s["sasl.username"], s["sasl.password"]
	sasl.Mechanism = sarama.SASLTypeSCRAMSHA512
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	client := must(sarama.NewClient([]string{s["bootstrap.servers"]}, config))
	record := &sarama.ProducerMessage{Topic: topic, Value: sarama.StringEncoder("hello")}
	partition, offset, err := must(sarama.NewSyncProducerFromClient(client)).SendMessage(record)
	check(err)
	reader := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition(topic, partition, offset))
	fmt.Println(string((<-reader.Messages()).Value))
}

type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, onBehalfOf string) error {
	c.ClientConversation = must(scram.SHA512.NewClient(user, password, onBehalfOf)).NewConversation()
	return nil
}
