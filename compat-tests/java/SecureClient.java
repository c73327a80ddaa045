import java.lang.reflect.Field;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.time.Duration;
import java.util.Collections;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.SslAuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes a record and reads it in a group, once for each login: "name,server,user,password" or "name,server,file.pem".
 *
 * <p>Arguments: the folder with the certificates, the topic, the logins. If the topic's name ends in "logstash", the clients have
 * the properties of Logstash's plugin.
 */
public class SecureClient {
    public static void main(String[] arguments) throws Exception {
        for (int i = 2; i < arguments.length; i++) {
            String[] login = arguments[i].split(",");
            System.out.println(login[0] + ": " + roundTrip(arguments[1], login[0], security(arguments[0], login)));
        }
    }

    private static String roundTrip(String topic, String name, Properties security) throws Exception {
        Properties output = defaults(topic, "outputProperties");
        output.putAll(security);
        // An idempotent producer shows the error of whichever request fails first.
        output.put("enable.idempotence", "false");
        try (KafkaProducer<String, String> producer = new KafkaProducer<>(output, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>(topic, name)).get();
        } catch (ExecutionException e) {
            // Whether the alert arrives during the handshake or after it is a matter of time.
            return e.getCause() instanceof SslAuthenticationException
                    ? "SslAuthenticationException: " + String.valueOf(e.getCause().getCause()).replaceAll(".*alert: ", "")
                    : e.getCause().toString();
        }
        Properties input = defaults(topic, "inputProperties");
        input.putAll(security);
        input.put("group.id", topic + "-" + name);
        input.put("auto.offset.reset", "earliest");
        input.put("fetch.max.wait.ms", "50");
        try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(input, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(Collections.singletonList(topic));
            for (int polls = 0; polls < 120; polls++) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    if (record.value().equals(name)) {
                        return "read";
                    }
                }
            }
        }
        return "not read";
    }

    private static Properties security(String stores, String[] login) throws Exception {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", login[1]);
        properties.put("ssl.truststore.location", stores + "/ca.jks");
        if (login.length == 4) {
            properties.put("security.protocol", "SASL_SSL");
            properties.put("sasl.mechanism", "SCRAM-SHA-512");
            properties.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required username="
                    + login[2] + " password=" + login[3] + ";");
        } else {
            String pem = new String(Files.readAllBytes(Paths.get(stores, login[2])));
            properties.put("security.protocol", "SSL");
            properties.put("ssl.keystore.type", "PEM");
            properties.put("ssl.keystore.key", pem);
            properties.put("ssl.keystore.certificate.chain", pem);
        }
        return properties;
    }

    private static Properties defaults(String topic, String kind) throws Exception {
        if (!topic.endsWith("logstash")) {
            return new Properties();
        }
        for (String[] setting : new String[][] {{"bootstrap", ""}, {"protocol", "classic"}}) {
            Field field = LogstashPair.class.getDeclaredField(setting[0]);
            field.setAccessible(true);
            field.set(null, setting[1]);
        }
        Method method = LogstashPair.class.getDeclaredMethod(kind);
        method.setAccessible(true);
        return (Properties) method.invoke(null);
    }
}
