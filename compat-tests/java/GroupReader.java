import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A member of a group. Arguments: the brokers, the group, the topic, and a number of records.
 *
 * <p>It prints the partition and the offset of that many records, commits them, and leaves the group.
 */
public class GroupReader {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0],
            "group.id", arguments[1],
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest",
            "max.poll.records", 1);
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            for (int left = Integer.parseInt(arguments[3]); left > 0; ) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println(record.partition() + " " + record.offset());
                    left--;
                }
            }
            consumer.commitSync();
        }
    }
}
