import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image by each Kafka container of Testcontainers, and prints a record that a group has read from it. */
@SuppressWarnings("deprecation")
public class Containers {
    private static final Duration PATIENCE = Duration.ofMinutes(2);

    public static void main(String[] arguments) throws Exception {
        var image = DockerImageName.parse("milena:8.0.0").asCompatibleSubstituteFor("apache/kafka");
        try (var kafka = new KafkaContainer(image)) {
            kafka.start();
            runTest(kafka.getBootstrapServers());
        }

        var confluent = DockerImageName.parse("milena:8.0.0").asCompatibleSubstituteFor("confluentinc/cp-kafka");
        use(new ConfluentKafkaContainer(confluent), it -> it.getBootstrapServers());
        use(new org.testcontainers.containers.KafkaContainer(confluent), it -> it.getBootstrapServers());
        use(new org.testcontainers.containers.KafkaContainer(confluent).withKraft(), it -> it.getBootstrapServers());
    }

    private static <C extends GenericContainer<?>> void use(C container, Function<C, String> address) throws Exception {
        try (container) {
            container.withLogConsumer(line -> System.err.print(line.getUtf8String()));
            container.withStartupTimeout(PATIENCE).start();
            runTest(address.apply(container));
        }
    }

    private static void runTest(String address) throws Exception {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", address, "group.id", "test", "auto.offset.reset", "earliest", "fetch.max.wait.ms", 10);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("names", "java")).get();
            consumer.subscribe(List.of("names"));
            consumer.poll(PATIENCE).forEach(record -> System.out.println(record.value()));
        }
    }
}
