import java.io.File;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.*;
import java.util.concurrent.ScheduledFuture;
import java.util.function.Supplier;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.common.record.internal.*;
import org.apache.kafka.common.utils.*;
import org.apache.kafka.server.common.RequestLocal;
import org.apache.kafka.server.util.Scheduler;
import org.apache.kafka.storage.internals.log.*;
import org.apache.kafka.storage.internals.utils.Throttler;
import org.apache.kafka.storage.log.metrics.BrokerTopicStats;

/**
 * Prints cleanings.txt: logs that were written and cleaned by the code of Apache Kafka, step by step.
 *
 *   case name config=value …
 *   batch producer|- plain|txn codec key=value …     ~ is null; a record's timestamp is the clock's less its index
 *   commit producer, abort producer                  the producer's marker
 *   bump producer                                    its next epoch, sequences from 0
 *   roll, time +milliseconds, clean keys
 *   = what is left after the cleaning: where it ended, and of all closed segments the aborted transactions and the batches
 */
public class Cleanings {
    static final long START = 1700000000000L;

    static class Clock implements Time {
        long now = START;
        public long milliseconds() { return now; }
        public long nanoseconds() { return now * 1000000; }
        public void sleep(long ms) { now += ms; }
        public void waitObject(Object obj, Supplier<Boolean> condition, long deadlineMs) { }
    }

    static class Never implements Scheduler {
        public void startup() { }
        public void shutdown() { }
        public ScheduledFuture<?> schedule(String name, Runnable task, long delayMs, long periodMs) { return null; }
        public void resizeThreadPool(int newSize) { }
    }

    final Clock clock = new Clock();
    final UnifiedLog log;
    final Map<Long, Integer> sequences = new HashMap<>();
    final Map<Long, Short> epochs = new HashMap<>();
    long firstDirtyOffset = 0;

    Cleanings(String[] configs) throws Exception {
        Map<String, String> props = new HashMap<>();
        for (String config : configs)
            props.put(config.split("=")[0], config.split("=")[1]);
        File dir = new File(Files.createTempDirectory("cleanings").toFile(), "t-0");
        log = UnifiedLog.create(dir, new LogConfig(props), 0, 0, new Never(), new BrokerTopicStats(), clock, 3600000,
            new ProducerStateManagerConfig(86400000, false), 600000, new LogDirFailureChannel(1), true, Optional.empty());
    }

    static ByteBuffer bytes(String text) {
        return text.equals("~") ? null : ByteBuffer.wrap(text.getBytes());
    }

    void run(String line, PrintStream out) throws Exception {
        String[] words = line.split(" ");
        switch (words[0]) {
            case "batch": {
                long producer = words[1].equals("-") ? -1 : Long.parseLong(words[1]);
                int sequence = producer < 0 ? -1 : sequences.getOrDefault(producer, 0);
                short epoch = producer < 0 ? -1 : epochs.getOrDefault(producer, (short) 0);
                MemoryRecordsBuilder builder = MemoryRecords.builder(ByteBuffer.allocate(1 << 16), (byte) 2,
                    Compression.of(CompressionType.forName(words[3])).build(), TimestampType.CREATE_TIME, 0L, -1L,
                    producer, epoch, sequence, words[2].equals("txn"), false, -1);
                for (int i = 4; i < words.length; i++)
                    builder.append(clock.now - (i - 4), bytes(words[i].split("=")[0]), bytes(words[i].split("=")[1]));
                if (producer >= 0)
                    sequences.put(producer, sequence + words.length - 4);
                log.appendAsLeader(builder.build(), 0);
                break;
            }
            case "commit":
            case "abort": {
                long producer = Long.parseLong(words[1]);
                ControlRecordType type = words[0].equals("commit") ? ControlRecordType.COMMIT : ControlRecordType.ABORT;
                log.appendAsLeader(MemoryRecords.withEndTransactionMarker(clock.now, producer,
                    epochs.getOrDefault(producer, (short) 0), new EndTransactionMarker(type, 0)), 0, AppendOrigin.COORDINATOR,
                    RequestLocal.noCaching(), VerificationGuard.SENTINEL, (short) 1);
                break;
            }
            case "bump": {
                long producer = Long.parseLong(words[1]);
                epochs.merge(producer, (short) 1, (one, other) -> (short) (one + other));
                sequences.put(producer, 0);
                break;
            }
            case "roll": log.roll(); break;
            case "time": clock.now += Long.parseLong(words[1]); break;
            case "clean": clean(Integer.parseInt(words[1]), out); break;
            default: throw new IllegalArgumentException(line);
        }
        log.updateHighWatermark(log.logEndOffset());
    }

