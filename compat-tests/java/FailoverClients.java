import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicExistsException;

/**
 * Two clients that work while nodes of a cluster fail: one creates the topics {@code created-0}, {@code created-1} and so on, the
 * other produces to every partition of a topic. Arguments: the brokers, the topic, the number of its partitions, the
 * milliseconds between two requests of a client, and perhaps the {@code request.timeout.ms} of the producer.
 *
 * <p>Each line of standard input is a question. {@code pauses} answers with the longest time in milliseconds without a created
 * topic, the same without an acknowledgement on any partition, and the number of records that failed, all since the question
 * before; and with the number of topics created so far. {@code end} stops both clients, reads all records, and answers with the
 * numbers of topics created, of records acknowledged, and of acknowledged records that are not at their offset.
 */
public class FailoverClients {
    private static volatile boolean stop;
    private static long intervalMs;

    public static void main(String[] arguments) throws Exception {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        for (String of : new String[] {"key", "value"}) {
            properties.put(of + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            properties.put(of + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        intervalMs = Long.parseLong(arguments[3]);
        if (arguments.length > 4) {
            properties.put("request.timeout.ms", arguments[4]);
        }
        Pauses topics = new Pauses();
        AtomicInteger created = new AtomicInteger();
        AtomicInteger failed = new AtomicInteger();
        List<Partition> partitions = new ArrayList<>();
        for (int index = 0; index < Integer.parseInt(arguments[2]); index++) {
            partitions.add(new Partition(new TopicPartition(arguments[1], index)));
        }
        Thread creating = start(() -> create(arguments[0], topics, created));
        Thread producing = start(() -> produce(properties, partitions, failed));
        for (Scanner input = new Scanner(System.in); input.nextLine().equals("pauses"); ) {
            long records = 0;
            for (Partition partition : partitions) {
                records = Math.max(records, partition.pauses.longestSinceLastTime());
            }
            System.out.println(topics.longestSinceLastTime() + " " + records + " " + failed.getAndSet(0) + " " + created);
        }
        stop = true;
        creating.join();
        producing.join();
        long acknowledged = partitions.stream().mapToLong(partition -> partition.acknowledged).sum();
        System.out.println(created + " " + acknowledged + " " + (acknowledged - consume(properties, partitions)));
    }

    /** Notes successes, and the longest time between two of them. */
    private static class Pauses {
        private long lastSuccess = System.nanoTime();
        private long longest;

        synchronized void end() {
            long now = System.nanoTime();
            longest = Math.max(longest, now - lastSuccess);
            lastSuccess = now;
        }

        /** In milliseconds, with the pause that goes on. */
        synchronized long longestSinceLastTime() {
            long pause = Math.max(longest, System.nanoTime() - lastSuccess);
            longest = 0;
            return pause / 1_000_000;
        }
    }

    /** What was sent to a partition: the numbers from 0 on. */
    private static class Partition {
        final TopicPartition at;
        final Pauses pauses = new Pauses();
        int sent;
        long acknowledged;
        /** Where each number was acknowledged, or -1. An array, because garbage collection of many objects stops the client. */
        private long[] offsets = new long[0];

        Partition(TopicPartition at) {
            this.at = at;
        }

        synchronized void acknowledge(int number, long offset) {
            if (number >= offsets.length) {
                int before = offsets.length;
                offsets = Arrays.copyOf(offsets, 2 * number + 1000);
                Arrays.fill(offsets, before, offsets.length, -1);
            }
            offsets[number] = offset;
            acknowledged++;
        }

        boolean wasAcknowledged(ConsumerRecord<String, String> record) {
            int number = Integer.parseInt(record.value());
            return number < offsets.length && offsets[number] == record.offset();
        }
    }

    private interface Work {
        void run() throws Exception;
    }

    private static Thread start(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (Throwable e) {
                e.printStackTrace();
                System.exit(1);
            }
        });
        thread.start();
        return thread;
    }

    private static void create(String brokers, Pauses pauses, AtomicInteger created) throws Exception {
        // Impatient, so that the pauses are those of the cluster.
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "request.timeout.ms", "1000",
                "metadata.max.age.ms", "500", "retry.backoff.ms", "10", "retry.backoff.max.ms", "20",
                "reconnect.backoff.ms", "10", "reconnect.backoff.max.ms", "50");
        try (Admin admin = Admin.create(settings)) {
            while (!stop) {
                Thread.sleep(intervalMs);
                NewTopic topic = new NewTopic("created-" + created, 1, (short) 1);
                try {
                    admin.createTopics(List.of(topic)).all().get();
                } catch (ExecutionException e) {
                    // Created before, though the answer was lost.
                    if (!(e.getCause() instanceof TopicExistsException)) {
                        continue;
                    }
                }
                created.incrementAndGet();
                pauses.end();
            }
        }
    }

    private static void produce(Properties properties, List<Partition> partitions, AtomicInteger failed) throws Exception {
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(properties)) {
            while (!stop) {
                Thread.sleep(intervalMs);
                for (Partition partition : partitions) {
                    int number = partition.sent++;
                    String value = Integer.toString(number);
                    TopicPartition at = partition.at;
                    producer.send(new ProducerRecord<>(at.topic(), at.partition(), null, value), (place, error) -> {
                        if (error != null) {
                            error.printStackTrace();
                            failed.incrementAndGet();
                        } else {
                            partition.acknowledge(number, place.offset());
                            partition.pauses.end();
                        }
                    });
                }
            }
        }
    }

    /** How many acknowledged records are at their offsets. */
    private static long consume(Properties properties, List<Partition> partitions) {
        long found = 0;
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(properties)) {
            List<TopicPartition> all = partitions.stream().map(partition -> partition.at).toList();
            consumer.assign(all);
            consumer.seekToBeginning(all);
            Map<TopicPartition, Long> ends = consumer.endOffsets(all);
            while (!all.stream().allMatch(at -> consumer.position(at) >= ends.get(at))) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    found += partitions.get(record.partition()).wasAcknowledged(record) ? 1 : 0;
                }
            }
        }
        return found;
    }
}
