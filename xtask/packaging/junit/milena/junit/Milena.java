package milena.junit;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Gives each test a fresh Kafka-compatible cluster, as a parameter of the type {@link Cluster}. An annotation on a
 * method replaces the one on its class. If the test fails, its exception shows the end of each node's log.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(MilenaExtension.class)
public @interface Milena {
    int nodes() default 1;

    /** Topics to create first, each as {@code name:partitions}. */
    String[] topics() default {};

    /** Configs of these topics, each as {@code name:key=value}. */
    String[] topicConfigs() default {};

    /** Broker configs, each as {@code key=value}. */
    String[] overrides() default {};

    /** The first node's port; the others use the next ports. By default, nodes get free ports. */
    int port() default 0;

    /** Like {@link #port}, for the schema registry. */
    int schemaRegistryPort() default 0;

    /** Keeps the data and the logs in this directory, instead of a temporary one. */
    String dir() default "";

    /** Clients must log in as one of {@link Cluster#users}. */
    boolean sasl() default false;

    /** Clients must use TLS, and trust {@link Cluster#caFile}. */
    boolean tls() default false;

    /** Enables SASL and the authorizer. Only the user {@code admin} needs no ACLs. */
    boolean acls() default false;

    /** A short retention acts within seconds. */
    boolean fastRetention() default false;

    /** All tests with an equal annotation share one cluster, which runs until the JVM exits. */
    boolean shared() default false;

    /**
     * Sets this system property, such as {@code spring.kafka.bootstrap-servers}, before the test instance is created. It
     * implies {@link #shared}, because Spring reuses an application context for later tests. It must be on a class.
     */
    String bootstrapServersProperty() default "";
}
