import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;

/**
 * Runs the transactions that its standard input names. Arguments: the brokers, and a name for the transactional id and the group.
 *
 * <p>The line {@code start} makes a new producer. The lines {@code commit <record>...} and {@code abort <record>...} each run a
 * transaction, which also commits an offset. A record is {@code <topic>:<partition>:<key>:<value>}; an empty value is a tombstone.
 * It answers each line with {@code ok} or {@code failed <reason>}.
 */
public class TableWriter {
    public static void main(String[] arguments) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        properties.put("transactional.id", arguments[1]);
        // A node that stands still is noticed by this alone.
        properties.put("request.timeout.ms", "3000");
        // Each partition gets one batch, when the producer is flushed.
        properties.put("linger.ms", "1000");
        for (String of : new String[] {"key", "value"}) {
            properties.put(of + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
        }

        KafkaProducer<String, String> producer = null;
        Scanner input = new Scanner(System.in);
        for (long number = 0; input.hasNextLine(); number++) {
            String[] words = input.nextLine().split(" ");
            try {
                if (words[0].equals("start")) {
                    if (producer != null) {
                        producer.close(java.time.Duration.ZERO);
                    }
                    producer = new KafkaProducer<>(properties);
                    producer.initTransactions();
                } else {
                    transact(producer, words, arguments[1], number);
                }
                System.out.println("ok");
            } catch (KafkaException e) {
                System.out.println("failed " + (e + ", caused by " + e.getCause()).replace('\n', ' '));
            }
        }
    }

    @SuppressWarnings("removal")
    private static void transact(KafkaProducer<String, String> producer, String[] words, String group, long offset) {
        producer.beginTransaction();
        for (int word = 1; word < words.length; word++) {
            String[] parts = words[word].split(":", -1);
            String value = parts[3].isEmpty() ? null : parts[3];
            producer.send(new ProducerRecord<>(parts[0], Integer.valueOf(parts[1]), parts[2], value));
        }
        // Aborted records must reach the log, too.
        producer.flush();
        TopicPartition first = new TopicPartition(words[1].split(":")[0], 0);
        producer.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(offset)), new ConsumerGroupMetadata(group));

        if (words[0].equals("commit")) {
            producer.commitTransaction();
        } else {
            producer.abortTransaction();
        }
    }
}
