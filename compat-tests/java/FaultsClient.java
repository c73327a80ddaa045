import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;

/**
 * A producer and a consumer with Java's defaults, which live through the faults of a cluster. Arguments: the brokers, the topic,
 * a seed, and for each partition the producer's name there.
 *
 * <p>Values are {@code <name>:<number>:}. It prints {@code acknowledged <name> <number> <offset>} and
 * {@code consumed <partition> <offset> <value>}. The first line of its standard input ends the producer, which then prints
 * {@code sent <numbers>}. The second one says where the
 * partitions end; it prints {@code done} once it has consumed all of that.
 */
public class FaultsClient {
    public static void main(String[] arguments) throws Exception {
        String topic = arguments[1];
        int partitions = arguments.length - 3;
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        // A node that stands still is noticed by this alone.
        properties.put("request.timeout.ms", "3000");
        for (String of : new String[] {"key", "value"}) {
            properties.put(of + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            properties.put(of + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        AtomicBoolean stop = new AtomicBoolean();
        Thread producing = start(() -> produce(properties, topic, new Random(Long.parseLong(arguments[2])), arguments, stop));
        long[] ends = new long[partitions];
        AtomicBoolean endsKnown = new AtomicBoolean();
        Thread consuming = start(() -> consume(properties, topic, ends, endsKnown));
        Scanner input = new Scanner(System.in);
        input.nextLine();
        stop.set(true);
        producing.join();
        String[] told = input.nextLine().split(" ");
        for (int partition = 0; partition < partitions; partition++) {
            ends[partition] = Long.parseLong(told[partition]);
        }
        endsKnown.set(true);
        consuming.join();
        System.out.println("done");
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

    private static void produce(Properties properties, String topic, Random random, String[] arguments, AtomicBoolean stop)
            throws Exception {
        long[] next = new long[arguments.length - 3];
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(properties)) {
            while (!stop.get()) {
                Thread.sleep(random.nextInt(8));
                int partition = random.nextInt(next.length);
                String name = arguments[partition + 3];
                long number = next[partition]++;
                producer.send(new ProducerRecord<>(topic, partition, null, name + ":" + number + ":"), (place, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        System.exit(1);
                    }
                    System.out.println("acknowledged " + name + " " + number + " " + place.offset());
                });
                if (number == 0) {
                    // As in Kafka, a leader takes any first sequence number. If it refused the first batch and took the second,
                    // the first would be out of order for ever.
                    producer.flush();
                }
            }
            producer.flush();
        }
        StringBuilder sent = new StringBuilder("sent");
        for (long numbers : next) {
            sent.append(' ').append(numbers);
        }
        System.out.println(sent);
    }

    private static void consume(Properties properties, String topic, long[] ends, AtomicBoolean endsKnown) {
        Properties more = new Properties();
        more.putAll(properties);
        more.put("auto.offset.reset", "none");
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(more)) {
            List<TopicPartition> all = new ArrayList<>();
            for (int partition = 0; partition < ends.length; partition++) {
                all.add(new TopicPartition(topic, partition));
            }
            consumer.assign(all);
            all.forEach(partition -> consumer.seek(partition, 0));
            while (true) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(100))) {
                    System.out.println("consumed " + record.partition() + " " + record.offset() + " " + record.value());
                }
                if (endsKnown.get() && all.stream().allMatch(at -> consumer.position(at) >= ends[at.partition()])) {
                    return;
                }
            }
        }
    }
}
