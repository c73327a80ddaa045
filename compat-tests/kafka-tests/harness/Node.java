package milena;

import java.io.File;
import java.io.IOException;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.TreeMap;
import java.util.concurrent.TimeUnit;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.server.common.Feature;
import org.apache.kafka.server.common.MetadataVersion;

/** One Milena process and its configuration. */
public final class Node {
    /** The system property that names the JAAS file. */
    public static final String JAAS_FILE = "java.security.auth.login.config";

    private static final Pattern LISTENER = Pattern.compile("(\\w+)://[^:,]*:(\\d+)");
    /** Below the ports that the kernel hands out. The network namespace has no other users. */
    private static final int FIRST_PORT = 20_000;
    private static final int PORTS = 10_000;
    private static int portsGiven;

    /** The keys of its file. After the node is formatted, only `restart` may change them. */
    public final Map<String, String> keys = new TreeMap<>();
    final String clusterId;
    final Observer observer = new Observer(this);
    private final Collection<Node> cluster;
    private final Map<String, Integer> ports = new HashMap<>();
    private volatile Process process;
    private KafkaConfig config;
    private Path file;
    private Path log;

    /** A node of `cluster` with the keys that a test gives to Kafka. Listeners with port 0 get a fixed port. */
    public Node(Map<String, ?> given, String clusterId, Collection<Node> cluster) {
        this.clusterId = clusterId;
        this.cluster = cluster;
        given.forEach((key, value) -> {
            if (value != null && !key.startsWith("unstable.")) {
                keys.put(key, text(value));
            }
        });
        for (String key : List.of("listeners", "advertised.listeners")) {
            keys.computeIfPresent(key, (unused, list) -> LISTENER.matcher(list).replaceAll(this::onLocalhost));
        }
    }

    private String onLocalhost(MatchResult listener) {
        int given = Integer.parseInt(listener.group(2));
        int bound = ports.computeIfAbsent(upperCase(listener.group(1)), name -> given == 0 ? nextPort() : given);
        return listener.group(1) + "://localhost:" + (given == 0 ? bound : given);
    }

    private static synchronized int nextPort() {
        return FIRST_PORT + portsGiven++ % PORTS;
    }

    private static String upperCase(String listener) {
        return listener.toUpperCase(Locale.ROOT);
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> items) {
            return String.join(",", items.stream().map(Node::text).toList());
        }
        return value.toString();
    }

    /** The port of a listener. */
    public int port(String listener) {
        return ports.get(upperCase(listener));
    }

    boolean isBroker() {
        return keys.get("process.roles").contains("broker");
    }

    boolean isOnlyController() {
        return cluster.stream().noneMatch(node -> node != this && node.keys.get("process.roles").contains("controller"));
    }

    boolean hasStarted() {
        return process != null;
    }

    /** Whether its process runs. */
    public boolean isAlive() {
        return process != null && process.isAlive();
    }

    synchronized KafkaConfig config() {
        if (config == null) {
            config = new KafkaConfig(keys, false);
        }
        return config;
    }

    /** A broker of the cluster that runs, or else this node. */
    Node anyBroker() {
        return cluster.stream().filter(node -> node.isBroker() && node.isAlive()).findFirst().orElse(this);
    }

    /** Writes the file and runs `milena storage format`. A level that Kafka has not released becomes the newest one. */
    public void format(BootstrapMetadata levels, List<String> options) throws IOException, InterruptedException {
        file = Case.directory().resolve(keys.get("node.id") + ".properties");
        log = Case.directory().resolve(keys.get("node.id") + ".log");
        writeFile();

        MetadataVersion wanted = levels.metadataVersion();
        MetadataVersion version = wanted.isProduction() ? wanted : MetadataVersion.latestProduction();
        List<String> arguments = new ArrayList<>(List.of("storage", "format", "--ignore-formatted"));
        arguments.addAll(List.of("--cluster-id=" + clusterId, "--config=" + file, "--release-version=" + version));
        for (Feature feature : Feature.PRODUCTION_FEATURES) {
            if (feature != Feature.KRAFT_VERSION) {
                int level = Math.min(levels.featureLevel(feature.featureName()), feature.latestProduction());
                arguments.add("--feature=" + feature.featureName() + "=" + level);
            }
        }
        arguments.addAll(options);
        if (run(arguments).waitFor() != 0) {
            throw refused();
        }
    }

    private synchronized void writeFile() throws IOException {
        config = null;
        Properties properties = new Properties();
        properties.putAll(keys);
        try (var out = Files.newOutputStream(file)) {
            properties.store(out, null);
        }
    }

    /** Stops the node, changes these keys in its file, and starts it again. */
    public void restart(Map<String, ?> changed) throws Exception {
        stop();
        changed.forEach((key, value) -> keys.put(key, text(value)));
        writeFile();
        launch();
        awaitBrokers(1);
    }

    /** Starts the process, unless it runs. */
    public synchronized void launch() throws IOException {
        if (!isAlive()) {
            process = run(List.of(file.toString()));
        }
    }

    /** Waits until the node listens. A broker must also know itself and `count` brokers in all. */
    public void awaitBrokers(int count) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(1);
        for (; System.nanoTime() < deadline; Thread.sleep(25)) {
            if (!isAlive()) {
                throw refused();
            }
            if (isReady(count)) {
                return;
            }
        }
        throw new IllegalStateException("node " + keys.get("node.id") + " is not ready after a minute");
    }

    /** Waits until this controller names a running one as the active controller, and returns that one's id. */
    public int awaitActiveController() throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MINUTES.toNanos(1);
        for (; System.nanoTime() < deadline; Thread.sleep(25)) {
            int id = observer.activeController();
            if (cluster.stream().anyMatch(node -> node.isAlive() && node.config().nodeId() == id)) {
                return id;
            }
        }
        throw new IllegalStateException("node " + keys.get("node.id") + " knows no active controller after a minute");
    }

    private boolean isReady(int count) throws Exception {
        try {
            new Socket("127.0.0.1", port(observer.listener())).close();
            if (!isBroker()) {
                return true;
            }
            var brokers = observer.brokers();
            return brokers.size() >= count && brokers.stream().anyMatch(broker -> broker.id() == config().nodeId());
        } catch (IOException notYet) {
            return false;
        }
    }

    /** Stops the node with SIGTERM. */
    void stop() throws InterruptedException {
        if (process != null) {
            process.destroy();
            process.waitFor(1, TimeUnit.MINUTES);
        }
        kill();
    }

    /** Stops the node with SIGKILL. */
    public void kill() {
        observer.disconnect();
        if (process != null) {
            // `onExit` starts a thread on a machine with two cores. It may outlive the case, which then fails for the leak.
            try {
                process.destroyForcibly().waitFor();
            } catch (InterruptedException timedOut) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private Process run(List<String> arguments) throws IOException {
        ProcessBuilder command = new ProcessBuilder(System.getProperty("milena"));
        command.command().addAll(arguments);
        String jaas = System.getProperty(JAAS_FILE);
        if (jaas != null && new File(jaas).exists()) {
            command.environment().put("KAFKA_OPTS", "-D" + JAAS_FILE + "=" + jaas);
        }
        return command.redirectErrorStream(true).redirectOutput(ProcessBuilder.Redirect.appendTo(log.toFile())).start();
    }

    /** The last line of the log says why the process ended. */
    private RuntimeException refused() throws IOException {
        List<String> lines = Files.readAllLines(log);
        return Case.giveUp(Case.Obstacle.REFUSED, lines.isEmpty() ? "" : lines.get(lines.size() - 1));
    }
}
