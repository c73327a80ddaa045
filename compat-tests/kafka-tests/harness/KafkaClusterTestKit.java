package org.apache.kafka.common.test;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Function;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import milena.Case;
import milena.Node;
import milena.StandIn;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.controller.Controller;

/**
 * Hides Kafka's class of this name, which starts the cluster for `@ClusterTest`, Streams and Connect. It starts Milena
 * nodes instead. The tests dictate the public signatures.
 */
public final class KafkaClusterTestKit implements AutoCloseable {
    /** Collects what a test asks for. */
    public static final class Builder {
        private final KafkaClusterTestKit kit;

        public Builder(TestKitNodes plan) {
            kit = new KafkaClusterTestKit(plan);
        }

        public Builder setConfigProp(String key, Object value) {
            kit.commonKeys.put(key, value);
            return this;
        }

        public Builder setStandalone(boolean isStandalone) {
            kit.isStandalone = isStandalone;
            return this;
        }

        public Builder setInitialVoterSet(Map<Integer, Uuid> voters) {
            kit.initialVoters = voters;
            return this;
        }

        public Builder setDeleteOnClose(boolean ignored) {
            return this;
        }

        public KafkaClusterTestKit build() throws IOException {
            kit.createNodes();
            return kit;
        }
    }

    private final TestKitNodes plan;
    private final Map<String, Object> commonKeys = new HashMap<>();
    private final Map<Integer, Node> nodes = new TreeMap<>();
    private final Map<Integer, BrokerServer> brokers = new TreeMap<>();
    private final TreeMap<Integer, ControllerServer> controllers = new TreeMap<>();
    private final MockFaultHandler faults = new MockFaultHandler("unused");
    private boolean isStandalone;
    private Map<Integer, Uuid> initialVoters;

    private KafkaClusterTestKit(TestKitNodes plan) {
        this.plan = plan;
    }

    private void createNodes() throws IOException {
        var ids = new TreeSet<>(plan.brokerNodes().keySet());
        ids.addAll(plan.controllerNodes().keySet());
        for (int id : ids) {
            Node node = new Node(keysOf(id), plan.clusterId(), nodes.values());
            nodes.put(id, node);
            if (plan.brokerNodes().containsKey(id)) {
                brokers.put(id, StandIn.of(node, BrokerServer.class));
            }
            if (plan.controllerNodes().containsKey(id)) {
                controllers.put(id, StandIn.of(node, ControllerServer.class));
            }
        }

        for (Node node : nodes.values()) {
            if (isStandalone || initialVoters != null) {
                node.keys.put("controller.quorum.bootstrap.servers", bootstrapControllers());
            } else {
                node.keys.put("controller.quorum.voters", list(controllers, id -> id + "@" + controllerAddress(id)));
            }
        }
    }

    private Map<String, Object> keysOf(int id) throws IOException {
        TestKitNode broker = plan.brokerNodes().get(id);
        TestKitNode controller = plan.controllerNodes().get(id);
        String outer = plan.brokerListenerName().value();
        String inner = plan.controllerListenerName().value();
        List<String> roles = new ArrayList<>();
        List<String> listeners = new ArrayList<>();
        Map<String, Object> overrides = new HashMap<>();
        if (broker != null) {
            roles.add("broker");
            listeners.add(outer + "://:0");
            overrides.putAll(broker.propertyOverrides());
        }
        if (controller != null) {
            roles.add("controller");
            listeners.add(inner + "://:0");
            overrides.putAll(controller.propertyOverrides());
        }

        // A test may replace these.
        Map<String, Object> keys = new HashMap<>(Map.of(
            "listeners", listeners,
            "inter.broker.listener.name", outer,
            "controller.listener.names", inner,
            "listener.security.protocol.map",
            outer + ":" + plan.brokerListenerProtocol() + "," + inner + ":" + plan.controllerListenerProtocol(),
            // Too small for two cleaner threads, and a test relies on that.
            "log.cleaner.dedupe.buffer.size", 2 << 20));
        if (broker != null && plan.brokerListenerProtocol() == SecurityProtocol.SASL_PLAINTEXT
            || controller != null && plan.controllerListenerProtocol() == SecurityProtocol.SASL_PLAINTEXT) {
            keys.putAll(setUpLogin());
        }
        keys.putAll(commonKeys);

        String metadataDir = (controller != null ? controller : broker).metadataDirectory();
        keys.putAll(Map.of("node.id", id, "process.roles", roles, "metadata.log.dir", metadataDir));
        keys.put("log.dirs", broker != null ? broker.logDataDirectories() : metadataDir);
        if (broker != null) {
            keys.remove("controller.quorum.auto.join.enable");
        }
        keys.putAll(overrides);
        return keys;
    }

