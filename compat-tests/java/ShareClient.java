import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.ShareGroupDescription;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Share consumers and the admin calls of their group: bootstrap servers, and the name of the group and its topic. The
 * topic has three empty partitions.
 */
public class ShareClient {
    private static final Duration POLL = Duration.ofMillis(50);

    private static String bootstrap;
    private static String name;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        name = arguments[1];
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            acknowledgeExplicitly(admin);
            until("the group is empty", () -> describe(admin).members().isEmpty());

            admin.alterShareGroupOffsets(name, Map.of(new TopicPartition(name, 0), 1L)).all().get();
            System.out.println("lags after the reset: " + lags(admin));
            acknowledgeImplicitly(admin);
            until("the group is empty", () -> describe(admin).members().isEmpty());

            admin.deleteShareGroupOffsets(name, Set.of(name)).all().get();
            System.out.println("lags after the deletion: " + lags(admin));
            admin.deleteShareGroups(List.of(name)).all().get();
            System.out.println("listed: " + isListed(admin));
        }
    }

    /** Two members accept offset 0, release 1 once, reject 2, and renew 3 once. */
    private static void acknowledgeExplicitly(Admin admin) throws Exception {
        Map<String, List<String>> seen = new TreeMap<>();
        Set<Integer> renewed = new HashSet<>();
        try (var one = consumer("explicit", "batch_optimized"); var other = consumer("explicit", "record_limit")) {
            until("the members have divided the partitions", () -> {
                one.poll(POLL);
                other.poll(POLL);
                return partitionCounts(admin).equals(List.of(1, 2));
            });
            produce();

            until("all records are finished", () -> {
                for (var consumer : List.of(one, other)) {
                    for (ConsumerRecord<String, String> record : consumer.poll(POLL)) {
                        AcknowledgeType type = verdict(record, renewed);
                        consumer.acknowledge(record, type);
                        seen.computeIfAbsent(record.partition() + ":" + record.offset(), key -> new ArrayList<>())
                            .add(record.deliveryCount().orElseThrow() + " " + type);
                    }
                    // A commitSync to two brokers forgets a renewal if the other broker answers last, and the client hangs.
                    consumer.commitAsync();
                }
                return seen.values().stream().mapToInt(List::size).sum() >= 18;
            });
            until("all acknowledgements are stored", () -> lags(admin).values().stream().allMatch(lag -> lag == 0));
            seen.forEach((record, deliveries) -> System.out.println(record + " " + deliveries));
            System.out.println("state: " + describe(admin).groupState());
        }
    }

    /** Four records for each partition. */
    private static void produce() {
        Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 12; number++) {
                producer.send(new ProducerRecord<>(name, number % 3, null, "job"));
            }
        }
    }

    private static AcknowledgeType verdict(ConsumerRecord<String, String> record, Set<Integer> renewed) {
        if (record.offset() == 1 && record.deliveryCount().orElseThrow() == 1) {
            return AcknowledgeType.RELEASE;
        }
        if (record.offset() == 3 && renewed.add(record.partition())) {
            return AcknowledgeType.RENEW;
        }
        return record.offset() == 2 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    /** Each poll accepts the records of the poll before. */
    private static void acknowledgeImplicitly(Admin admin) throws Exception {
        List<String> seen = new ArrayList<>();
        try (var consumer = consumer("implicit", "batch_optimized")) {
            until("the lags are 0", () -> {
                consumer.poll(POLL).forEach(record -> seen.add(record.partition() + ":" + record.offset()));
                return lags(admin).values().stream().allMatch(lag -> lag == 0);
            });
        }
        System.out.println("after the reset: " + seen);
    }

    private static KafkaShareConsumer<String, String> consumer(String acknowledgement, String acquisition) {
        Map<String, Object> settings = new HashMap<>();
        settings.put("bootstrap.servers", bootstrap);
        settings.put("group.id", name);
        settings.put("share.acknowledgement.mode", acknowledgement);
        settings.put("share.acquire.mode", acquisition);
        settings.put("max.poll.records", 4);
        settings.put("fetch.max.wait.ms", 50);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.setAcknowledgementCommitCallback((offsets, error) -> {
            if (error != null) {
                System.out.println("refused: " + error);
            }
        });
        consumer.subscribe(List.of(name));
        return consumer;
    }

    private static ShareGroupDescription describe(Admin admin) throws Exception {
        return admin.describeShareGroups(List.of(name)).all().get().get(name);
    }

    /** How many partitions each member has. Empty before the first member has joined. */
    private static List<Integer> partitionCounts(Admin admin) throws Exception {
        if (!isListed(admin)) {
            return List.of();
        }
        return describe(admin).members().stream().map(it -> it.assignment().topicPartitions().size()).sorted().toList();
    }

    private static boolean isListed(Admin admin) throws Exception {
        return admin.listGroups().all().get().stream().anyMatch(group -> group.groupId().equals(name));
    }

    private static Map<Integer, Long> lags(Admin admin) throws Exception {
        Map<Integer, Long> lags = new TreeMap<>();
        admin.listShareGroupOffsets(Map.of(name, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(name).get()
            .forEach((partition, info) -> lags.put(partition.partition(), info == null ? -1 : info.lag().orElse(-1L)));
        return lags;
    }

    private static void until(String what, Callable<Boolean> isDone) throws Exception {
        long giveUp = System.nanoTime() + Duration.ofMinutes(2).toNanos();
        while (!isDone.call()) {
            if (System.nanoTime() > giveUp) {
                throw new IllegalStateException("waited in vain: " + what);
            }
            Thread.sleep(10);
        }
    }
}
