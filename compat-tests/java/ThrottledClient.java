import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.serialization.*;

/**
 * Writes and reads records that are each larger than the quota of a second, so both clients are throttled on a machine of any
 * speed. Arguments: bootstrap servers, topic.
 */
public class ThrottledClient {
    static final int RECORDS = 2;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "client.id", "throttled");
        var partition = new TopicPartition(arguments[1], 0);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int sent = 0; sent < RECORDS; sent++) {
                var record = new ProducerRecord<byte[], byte[]>(partition.topic(), new byte[22_000]);
                System.out.println("wrote offset " + producer.send(record).get().offset());
            }
            printWhetherPositive(producer.metrics(), "produce-throttle-time-max");
        }
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            for (int polls = 0; polls < 60 && consumer.position(partition) < RECORDS; polls++) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println("read offset " + record.offset()));
            }
            printWhetherPositive(consumer.metrics(), "fetch-throttle-time-max");
        }
    }

    static void printWhetherPositive(Map<MetricName, ? extends Metric> metrics, String name) {
        metrics.forEach((key, metric) -> {
            if (key.name().equals(name)) {
                System.out.println(name + " is positive: " + ((Double) metric.metricValue() > 0));
            }
        });
    }
}
