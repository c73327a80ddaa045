import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The benchmark's steady load with Kafka's Java client. Its arguments, input and output are those of compat-tests/c/steady_load.c, but it
 * has only one producer and no groups. The consumer gets the settings for TLS, too.
 */
public class SteadyLoad {
    /** The place of a record's number in its JSON. */
    private static final int NUMBER_AT = 6;
    private static final int NUMBER_DIGITS = 10;
    private static final long PATIENCE_SECONDS = 120;
    /** Records that are due within one tick are sent together. */
    private static final long TICK_NS = 500_000;

    private final String topic;
    private final int partitions;
    private final byte[] records;
    private final int recordBytes;
    private final KafkaProducer<byte[], byte[]> producer;
    private final Map<String, Object> settings;
    /** Whether the producer chooses the partitions, as it does for records without a key. */
    private final boolean isSticky;
    private final Semaphore allArrived = new Semaphore(0);

    /** The present step. A record's latency is -1 until it arrives. */
    private volatile long[] sentNs = {};
    private long[] latencyNs = {};
    private int arrived;

    private SteadyLoad(String[] arguments) throws Exception {
        topic = arguments[1] + "-0";
        partitions = Integer.parseInt(arguments[2]);
        records = Files.readAllBytes(Path.of(arguments[3]));
        recordBytes = Integer.parseInt(arguments[4]);
        require(arguments[5].equals("1") && arguments[6].equals("0"), "there is only one producer, and no group");

        settings = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        for (String pair : Arrays.copyOfRange(arguments, 7, arguments.length)) {
            settings.put(pair.split("=")[0], pair.split("=")[1]);
        }
        isSticky = "true".equals(settings.get("partitioner.ignore.keys"));
        producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));
        var load = new SteadyLoad(arguments);
        load.startConsumer();

        var steps = new Scanner(System.in, StandardCharsets.US_ASCII);
        while (steps.hasNextInt()) {
            load.step(steps.nextInt(), steps.nextInt());
        }
        Runtime.getRuntime().halt(0);
    }

    private void startConsumer() {
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var all = IntStream.range(0, partitions).mapToObj(partition -> new TopicPartition(topic, partition)).toList();
        consumer.assign(all);
        consumer.endOffsets(all).forEach(consumer::seek);

        new Thread(() -> {
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> receive(record.value()));
            }
        }).start();
    }

    private synchronized void receive(byte[] record) {
        require(record.length == recordBytes, "a record has another size");
        int number = Integer.parseInt(new String(record, NUMBER_AT, NUMBER_DIGITS, StandardCharsets.US_ASCII));
        require(number < latencyNs.length && latencyNs[number] < 0, "a record arrived twice");

        latencyNs[number] = System.nanoTime() - sentNs[number];
        if (++arrived == latencyNs.length) {
            allArrived.release();
        }
    }

    private void step(int rate, int count) throws InterruptedException {
        synchronized (this) {
            sentNs = new long[count];
            latencyNs = new long[count];
            Arrays.fill(latencyNs, -1);
            arrived = 0;
        }

        long startedNs = System.nanoTime();
        for (int number = 0; number < count; number++) {
            long dueNs = startedNs + number * 1_000_000_000L / rate / TICK_NS * TICK_NS;
            while (System.nanoTime() < dueNs) {
                LockSupport.parkNanos(dueNs - System.nanoTime());
            }
            send(number);
        }

        require(allArrived.tryAcquire(PATIENCE_SECONDS, TimeUnit.SECONDS), "not every record arrived");
        Arrays.sort(latencyNs);
        var places = IntStream.of(count / 2, (int) (count * 99L / 100), (int) (count * 999L / 1000), count - 1);
        System.out.println(places.mapToObj(place -> Long.toString(latencyNs[place] / 1000)).collect(Collectors.joining(" ")));
    }

    /** Records go to all partitions in turn, unless the producer chooses. */
    private void send(int number) {
        int from = number % (records.length / recordBytes) * recordBytes;
        byte[] record = Arrays.copyOfRange(records, from, from + recordBytes);
        for (int at = NUMBER_AT + NUMBER_DIGITS - 1, rest = number; rest > 0; at--, rest /= 10) {
            record[at] = (byte) ('0' + rest % 10);
        }

        sentNs[number] = System.nanoTime();
        producer.send(new ProducerRecord<>(topic, isSticky ? null : number % partitions, null, record), (metadata, e) -> {
            if (e != null) {
                fail(e);
            }
        });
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
