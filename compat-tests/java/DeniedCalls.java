import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer, consumers of both protocols and an administrator that lack permissions: a line for each result or exception. */
public class DeniedCalls {
    private static String servers;

    public static void main(String[] arguments) {
        servers = arguments[0];
        for (String topic : List.of("java-open", "java-closed", "java-hidden")) {
            show("produce " + topic, () -> {
                try (var producer = producer("acks", "all")) {
                    return producer.send(new ProducerRecord<>(topic, "hello")).get();
                }
            });
            show("consume " + topic, () -> consume("classic", "of-" + topic, topic));
        }
        show("join as classic", () -> consume("classic", "java-hidden", "java-open"));
        show("join as consumer", () -> consume("consumer", "java-hidden", "java-open"));
        show("transaction", () -> {
            try (var producer = producer("transactional.id", "java-hidden")) {
                producer.initTransactions();
                return "begun";
            }
        });
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            show("list", () -> admin.listTopics().names().get().stream().filter(name -> name.startsWith("java-")).sorted().toList());
            show("describe", () -> admin.describeTopics(List.of("java-hidden")).allTopicNames().get());
        }
    }

    private static KafkaProducer<String, String> producer(String key, String value) {
        return new KafkaProducer<>(Map.of("bootstrap.servers", servers, key, value), new StringSerializer(), new StringSerializer());
    }

    private static String consume(String protocol, String group, String topic) {
        Map<String, Object> settings = Map.of("bootstrap.servers", servers, "group.protocol", protocol, "group.id", group,
            "auto.offset.reset", "earliest", "enable.auto.commit", "false", "fetch.max.wait.ms", "50");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            return consumer.poll(Duration.ofMinutes(1)).iterator().next().value();
        }
    }

    private static void show(String what, Callable<Object> call) {
        try {
            System.out.println(what + ": " + call.call());
        } catch (Exception exception) {
            System.out.println(what + ": " + (exception instanceof ExecutionException ? exception.getCause() : exception));
        }
    }
}
