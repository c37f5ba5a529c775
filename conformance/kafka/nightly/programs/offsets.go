// Prints the offsets of the topic "table" with Sarama, up to its end: offsets BROKERS FROM.
package main

import (
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/IBM/sarama"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	config := sarama.NewConfig()
	config.Version = sarama.V3_6_0_0
	client := must(sarama.NewClient(strings.Split(os.Args[1], ","), config))
	end := must(client.GetOffset("table", 0, sarama.OffsetNewest))
	from := must(strconv.ParseInt(os.Args[2], 10, 64))
	partition := must(must(sarama.NewConsumerFromClient(client)).ConsumePartition("table", 0, from))
	for record := range partition.Messages() {
		fmt.Println(record.Offset)
		if record.Offset+1 == end {
			return
		}
	}
}
