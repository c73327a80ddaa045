import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.SpringBootConfiguration;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.context.annotation.Bean;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.AfterRollbackProcessor;
import org.springframework.kafka.listener.DefaultAfterRollbackProcessor;
import org.springframework.util.backoff.FixedBackOff;

/**
 * A Spring Boot application that copies "input" to "output", with a transaction for each record. It rolls back its first
 * attempt at every number that ends in 00. The arguments are Spring's properties.
 */
@SpringBootConfiguration
@EnableAutoConfiguration
public class SpringCopy {
    private final KafkaTemplate<String, String> template;
    private final Set<String> rolledBack = ConcurrentHashMap.newKeySet();

    SpringCopy(KafkaTemplate<String, String> template) {
        this.template = template;
    }

    public static void main(String[] arguments) {
        SpringApplication.run(SpringCopy.class, arguments);
    }

    /** Spring's default skips a record after ten failures. */
    @Bean
    static AfterRollbackProcessor<Object, Object> retryWithoutLimit() {
        return new DefaultAfterRollbackProcessor<>(new FixedBackOff(0, FixedBackOff.UNLIMITED_ATTEMPTS));
    }

    @KafkaListener(topics = "input", groupId = "spring")
    void copy(String number) {
        template.send("output", number, number);
        if (number.endsWith("00") && rolledBack.add(number)) {
            // The record must be in the log before its transaction aborts.
            template.flush();
            throw new IllegalStateException("planned rollback of " + number);
        }
    }
}
