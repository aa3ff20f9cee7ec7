package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kgo"
)

// franzMember prints the values of a topic as a member of the group with the same name.
func franzMember(s settings, name string) {
	client := must(kgo.NewClient(kgo.SeedBrokers(s["bootstrap.servers"]), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name)))
	for {
		fetches := client.PollFetches(context.Background())
		fetches.EachError(func(_ string, _ int32, err error) { log.Print(err) })
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
	}
}

// saramaMember does the same with Sarama.
func saramaMember(s settings, name string) {
	config := sarama.NewConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	group := must(sarama.NewConsumerGroup([]string{s["bootstrap.servers"]}, name, config))
	for {
		if err := group.Consume(context.Background(), []string{name}, valuePrinter{}); err != nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
}

type valuePrinter struct{}

func (valuePrinter) Setup(sarama.ConsumerGroupSession) error { return nil }

func (valuePrinter) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (valuePrinter) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for message := range claim.Messages() {
		fmt.Println(string(message.Value))
		session.MarkMessage(message, "")
	}
	return nil
}
