import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;

/**
 * A producer and three share consumers of a topic with one partition. Arguments: the brokers, and the name of the topic and the group.
 *
 * <p>Each line of the standard input starts a new consumer, and the oldest one leaves. It prints {@code sent <offset>}, and for each
 * consumer {@code got|accept|reject|release|confirmed <consumer> <offset> <delivery count>} and {@code committed <consumer>}.
 */
public class ShareWorkers {
    private static final int CONSUMERS = 3;
    private static final AtomicInteger started = new AtomicInteger();

    public static void main(String[] arguments) throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        String brokers = arguments[0], topic = arguments[1];
        new Thread(() -> produce(brokers, topic)).start();

        Scanner input = new Scanner(System.in);
        while (started.get() < CONSUMERS || input.hasNextLine() && input.nextLine() != null) {
            int number = started.getAndIncrement();
            new Thread(() -> consume(brokers, topic, number)).start();
        }
        Runtime.getRuntime().halt(0);
    }

    private static void produce(String brokers, String topic) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", brokers);
        properties.put("key.serializer", "org.apache.kafka.common.serialization.StringSerializer");
        properties.put("value.serializer", "org.apache.kafka.common.serialization.StringSerializer");
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(properties)) {
            for (long round = 0; ; round++) {
                for (int count = 0; count < 3; count++) {
                    // Each record is unique, so that a dead letter with the wrong copy is noticed.
                    String name = round + "-" + count;
                    producer.send(new ProducerRecord<>(topic, name, "job " + name), (metadata, error) -> {
                        if (error == null) {
                            System.out.println("sent " + metadata.offset());
                        }
                    });
                }
                producer.flush();
                pause(30);
            }
        }
    }

    private static void consume(String brokers, String topic, int number) {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", brokers);
        properties.put("group.id", topic);
        properties.put("share.acknowledgement.mode", "explicit");
        properties.put("max.poll.records", "10");
        properties.put("key.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        properties.put("value.deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(properties)) {
            consumer.subscribe(List.of(topic));
            while (started.get() <= number + CONSUMERS) {
                List<ConsumerRecord<String, String>> records = new ArrayList<>();
                consumer.poll(Duration.ofMillis(200)).forEach(records::add);
                if (!records.isEmpty()) {
                    work(consumer, number, records);
                }
            }
        }
    }

    private static void work(KafkaShareConsumer<String, String> consumer, int number, List<ConsumerRecord<String, String>> records) {
        records.forEach(record -> print("got", number, record));
        pause(40);
        for (ConsumerRecord<String, String> record : records) {
            print(verdict(record).toString(), number, record);
            consumer.acknowledge(record, verdict(record));
        }

        var results = consumer.commitSync().values();
        if (!results.isEmpty() && results.stream().allMatch(Optional::isEmpty)) {
            records.stream().filter(record -> verdict(record) != AcknowledgeType.RELEASE).forEach(record -> print("confirmed", number, record));
        }
        System.out.println("committed " + number);
    }

    /** Some records always fail, some fail once, and some are refused. */
    private static AcknowledgeType verdict(ConsumerRecord<String, String> record) {
        if (record.offset() % 50 == 7 || record.offset() % 10 == 3 && record.deliveryCount().orElseThrow() == 1) {
            return AcknowledgeType.RELEASE;
        }
        return record.offset() % 25 == 11 ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT;
    }

    private static void print(String event, int number, ConsumerRecord<String, String> record) {
        System.out.println(event + " " + number + " " + record.offset() + " " + record.deliveryCount().orElseThrow());
    }

    private static void pause(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
