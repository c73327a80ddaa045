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
        var apache = DockerImageName.parse("milena").asCompatibleSubstituteFor("apache/kafka");
        var confluent = DockerImageName.parse("milena").asCompatibleSubstituteFor("confluentinc/cp-kafka");
        use("apache", new KafkaContainer(apache), it -> it.getBootstrapServers());
        use("confluent", new ConfluentKafkaContainer(confluent), it -> it.getBootstrapServers());
        use("zookeeper", new org.testcontainers.containers.KafkaContainer(confluent), it -> it.getBootstrapServers());
        use("kraft", new org.testcontainers.containers.KafkaContainer(confluent).withKraft(), it -> it.getBootstrapServers());
    }

    private static <C extends GenericContainer<?>> void use(String name, C container, Function<C, String> address) throws Exception {
        container.withLogConsumer(line -> System.err.print(line.getUtf8String()));
        container.withStartupTimeout(PATIENCE).start();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", address.apply(container), "group.id", "test", "auto.offset.reset", "earliest", "fetch.max.wait.ms", 10);
        try (container;
                var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("names", name)).get();
            consumer.subscribe(List.of("names"));
            consumer.poll(PATIENCE).forEach(record -> System.out.println(record.value()));
        }
    }
}
