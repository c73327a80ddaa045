// Runs members of groups with franz-go. compat-tests/src/group_upgrade/members.rs describes its input and output.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

var balancers = map[string]kgo.GroupBalancer{
	"range":              kgo.RangeBalancer(),
	"roundrobin":         kgo.RoundRobinBalancer(),
	"sticky":             kgo.StickyBalancer(),
	"cooperative-sticky": kgo.CooperativeStickyBalancer(),
}

// Revocation callbacks wait while this is locked.
var held sync.RWMutex

func main() {
	stops := map[string]context.CancelFunc{}
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch words := strings.Fields(input.Text()); words[0] {
		case "start":
			member := &member{name: words[1] + " " + words[2], topic: os.Args[2], uncommitted: map[int32]*kgo.Record{}}
			running, stop := context.WithCancel(context.Background())
			stops[member.name] = stop
			go member.run(running, member.options(words))
		case "stop":
			stops[words[1]+" "+words[2]]()
		case "hold":
			held.Lock()
		case "release":
			held.Unlock()
		default:
			log.Fatal("unknown command: ", words)
		}
	}
}

type member struct {
	name  string
	topic string
	// The last record of each partition. BlockRebalanceOnPoll keeps the callbacks and the reader apart.
	uncommitted map[int32]*kgo.Record
}

func (m *member) options(words []string) []kgo.Opt {
	options := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ConsumeTopics(m.topic),
		kgo.ConsumerGroup(words[1]),
		kgo.ClientID(words[2]),
		kgo.HeartbeatInterval(milliseconds(os.Args[3])),
		kgo.SessionTimeout(milliseconds(os.Args[4])),
		// The default of the other libraries.
		kgo.RebalanceTimeout(5 * time.Minute),
		kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(m.reporter("assigned")),
		kgo.OnPartitionsRevoked(m.revoke),
		kgo.OnPartitionsLost(m.reporter("lost")),
	}
	if words[3] == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	// With roundrobin, franz-go would stay with the classic protocol.
	if words[3] == "classic" || words[4] != "roundrobin" {
		options = append(options, kgo.Balancers(balancers[words[4]]))
	}
	if len(words) > 5 {
		options = append(options, kgo.InstanceID(words[5]))
	}
	return options
}

func (m *member) run(running context.Context, options []kgo.Opt) {
	client, err := kgo.NewClient(options...)
	check(err)

	for running.Err() == nil {
		fetches := client.PollFetches(running)
		// The conversion of a group ends each waiting JoinGroup with this error. franz-go reports it and joins again.
		if err := fetches.Err(); errors.Is(err, kerr.RebalanceInProgress) {
			fmt.Println(m.name, "warned", err)
		} else if err != nil && running.Err() == nil {
			fmt.Println(m.name, "died", err)
			return
		}
		for _, record := range fetches.Records() {
			fmt.Println(m.name, "read", record.Partition, record.Offset)
			m.uncommitted[record.Partition] = record
		}
		client.AllowRebalance()
	}
	client.Close()
	fmt.Println(m.name, "closed")
}

func (m *member) revoke(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
	if len(partitions[m.topic]) == 0 {
		return
	}
	m.print("revoking", partitions)
	held.RLock()
	held.RUnlock()
	time.Sleep(milliseconds(os.Args[5]))

	var records []*kgo.Record
	for _, partition := range partitions[m.topic] {
		if record, found := m.uncommitted[partition]; found {
			records = append(records, record)
			delete(m.uncommitted, partition)
		}
	}
	if err := client.CommitRecords(ctx, records...); err != nil {
		fmt.Println(m.name, "commit-failed", err)
	}
	m.print("revoked", partitions)
}

// reporter returns a callback that only prints the event.
func (m *member) reporter(event string) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) { m.print(event, partitions) }
}

func (m *member) print(event string, partitions map[string][]int32) {
	fmt.Println(m.name, event, strings.Trim(fmt.Sprint(partitions[m.topic]), "[]"))
}

func milliseconds(number string) time.Duration {
	duration, err := time.ParseDuration(number + "ms")
	check(err)
	return duration
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
