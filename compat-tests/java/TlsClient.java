import java.io.StringReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;

import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Arguments: a topic, then pairs of a name and the text of a client's properties. Each client writes a large record in a
 * transaction and reads it, or prints why it is refused.
 */
public class TlsClient {
    public static void main(String[] arguments) throws Exception {
        for (int index = 1; index < arguments.length; index += 2) {
            Properties properties = new Properties();
            properties.load(new StringReader(arguments[index + 1]));
            properties.put("isolation.level", "read_committed");
            properties.put("transactional.id", arguments[0] + arguments[index]);
            System.out.println(arguments[index] + ": " + roundTrip(arguments[0], properties));
        }
    }

    static String roundTrip(String topic, Properties properties) throws Exception {
        String value = "0123456".repeat(100_000);
        try (var consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer())) {
            consumer.partitionsFor(topic);
            TopicPartition partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, write(topic, value, properties));
            var records = consumer.poll(Duration.ofSeconds(60));
            return records.iterator().next().value().equals(value) ? "read what it wrote" : "read something else";
        } catch (AuthenticationException refused) {
            String alert = String.valueOf(refused.getCause()).replaceAll(".*Received fatal alert: ", "");
            return refused.getClass().getSimpleName() + " " + alert;
        }
    }

    static long write(String topic, String value, Properties properties) throws Exception {
        try (var producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            producer.initTransactions();
            producer.beginTransaction();
            long offset = producer.send(new ProducerRecord<>(topic, value)).get().offset();
            producer.commitTransaction();
            return offset;
        }
    }
}
