import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.MemberToRemove;
import org.apache.kafka.clients.admin.RemoveMembersFromConsumerGroupOptions;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Makes one call that needs an internal topic, and prints its result. Arguments: the bootstrap servers and the call. */
public class FirstCall {
    /** The name of the topic, the group and the transaction. */
    private static final String NAME = "first";
    private static final Set<String> NAMES = Set.of(NAME);
    private static final TopicPartition PARTITION = new TopicPartition(NAME, 0);
    private static final Map<TopicPartition, OffsetAndMetadata> OFFSETS = Map.of(PARTITION, new OffsetAndMetadata(7));
    private static final Duration POLL = Duration.ofMillis(100);
    private static final int POLLS_MAX = 1_200;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", arguments[0], "group.id", NAME,
            "key.serializer", StringSerializer.class, "value.serializer", StringSerializer.class,
            "key.deserializer", StringDeserializer.class, "value.deserializer", StringDeserializer.class));
        String call = arguments[1];
        System.out.println(switch (call) {
            case "send", "sendOffsets" -> transact(config, call);
            case "classic", "consumer" -> join(config, call);
            case "commit", "committed" -> committed(config, call);
            case "share" -> share(config);
            default -> administer(config, call);
        });
    }

    private static Object transact(Map<String, Object> config, String call) {
        config.put("transactional.id", NAME);
        try (var producer = new KafkaProducer<String, String>(config); var idle = new KafkaConsumer<String, String>(config)) {
            producer.initTransactions();
            producer.beginTransaction();
            if (call.equals("send")) {
                producer.send(new ProducerRecord<>(NAME, "value"));
            } else {
                producer.sendOffsetsToTransaction(OFFSETS, idle.groupMetadata());
            }
            producer.commitTransaction();
            return idle.committed(OFFSETS.keySet());
        }
    }

    private static Object join(Map<String, Object> config, String protocol) {
        config.put("group.protocol", protocol);
        try (var consumer = new KafkaConsumer<String, String>(config)) {
            consumer.subscribe(NAMES);
            return eventually(() -> consumer.poll(POLL).isEmpty() && !consumer.assignment().isEmpty());
        }
    }

    private static Object committed(Map<String, Object> config, String call) {
        try (var consumer = new KafkaConsumer<String, String>(config)) {
            if (call.equals("commit")) {
                consumer.commitSync(OFFSETS);
            }
            return consumer.committed(OFFSETS.keySet());
        }
    }

    private static Object share(Map<String, Object> config) {
        try (var producer = new KafkaProducer<String, String>(config); var consumer = new KafkaShareConsumer<String, String>(config)) {
            consumer.subscribe(NAMES);
            return eventually(() -> {
                producer.send(new ProducerRecord<>(NAME, "value"));
                return !consumer.poll(POLL).isEmpty();
            });
        }
    }

    private static Object administer(Map<String, Object> config, String call) throws InterruptedException {
        var members = new RemoveMembersFromConsumerGroupOptions(Set.of(new MemberToRemove(NAME)));
        var partitions = new ListShareGroupOffsetsSpec().topicPartitions(OFFSETS.keySet());
        try (Admin admin = Admin.create(config)) {
            return switch (call) {
                case "list" -> List.of(admin.listGroups().all().get(), admin.listTransactions().all().get());
                case "describeTransactions" -> admin.describeTransactions(NAMES).all().get();
                case "describeGroups" -> admin.describeConsumerGroups(NAMES).all().get();
                case "deleteGroups" -> admin.deleteConsumerGroups(NAMES).all().get();
                case "deleteOffsets" -> admin.deleteConsumerGroupOffsets(NAME, OFFSETS.keySet()).all().get();
                case "removeMembers" -> admin.removeMembersFromConsumerGroup(NAME, members).all().get();
                case "describeShareGroups" -> admin.describeShareGroups(NAMES).all().get();
                case "listShareOffsets" -> admin.listShareGroupOffsets(Map.of(NAME, partitions)).all().get();
                case "alterShareOffsets" -> admin.alterShareGroupOffsets(NAME, Map.of(PARTITION, 0L)).all().get();
                case "deleteShareOffsets" -> admin.deleteShareGroupOffsets(NAME, NAMES).all().get();
                case "describeStreamsGroups" -> admin.describeStreamsGroups(NAMES).all().get();
                default -> throw new IllegalArgumentException(call);
            };
        } catch (ExecutionException refusal) {
            return refusal.getCause().getClass().getSimpleName();
        }
    }

    private static boolean eventually(BooleanSupplier poll) {
        for (int polls = 0; polls < POLLS_MAX; polls++) {
            if (poll.getAsBoolean()) {
                return true;
            }
        }
        return false;
    }
}
