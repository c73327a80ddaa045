package kafka.utils;

import java.nio.charset.StandardCharsets;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.server.util.ServerTestUtils;
import scala.Function0;
import scala.collection.Seq;

/**
 * Hides Kafka's class of this name, through which Java tests call the helpers of the Scala tests. The client tests are
 * from Kafka 4.3.1, and call two helpers that Kafka has removed since. The tests dictate the signatures.
 */
public final class TestUtils {
    private TestUtils() {}

    public static void clearYammerMetrics() {
        ServerTestUtils.clearYammerMetrics();
    }

    /** A record with the header that `assertCommittedAndGetValue` reads. */
    public static ProducerRecord<byte[], byte[]> producerRecordWithExpectedTransactionStatus(
        String topic, Integer partition, String key, String value, boolean commits
    ) {
        var record = new ProducerRecord<>(topic, partition, bytes(key), bytes(value));
        record.headers().add("transactionStatus", bytes(commits ? "committed" : "aborted"));
        return record;
    }

    public static String assertCommittedAndGetValue(ConsumerRecord<byte[], byte[]> record) {
        return TestUtils$.MODULE$.assertCommittedAndGetValue(record);
    }

    public static <K, V> Seq<ConsumerRecord<K, V>> consumeRecords(Consumer<K, V> consumer, int count, long waitMs) {
        return TestUtils$.MODULE$.consumeRecords(consumer, count, waitMs);
    }

    public static void waitUntilTrue(Function0<Object> condition, Function0<String> message, long waitMs, long pauseMs) {
        TestUtils$.MODULE$.waitUntilTrue(condition, message, waitMs, pauseMs);
    }

    private static byte[] bytes(String text) {
        return text.getBytes(StandardCharsets.UTF_8);
    }
}
