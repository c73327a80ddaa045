import java.util.Map;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes one round of records, transactions and offsets. The arguments are a broker's address, and `first` or `second`. */
public class Write {
    public static void main(String[] arguments) throws Exception {
        String broker = arguments[0], round = arguments[1];
        boolean isLast = round.equals("second");
        try (var producer = producer(Map.of("bootstrap.servers", broker))) {
            producer.send(new ProducerRecord<>("orders", round)).get();
        }

        var producer = producer(Map.of("bootstrap.servers", broker, "transactional.id", "writer", "transaction.timeout.ms", 900_000));
        producer.initTransactions();
        write(producer, round + "-committed", isLast ? 2 : 1);
        producer.commitTransaction();
        write(producer, round + "-aborted", 100);
        producer.abortTransaction();
        if (isLast) write(producer, "open", 200);
        // Closing the producer would abort its transaction.
        Runtime.getRuntime().halt(0);
    }

    /** Begins a transaction with one record, and with an offset of the group `billing`. */
    private static void write(Producer<String, String> producer, String value, long offset) throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>("payments", value)).get();
        producer.sendOffsetsToTransaction(Map.of(new TopicPartition("orders", 0), new OffsetAndMetadata(offset)),
            new ConsumerGroupMetadata("billing"));
    }

    private static Producer<String, String> producer(Map<String, Object> settings) {
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }
}