    void clean(int keys, PrintStream out) throws Exception {
        log.flush(false);
        long uncleanable = Math.max(firstDirtyOffset, Math.min(log.lastStableOffset(), log.activeSegment().baseOffset()));
        LogToClean cleanable = new LogToClean(log, firstDirtyOffset, uncleanable, false);
        if (cleanable.cleanableBytes() > 0) {
            Cleaner cleaner = new Cleaner(0, new SkimpyOffsetMap((keys + 1) * 24), 1 << 16, 1 << 20,
                (keys + 0.5) / (keys + 1), new Throttler(Double.MAX_VALUE, 300, "", "", clock), clock, partition -> { });
            firstDirtyOffset = cleaner.doClean(cleanable, clock.now).getKey();
        }
        out.println("= end " + firstDirtyOffset);
        for (LogSegment segment : log.nonActiveLogSegmentsFrom(0)) {
            out.println("= segment " + segment.baseOffset());
            for (AbortedTxn aborted : segment.txnIndex().allAbortedTxns())
                out.println("= aborted " + aborted.producerId() + " " + aborted.firstOffset() + " " + aborted.lastOffset());
            byte[] file = Files.readAllBytes(segment.log().file().toPath());
            for (RecordBatch batch : MemoryRecords.readableRecords(ByteBuffer.wrap(file)).batches()) {
                byte[] records = ((DefaultRecordBatch) batch).recordInputStream(BufferSupplier.NO_CACHING).readAllBytes();
                ByteBuffer whole = ByteBuffer.allocate(batch.sizeInBytes());
                ((DefaultRecordBatch) batch).writeTo(whole);
                whole.flip();
                out.println(String.format("= %d-%d n=%d a=%d t=%s..%s p=%d/%d/%d e=%d %08x", batch.baseOffset(), batch.lastOffset(),
                    whole.getInt(57), whole.getShort(21), time(whole.getLong(27)), time(whole.getLong(35)), batch.producerId(),
                    batch.producerEpoch(), batch.baseSequence(), batch.partitionLeaderEpoch(),
                    Crc32C.compute(records, 0, records.length)));
            }
        }
    }

    static String time(long timestamp) {
        return timestamp < 0 ? "~" : "" + (timestamp - START);
    }

