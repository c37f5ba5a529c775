// Copies the topic "in" to "out" with Sarama: copy BROKERS. Every error ends it.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/IBM/sarama"
)

type copier struct{ producer sarama.SyncProducer }

func (copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c copier) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		_, _, err := c.producer.SendMessage(&sarama.ProducerMessage{Topic: "out", Value: sarama.ByteEncoder(record.Value)})
		check(err)
		session.MarkMessage(record, "")
	}
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	sarama.Logger = log.Default()
	brokers := strings.Split(os.Args[1], ",")
	config := sarama.NewConfig()
	// Sarama sends the requests of this version without asking whether the broker has them.
	config.Version = sarama.V3_6_0_0
	// A synchronous producer requires it.
	config.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroup(brokers, "copy", config)
	check(err)
	for {
		check(group.Consume(context.Background(), []string{"in"}, copier{producer}))
	}
}
