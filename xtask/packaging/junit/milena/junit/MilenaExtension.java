package milena.junit;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.DynamicTestInvocationContext;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.InvocationInterceptor;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;
import org.junit.jupiter.api.extension.TestWatcher;
import org.junit.platform.commons.support.AnnotationSupport;
import org.opentest4j.TestAbortedException;

/** Starts and stops the clusters that {@link Milena} describes. */
final class MilenaExtension
        implements TestInstancePreConstructCallback,
                BeforeAllCallback,
                BeforeEachCallback,
                ParameterResolver,
                InvocationInterceptor,
                AfterEachCallback,
                TestWatcher,
                AfterAllCallback {
    /** These are not in JUnit's store, which would stop them before Spring closes its clients in a shutdown hook. */
    private static final Map<Milena, Cluster> SHARED = new HashMap<>();
    /** The annotation that has set each system property. */
    private static final Map<String, Milena> PROPERTY_OWNERS = new HashMap<>();

    /** With {@code Lifecycle.PER_CLASS}, JUnit creates the instance, and Spring its context, before {@code beforeAll}. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        beforeAll(context);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        options(context).filter(MilenaExtension::isShared).ifPresent(MilenaExtension::shared);
    }

    /** Only this method starts a test's own cluster, because only then will JUnit call {@link #afterEach}. */
    @Override
    public void beforeEach(ExtensionContext context) {
        Milena options = options(context).orElseThrow();
        boolean isAsOnClass = context.getParent().flatMap(MilenaExtension::options).equals(Optional.of(options));
        if (!options.bootstrapServersProperty().isEmpty() && !isAsOnClass) {
            throw new MilenaException("put a @Milena with bootstrapServersProperty on the class, because the test instance"
                    + " is created before the annotation of a method takes effect");
        }

        if (isShared(options)) {
            shared(options);
        } else {
            store(context).put(Cluster.class, start(options));
        }
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == Cluster.class;
    }

    @Override
    public Cluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        Cluster cluster = cluster(context);
        if (cluster == null) {
            throw new MilenaException("a constructor or a static method needs @Milena(shared = true) on its class");
        }
        return cluster;
    }

    /** JUnit calls no other method of an extension when a test of a {@code @TestFactory} fails. */
    @Override
    public void interceptDynamicTest(Invocation<Void> test, DynamicTestInvocationContext dynamic, ExtensionContext context)
            throws Throwable {
        try {
            test.proceed();
        } catch (Throwable failure) {
            addLogs(failure, cluster(context));
            throw failure;
        }
    }

    @Override
    public void afterEach(ExtensionContext context) {
        try (Cluster own = store(context).remove(Cluster.class, Cluster.class)) {
            context.getExecutionException().ifPresent(failure -> addLogs(failure, own));
        }
    }

    /** Unlike {@link #afterEach}, this also runs if the constructor has failed, or Spring's application context. */
    @Override
    public void testFailed(ExtensionContext context, Throwable failure) {
        addLogs(failure, runningShared(context));
    }

    @Override
    public void afterAll(ExtensionContext context) {
        context.getExecutionException().ifPresent(failure -> addLogs(failure, runningShared(context)));
    }

    /** Returns null outside a test, unless the cluster is shared. */
    private static Cluster cluster(ExtensionContext context) {
        return options(context)
                .filter(MilenaExtension::isShared)
                .map(MilenaExtension::shared)
                .orElseGet(() -> store(context).get(Cluster.class, Cluster.class));
    }

    private static synchronized Cluster shared(Milena options) {
        String property = options.bootstrapServersProperty();
        if (!PROPERTY_OWNERS.getOrDefault(property, options).equals(options)) {
            throw new MilenaException("a @Milena with other options has set " + property + ", and Spring may reuse its"
                    + " application context; use the same options, or another bootstrapServersProperty");
        }

        Cluster cluster = SHARED.computeIfAbsent(options, MilenaExtension::start);
        if (!property.isEmpty()) {
            PROPERTY_OWNERS.put(property, options);
            System.setProperty(property, cluster.bootstrapServers());
        }
        return cluster;
    }

    /** Returns null if the test has no shared cluster, or if that has not started. */
    private static synchronized Cluster runningShared(ExtensionContext context) {
        return options(context).map(SHARED::get).orElse(null);
    }

    private static void addLogs(Throwable failure, Cluster cluster) {
        if (cluster == null || failure instanceof TestAbortedException) {
            return;
        }

        MilenaException logs;
        try {
            logs = new MilenaException(cluster.keepLogs());
        } catch (MilenaException stopped) {
            logs = stopped;
        }
        logs.setStackTrace(new StackTraceElement[0]);
        failure.addSuppressed(logs);
    }

    /** The nearest annotation: of the method, its class, or an enclosing class. */
    private static Optional<Milena> options(ExtensionContext context) {
        return AnnotationSupport.findAnnotation(context.getElement(), Milena.class)
                .or(() -> context.getParent().flatMap(MilenaExtension::options));
    }

    private static boolean isShared(Milena options) {
        return options.shared() || !options.bootstrapServersProperty().isEmpty();
    }

    private static ExtensionContext.Store store(ExtensionContext context) {
        return context.getStore(ExtensionContext.Namespace.create(MilenaExtension.class));
    }

    private static Cluster start(Milena options) {
        List<String> words = new ArrayList<>(List.of("--nodes=" + options.nodes()));
        Stream.of(options.topics()).forEach(topic -> words.add("--topic=" + topic));
        Stream.of(options.topicConfigs()).forEach(config -> words.add("--topic-config=" + config));
        Stream.of(options.overrides()).forEach(config -> words.add("--override=" + config));
        addIf(options.port() != 0, "--port=" + options.port(), words);
        addIf(options.schemaRegistryPort() != 0, "--schema-registry-port=" + options.schemaRegistryPort(), words);
        addIf(!options.dir().isEmpty(), "--dir=" + options.dir(), words);
        addIf(options.sasl(), "--sasl", words);
        addIf(options.tls(), "--tls", words);
        addIf(options.acls(), "--acls", words);
        addIf(options.fastRetention(), "--fast-retention", words);
        return new Cluster(words.toArray(String[]::new));
    }

    private static void addIf(boolean isSet, String word, List<String> words) {
        if (isSet) {
            words.add(word);
        }
    }
}
