import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Properties;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Logs in with OAuth. The first argument names the login handler, "kafka" or "strimzi".
 * compat-tests/src/oauth/groups.rs explains the other arguments and the output.
 */
public final class OAuthClient {
    private OAuthClient() {}

    public static void main(String[] arguments) throws Exception {
        Properties settings = settings(arguments[0], arguments[1], arguments[2], arguments[3], arguments[4]);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
                Admin admin = Admin.create(settings)) {
            while (input.readLine() != null) {
                List<String> outcomes = new ArrayList<>();
                for (int partition : List.of(0, 1, 2)) {
                    outcomes.add(outcome(() -> producer.send(new ProducerRecord<>("orders", partition, "", "order")).get()));
                    outcomes.add(outcome(() -> readFirst(consumer, new TopicPartition("orders", partition))));
                }
                NewTopic topic = new NewTopic("new-" + UUID.randomUUID(), 1, (short) 1);
                outcomes.add(outcome(() -> admin.createTopics(List.of(topic)).all().get()));
                System.out.println(String.join(" ", outcomes));
            }
        }
    }

    private static Object readFirst(KafkaConsumer<String, String> consumer, TopicPartition partition) {
        consumer.assign(List.of(partition));
        consumer.seek(partition, 0);
        return consumer.poll(Duration.ofSeconds(30)).iterator().next();
    }

    private static String outcome(Callable<Object> attempt) {
        try {
            attempt.call();
            return "allowed";
        } catch (Exception error) {
            Throwable cause = error instanceof ExecutionException ? error.getCause() : error;
            return cause instanceof TopicAuthorizationException ? "denied" : cause.toString();
        }
    }

    private static Properties settings(String handler, String servers, String url, String account, String secret) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", servers);
        settings.put("security.protocol", "SASL_PLAINTEXT");
        settings.put("sasl.mechanism", "OAUTHBEARER");
        String options;
        if (handler.equals("strimzi")) {
            settings.put("sasl.login.callback.handler.class", "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler");
            options = "oauth.client.id='%s' oauth.client.secret='%s' oauth.token.endpoint.uri='" + url + "'";
        } else {
            settings.put("sasl.login.callback.handler.class", "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler");
            settings.put("sasl.oauthbearer.token.endpoint.url", url);
            options = "clientId='%s' clientSecret='%s'";
        }
        settings.put("sasl.jaas.config",
                "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required " + options.formatted(account, secret) + ";");
        settings.put("sasl.login.refresh.window.factor", "0.5");
        settings.put("sasl.login.refresh.min.period.seconds", "0");
        settings.put("sasl.login.refresh.buffer.seconds", "0");
        // An idempotent producer does not recover from a refusal at its start.
        settings.put("enable.idempotence", "false");
        settings.put("fetch.max.wait.ms", "50");
        return settings;
    }
}
