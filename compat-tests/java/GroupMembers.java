import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.RangeAssignor;
import org.apache.kafka.clients.consumer.RoundRobinAssignor;
import org.apache.kafka.clients.consumer.StickyAssignor;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs members of groups, each in a thread. {@code compat-tests/src/group_upgrade/members.rs} describes its input and output. */
public class GroupMembers {
    private static final Map<String, List<Class<?>>> ASSIGNORS = Map.of(
        "range", List.of(RangeAssignor.class),
        "roundrobin", List.of(RoundRobinAssignor.class),
        "sticky", List.of(StickyAssignor.class),
        "cooperative-sticky", List.of(CooperativeStickyAssignor.class),
        "default", List.of(RangeAssignor.class, CooperativeStickyAssignor.class));

    /** Revocation callbacks wait for its completion. */
    private static volatile CompletableFuture<Void> released = CompletableFuture.completedFuture(null);

    public static void main(String[] arguments) {
        Map<String, Member> members = new HashMap<>();
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            switch (words[0]) {
                case "start" -> {
                    Member member = new Member(arguments, words);
                    members.put(member.name, member);
                    new Thread(member).start();
                }
                case "stop" -> members.get(words[1] + " " + words[2]).isStopped = true;
                case "hold" -> released = new CompletableFuture<>();
                case "release" -> released.complete(null);
                default -> throw new IllegalArgumentException(words[0]);
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static final class Member implements Runnable, ConsumerRebalanceListener {
        private final String name;
        private final String topic;
        private final long revocationMs;
        private final KafkaConsumer<String, String> consumer;
        private final Map<TopicPartition, OffsetAndMetadata> uncommitted = new HashMap<>();
        private volatile boolean isStopped;

        Member(String[] arguments, String[] words) {
            name = words[1] + " " + words[2];
            topic = arguments[1];
            revocationMs = Long.parseLong(arguments[4]);

            Properties properties = new Properties();
            properties.put("bootstrap.servers", arguments[0]);
            properties.put("group.id", words[1]);
            properties.put("client.id", words[2]);
            properties.put("group.protocol", words[3]);
            properties.put("enable.auto.commit", "false");
            properties.put("auto.offset.reset", "earliest");
            if (words[3].equals("classic")) {
                properties.put("partition.assignment.strategy", ASSIGNORS.get(words[4]));
                properties.put("heartbeat.interval.ms", arguments[2]);
                properties.put("session.timeout.ms", arguments[3]);
            }
            if (words.length > 5) {
                properties.put("group.instance.id", words[5]);
            }
            consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
        }

        @Override
        public void run() {
            try {
                consumer.subscribe(List.of(topic), this);
                while (!isStopped) {
                    consumer.poll(Duration.ofMillis(500)).forEach(this::read);
                }
                consumer.close();
                print("closed");
            } catch (RuntimeException error) {
                print("died " + error + ", caused by " + error.getCause());
            }
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            print("assigned", partitions);
        }

        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            if (partitions.isEmpty()) {
                return;
            }
            print("revoking", partitions);
            released.thenRunAsync(() -> { }, CompletableFuture.delayedExecutor(revocationMs, TimeUnit.MILLISECONDS)).join();

            Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>(uncommitted);
            offsets.keySet().retainAll(partitions);
            uncommitted.keySet().removeAll(partitions);
            try {
                consumer.commitSync(offsets);
            } catch (KafkaException error) {
                print("commit-failed " + error);
            }
            print("revoked", partitions);
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            print("lost", partitions);
        }

        private void read(ConsumerRecord<String, String> record) {
            print("read " + record.partition() + " " + record.offset());
            uncommitted.put(new TopicPartition(topic, record.partition()), new OffsetAndMetadata(record.offset() + 1));
        }

        private void print(String event, Collection<TopicPartition> partitions) {
            print(event + partitions.stream().map(partition -> " " + partition.partition()).collect(Collectors.joining()));
        }

        private void print(String event) {
            System.out.println(name + " " + event);
        }
    }
}
