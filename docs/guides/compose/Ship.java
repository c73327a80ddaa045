import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends 600 events with the settings of Logstash's kafka output. The host is the key, and chooses the topic. */
public class Ship {
    public static void main(String[] arguments) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", arguments[0], "client.id", "logstash", "acks", "1", "linger.ms", 5, "request.timeout.ms", 40000);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 600; number++) {
                String host = (number % 3 == 0 ? "db-" : "web-") + number % 10;
                String topic = host.startsWith("db-") ? "db-logs" : "web-logs";
                producer.send(new ProducerRecord<>(topic, host, "{\"number\":" + number + "}"), (stored, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                    }
                });
            }
        }
    }
}