    /** Writes a JAAS file with the two users that the tests know. Returns the keys for SASL and ACLs. */
    private static Map<String, String> setUpLogin() throws IOException {
        String jaas = """
            KafkaServer {
                org.apache.kafka.common.security.plain.PlainLoginModule required
                username="%1$s" password="%2$s" user_%1$s="%2$s" user_%3$s="%4$s";
            };
            """.formatted(
            JaasUtils.KAFKA_PLAIN_ADMIN, JaasUtils.KAFKA_PLAIN_ADMIN_PASSWORD,
            JaasUtils.KAFKA_PLAIN_USER1, JaasUtils.KAFKA_PLAIN_USER1_PASSWORD);
        JaasUtils.refreshJavaLoginConfigParam(Files.writeString(Case.directory().resolve("jaas"), jaas).toFile());
        return Map.of(
            "sasl.enabled.mechanisms", "PLAIN",
            "sasl.mechanism.inter.broker.protocol", "PLAIN",
            "sasl.mechanism.controller.protocol", "PLAIN",
            "authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users", "User:" + JaasUtils.KAFKA_PLAIN_ADMIN);
    }

    private static String list(Map<Integer, ?> byId, Function<Integer, String> item) {
        return String.join(",", byId.keySet().stream().map(item).toList());
    }

    private String controllerAddress(int id) {
        return "localhost:" + nodes.get(id).port(plan.controllerListenerName().value());
    }

    public void format() throws IOException, InterruptedException {
        for (int id : nodes.keySet()) {
            nodes.get(id).format(plan.bootstrapMetadata(), controllers.containsKey(id) ? quorumOptions(id) : List.of());
        }
    }

    private List<String> quorumOptions(int controllerId) {
        if (initialVoters != null) {
            String voters = list(initialVoters, id -> id + "@" + controllerAddress(id) + ":" + initialVoters.get(id));
            return List.of("--initial-controllers", voters);
        }
        if (isStandalone) {
            return List.of(controllerId == controllers.firstKey() ? "--standalone" : "--no-initial-controllers");
        }
        return List.of();
    }

    public void startup() throws Exception {
        for (Node node : nodes.values()) {
            node.launch();
        }
        for (int id : controllers.keySet()) {
            nodes.get(id).awaitBrokers(1);
        }
        waitForReadyBrokers();
    }

    public void restartBroker(int id, Map<String, Object> changed) throws Exception {
        nodes.get(id).restart(changed);
    }

    public void waitForReadyBrokers() throws Exception {
        for (int id : brokers.keySet()) {
            nodes.get(id).awaitBrokers(brokers.size());
        }
    }

    public String bootstrapServers() {
        return list(brokers, id -> "localhost:" + nodes.get(id).port(plan.brokerListenerName().value()));
    }

    public String bootstrapControllers() {
        return list(controllers, this::controllerAddress);
    }

    public Map<Integer, BrokerServer> brokers() {
        return brokers;
    }

    public Map<Integer, ControllerServer> controllers() {
        return controllers;
    }

    public Map<Integer, ?> raftManagers() {
        throw Case.giveUp(Case.Obstacle.INSIDE, "raftManagers");
    }

    /** Asks all running controllers: an admin client that hears of a stopped one as the active one keeps trying it. */
    public Controller waitForActiveController() throws Exception {
        int active = controllers.firstKey();
        for (int id : controllers.keySet()) {
            if (nodes.get(id).isAlive()) {
                active = nodes.get(id).awaitActiveController();
            }
        }
        return controllers.get(active).controller();
    }

    public TestKitNodes nodes() {
        return plan;
    }

    public MockFaultHandler fatalFaultHandler() {
        return faults;
    }

    public MockFaultHandler nonFatalFaultHandler() {
        return faults;
    }

    public Admin admin() {
        return admin(Map.of());
    }

    public Admin admin(Map<String, Object> given) {
        return admin(given, false);
    }

    public Admin admin(Map<String, Object> given, boolean asksControllers) {
        Map<String, Object> keys = new HashMap<>(given);
        if (asksControllers) {
            keys.putIfAbsent("bootstrap.controllers", bootstrapControllers());
        } else {
            keys.putIfAbsent("bootstrap.servers", bootstrapServers());
        }
        return Admin.create(keys);
    }

    @Override
    public void close() throws IOException {
        nodes.values().forEach(Node::kill);
        System.clearProperty(Node.JAAS_FILE);
        Utils.delete(new File(plan.baseDirectory()));
    }
}