    static final String CASES = """
        case last_values
        batch - plain none a=1 b=1 a=2 c=1
        batch - plain none d=1 ~=keyless
        roll
        batch - plain none b=2 e=1
        batch - plain none a=3
        roll
        clean 100
        batch - plain none d=2
        roll
        clean 100
        case tombstones delete.retention.ms=1000
        batch - plain none a=1 b=1 c=1
        batch - plain none a=~ d=~
        batch - plain none e=1
        roll
        clean 100
        time 500
        batch - plain none f=1 b=~
        roll
        clean 100
        time 500
        batch - plain none f=2
        roll
        clean 100
        time 500
        batch - plain none f=3
        roll
        clean 100
        case transactions delete.retention.ms=1000
        batch - plain none a=1 b=1
        batch 1 txn none a=aborted c=aborted
        batch 2 txn none b=committed
        abort 1
        batch 1 txn none d=committed
        commit 2
        commit 1
        roll
        clean 100
        time 1000
        batch - plain none b=2 d=2 x=1
        roll
        clean 100
        time 1000
        batch - plain none x=2
        roll
        clean 100
        time 1000
        batch - plain none x=3
        roll
        clean 100
        case a_transaction_over_segments
        batch 1 txn none a=1 b=1
        batch - plain none c=1
        roll
        batch 1 txn none d=1
        roll
        clean 100
        batch - plain none c=2
        roll
        abort 1
        roll
        clean 100
        case the_last_batch_of_a_producer
        batch 1 plain none a=1 b=1
        batch 1 plain none a=2
        batch 2 plain none b=2
        batch - plain none a=3 b=3
        roll
        clean 100
        batch 1 plain none c=1
        batch - plain none c=2
        roll
        clean 100
        case a_marker_of_a_newer_epoch delete.retention.ms=1
        batch 1 txn none a=1
        bump 1
        commit 1
        batch - plain none a=2 b=2
        roll
        clean 100
        time 10
        batch - plain none b=3
        roll
        clean 100
        time 10
        batch - plain none b=4
        roll
        clean 100
        case log_append_time message.timestamp.type=LogAppendTime delete.retention.ms=1000
        batch - plain none a=1 b=1 c=~
        time 10
        batch - plain lz4 a=2 d=1
        batch - plain none d=2
        roll
        clean 100
        time 2000
        batch - plain none d=3
        roll
        clean 100
        case codecs
        batch - plain gzip a=1 b=1 c=1
        batch - plain snappy a=2 d=1
        batch - plain lz4 b=2 e=1
        batch - plain zstd c=2 f=~
        batch - plain zstd g=1 h=1
        batch - plain none a=3 b=3 d=2
        roll
        clean 100
        case a_full_map
        batch - plain none a=1 b=1 c=1
        batch - plain none a=2 d=1 e=1
        roll
        batch - plain none b=2 f=1 a=3
        roll
        clean 3
        clean 3
        clean 3
        clean 3
        case groups internal.segment.bytes=250
        batch - plain none a=1 b=1
        roll
        batch - plain none c=1
        roll
        batch - plain none a=2 d=1 e=1 f=1 g=1 h=1
        roll
        batch - plain none b=2
        roll
        clean 100
        batch - plain none c=2
        roll
        clean 100
        """;

    static List<String> random(int seed) {
        Random random = new Random(seed);
        List<String> lines = new ArrayList<>(List.of("case random_" + seed + " delete.retention.ms=1000 internal.segment.bytes=1500"));
        Set<Integer> open = new TreeSet<>();
        for (int step = 0; step < 60; step++) {
            int what = random.nextInt(20);
            if (what < 11) {
                int producer = random.nextInt(5);
                StringBuilder line = new StringBuilder("batch " + (producer == 0 ? "-" : producer) + (producer > 2 ? " txn" : " plain") + " none");
                for (int i = random.nextInt(4); i >= 0; i--)
                    line.append(" ").append((char) ('a' + random.nextInt(9))).append("=").append(random.nextInt(4) == 0 ? "~" : "" + step);
                if (producer > 2)
                    open.add(producer);
                lines.add(line.toString());
            } else if (what < 14 && !open.isEmpty()) {
                int producer = open.iterator().next();
                open.remove(producer);
                if (random.nextInt(3) == 0)
                    lines.add("bump " + producer);
                lines.add((random.nextBoolean() ? "commit " : "abort ") + producer);
            } else if (what < 17) {
                lines.add("roll");
            } else {
                lines.add("time " + random.nextInt(700));
                lines.add("clean " + (random.nextInt(3) == 0 ? 3 : 100));
            }
        }
        return lines;
    }

    public static void main(String[] args) throws Exception {
        List<String> lines = new ArrayList<>(CASES.lines().toList());
        for (int seed = 0; seed < 8; seed++)
            lines.addAll(random(seed));
        try (PrintStream out = new PrintStream(args[0])) {
            out.println("# Made by Cleanings.java with the jars of Apache Kafka 4.3.1: java -cp 'libs/*:.' Cleanings cleanings.txt");
            Cleanings cleanings = null;
            for (String line : lines) {
                out.println(line);
                String[] words = line.split(" ");
                if (words[0].equals("case"))
                    cleanings = new Cleanings(Arrays.copyOfRange(words, 2, words.length));
                else
                    cleanings.run(line, out);
            }
        }
        System.exit(0);
    }
}
