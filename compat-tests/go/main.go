// A member of a group, with franz-go. Arguments: the brokers, the group, the topic, and a number of records.
//
// It prints the partition and the offset of that many records, commits them, and leaves the group.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	left, err := strconv.Atoi(os.Args[4])
	check(err)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumerGroup(os.Args[2]),
		kgo.ConsumeTopics(os.Args[3]),
		kgo.DisableAutoCommit(),
	)
	check(err)
	defer client.Close()

	for left > 0 {
		fetches := client.PollRecords(context.Background(), left)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Println(record.Partition, record.Offset)
			left--
		}
	}
	check(client.CommitUncommittedOffsets(context.Background()))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
