import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/**
 * The client of the benchmark's W36: eight share consumers accept all records of one partition. Arguments: the broker, the topic, and
 * rising numbers of records, of which the last one is the size of the topic.
 *
 * <p>It prints a number when the broker has confirmed so many records. It exits with 0 only if the broker has confirmed each record
 * exactly once, and reports no lag.
 */
public class ShareLoad {
    private static final int CONSUMERS = 8;
    private static final String GROUP = "share-load";
    private static final long PATIENCE_MS = 600_000;

    private static final CountDownLatch STARTED = new CountDownLatch(CONSUMERS);
    private static final BitSet ACCEPTED = new BitSet();
    private static final List<Integer> MARKS = new ArrayList<>();
    private static int count;
    private static volatile boolean isDone;

    public static void main(String[] arguments) throws Exception {
        String broker = arguments[0];
        String topic = arguments[1];
        List.of(arguments).subList(2, arguments.length).forEach(mark -> MARKS.add(Integer.valueOf(mark)));
        int records = MARKS.get(MARKS.size() - 1);
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));

        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, GROUP), List.of(earliest))).all().get();

            List<Thread> consumers = new ArrayList<>();
            while (consumers.size() < CONSUMERS) {
                consumers.add(new Thread(() -> consume(broker, topic)));
            }
            consumers.forEach(Thread::start);
            long giveUp = System.currentTimeMillis() + PATIENCE_MS;
            for (Thread consumer : consumers) {
                consumer.join(Math.max(1, giveUp - System.currentTimeMillis()));
            }
            require(isDone && ACCEPTED.nextClearBit(0) == records, "only " + count + " records were accepted");

            var offsets = admin.listShareGroupOffsets(Map.of(GROUP, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(GROUP);
            var stored = offsets.get().get(new TopicPartition(topic, 0));
            require(stored.lag().orElseThrow() == 0, "the broker has stored " + stored);
        }
    }

    private static void consume(String broker, String topic) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", broker, "group.id", GROUP, "max.poll.records", 100, "enable.metrics.push", false);
        try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.setAcknowledgementCommitCallback(ShareLoad::confirmed);
            consumer.subscribe(List.of(topic));

            // The members get the partition at different times. Each waits for the others after its first records.
            while (consumer.poll(Duration.ofMillis(100)).isEmpty()) {
                continue;
            }
            consumer.commitSync();
            STARTED.countDown();
            STARTED.await();

            // Each poll accepts the records of the one before.
            while (!isDone) {
                consumer.poll(Duration.ofMillis(100));
            }
        } catch (InterruptedException e) {
            fail(e);
        }
    }

    private static synchronized void confirmed(Map<TopicIdPartition, Set<Long>> offsets, Exception error) {
        if (error != null) {
            fail(error);
        }
        for (Set<Long> ofPartition : offsets.values()) {
            for (long offset : ofPartition) {
                require(!ACCEPTED.get((int) offset), "a record was accepted twice");
                ACCEPTED.set((int) offset);
            }
            count += ofPartition.size();
        }

        while (!MARKS.isEmpty() && count >= MARKS.get(0)) {
            System.out.println(MARKS.remove(0));
        }
        isDone = MARKS.isEmpty();
    }

    private static void require(boolean holds, String otherwise) {
        if (!holds) {
            fail(new IllegalStateException(otherwise));
        }
    }

    private static void fail(Throwable e) {
        e.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
