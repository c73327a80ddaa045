import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.zip.CRC32C;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;

/**
 * Reads a topic from offset 0 to its end, once with each isolation level. Arguments: the brokers and the topic.
 *
 * <p>It prints {@code <isolation level> <partition> <offset> <key> <CRC-32C of the value>} for each record, and then {@code done}.
 * It ends when its standard input does.
 */
public class TierReader {
    public static void main(String[] arguments) throws Exception {
        for (String isolation : List.of("read_uncommitted", "read_committed")) {
            Properties properties = new Properties();
            properties.put("bootstrap.servers", arguments[0]);
            properties.put("isolation.level", isolation);
            properties.put("auto.offset.reset", "none");
            properties.put("key.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
            properties.put("value.deserializer", "org.apache.kafka.common.serialization.ByteArrayDeserializer");
            try (KafkaConsumer<String, byte[]> consumer = new KafkaConsumer<>(properties)) {
                read(consumer, arguments[1], isolation);
            }
        }
        System.out.println("done");
        System.in.readAllBytes();
    }

    private static void read(KafkaConsumer<String, byte[]> consumer, String topic, String isolation) {
        List<TopicPartition> partitions =
            consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
        consumer.assign(partitions);
        partitions.forEach(partition -> consumer.seek(partition, 0));
        Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);

        while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
            for (ConsumerRecord<String, byte[]> record : consumer.poll(Duration.ofMillis(100))) {
                CRC32C checksum = new CRC32C();
                checksum.update(record.value());
                System.out.println(
                    isolation + " " + record.partition() + " " + record.offset() + " " + record.key() + " " + checksum.getValue());
            }
        }
    }
}
