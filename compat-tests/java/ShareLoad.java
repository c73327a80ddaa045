import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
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
 * The client of the workload "share-group": eight share consumers accept all records of one partition. Arguments: the broker and the topic.
 *
 * <p>Each line of input is a step: a number of records. When the broker has confirmed so many more, the program prints a line and the
 * consumers wait. At the end of its input, it exits with 0 only if the broker has confirmed each record exactly once, and reports no lag.
 */
public class ShareLoad {
    private static final int CONSUMERS = 8;
    private static final String GROUP = "share-load";
    private static final long PATIENCE_MS = 600_000;

    private static final CountDownLatch STARTED = new CountDownLatch(CONSUMERS);
    private static final BitSet ACCEPTED = new BitSet();
    /** The records of all steps so far. */
    private static int wanted;
    private static int count;
    private static boolean isDone;

    public static void main(String[] arguments) throws Exception {
        String broker = arguments[0];
        String topic = arguments[1];
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));

        try (Admin admin = Admin.create(Map.of("bootstrap.servers", broker))) {
            var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, GROUP), List.of(earliest))).all().get();

            List<Thread> consumers = new ArrayList<>();
            while (consumers.size() < CONSUMERS) {
                consumers.add(new Thread(() -> consume(broker, topic)));
            }
            consumers.forEach(Thread::start);
            var steps = new Scanner(System.in, StandardCharsets.US_ASCII);
            while (steps.hasNextInt()) {
                step(steps.nextInt());
            }

            finish();
            for (Thread consumer : consumers) {
                consumer.join();
            }
            require(ACCEPTED.nextClearBit(0) == wanted, "only " + count + " records were accepted");

            var offsets = admin.listShareGroupOffsets(Map.of(GROUP, new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo(GROUP);
            var stored = offsets.get().get(new TopicPartition(topic, 0));
            require(stored.lag().orElseThrow() == 0, "the broker has stored " + stored);
        }
    }

    private static synchronized void step(int records) throws InterruptedException {
        wanted += records;
        ShareLoad.class.notifyAll();
        long giveUp = System.currentTimeMillis() + PATIENCE_MS;
        while (count < wanted) {
            require(System.currentTimeMillis() < giveUp, "only " + count + " records were accepted");
            ShareLoad.class.wait(1000);
        }
        System.out.println(count);
    }

    private static synchronized void finish() {
        isDone = true;
        ShareLoad.class.notifyAll();
    }

    /** Waits until a step needs records. Returns false after the last step. */
    private static synchronized boolean awaitStep() throws InterruptedException {
        while (count >= wanted && !isDone) {
            ShareLoad.class.wait();
        }
        return !isDone;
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
            while (awaitStep()) {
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

        if (count >= wanted) {
            ShareLoad.class.notifyAll();
        }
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
