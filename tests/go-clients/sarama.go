package main

import (
	"fmt"
	"strings"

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

// saramaAdmin makes the calls that go to any broker or to all, and prints the groups.
// Like a lag exporter, it first refreshes one topic, which also replaces the client's list of brokers.
func saramaAdmin(s settings, topic string) {
	client := must(sarama.NewClient(strings.Split(s["bootstrap.servers"], ","), sarama.NewConfig()))
	admin := must(sarama.NewClusterAdminFromClient(client))
	check(client.RefreshMetadata(topic))

	// Each call picks a broker at random.
	for range 16 {
		must(admin.ListTopics())
		must(admin.DescribeConfig(sarama.ConfigResource{Type: sarama.TopicResource, Name: topic}))
	}
	for group := range must(admin.ListConsumerGroups()) {
		fmt.Println(group)
	}
}

type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, onBehalfOf string) error {
	c.ClientConversation = must(scram.SHA512.NewClient(user, password, onBehalfOf)).NewConversation()
	return nil
}
