package milena.junit;

import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/**
 * A Kafka-compatible cluster on loopback. It runs until {@link #stop} is called, or until this JVM exits.
 *
 * <p>Each command returns when it has taken effect, or throws a {@link MilenaException}. The first node is 1. APIs and
 * errors have Kafka's names, such as {@code Produce} and {@code NOT_LEADER_OR_FOLLOWER}.
 */
public final class Cluster implements AutoCloseable {
    private final Launcher launcher;
    private final Json ready;

    /** Starts a cluster with options of {@code milena dev}, such as {@code --nodes=3}. Tests use {@link Milena}. */
    public Cluster(String... options) {
        launcher = new Launcher(List.of(options));
        try {
            ready = launcher.read();
        } catch (RuntimeException error) {
            launcher.stop();
            throw error;
        }
    }

    /** The comma-separated addresses of all nodes. */
    public String bootstrapServers() {
        return ready.get("bootstrap_servers").text();
    }

    public String schemaRegistryUrl() {
        return ready.get("schema_registry_url").text();
    }

    public List<Node> nodes() {
        return ready.get("nodes").items().stream().map(Node::of).toList();
    }

    /** Returns a new map with the configs that connect a Java client, with SASL as the user {@code admin}. */
    public Map<String, Object> clientConfig() {
        return new HashMap<>(ready.get("java_client_config").strings());
    }

    /** The environment variables that lead a child process, such as {@code milena topics}, to this cluster. */
    public Map<String, String> env() {
        return ready.get("env").strings();
    }

    /** The password of each SASL user. */
    public Map<String, String> users() {
        return ready.get("users").strings();
    }

    /** The certificate of the CA in PEM format, or null without TLS. */
    public Path caFile() {
        String file = ready.get("ca_file").text();
        return file == null ? null : Path.of(file);
    }

    /** Kills a node with SIGKILL. */
    public void kill(int node) {
        launcher.ask(Map.of("command", "kill", "node", node));
    }

    /** Stops a node with a controlled shutdown. */
    public void stopNode(int node) {
        launcher.ask(Map.of("command", "stop", "node", node));
    }

    /** Starts a killed or stopped node again, and waits until it accepts clients. */
    public void start(int node) {
        launcher.ask(Map.of("command", "start", "node", node));
    }

    /** Freezes a node. Its connections stay open. */
    public void pause(int node) {
        launcher.ask(Map.of("command", "pause", "node", node));
    }

    /** Lets a paused node continue. */
    public void resume(int node) {
        launcher.ask(Map.of("command", "resume", "node", node));
    }

    /** Responds to the next request with an error, without executing it. */
    public Rule fail(String api, String error) {
        return fail(api, error, Requests.next(1));
    }

    public Rule fail(String api, String error, Requests requests) {
        return rule(Map.of("command", "fail", "api", api, "error", error), requests);
    }

    /** Executes the next request, and closes its connection instead of responding. */
    public Rule loseResponse(String api) {
        return loseResponse(api, Requests.next(1));
    }

    public Rule loseResponse(String api, Requests requests) {
        return rule(Map.of("command", "lose_response", "api", api), requests);
    }

    /** Closes the connection of the next request, without executing it. */
    public Rule loseRequest(String api) {
        return loseRequest(api, Requests.next(1));
    }

    public Rule loseRequest(String api, Requests requests) {
        return rule(Map.of("command", "lose_request", "api", api), requests);
    }

    /** Executes the next request only after a delay. */
    public Rule delay(String api, int ms) {
        return delay(api, ms, Requests.next(1));
    }

    public Rule delay(String api, int ms, Requests requests) {
        return rule(Map.of("command", "delay", "api", api, "ms", ms), requests);
    }

    /** Removes all rules, and ends running delays. */
    public void clearRules() {
        launcher.ask(Map.of("command", "clear"));
    }

    /** Closes the connections of all clients, and returns their number. */
    public int disconnect() {
        return disconnect(null, null);
    }

    /** Closes the connections of one client to one node. Null stands for all nodes, or all clients. */
    public int disconnect(Integer node, String clientId) {
        Map<String, Object> command = new HashMap<>(Map.of("command", "disconnect"));
        command.put("node", node);
        command.put("client_id", clientId);
        return launcher.ask(command).get("connections").number();
    }

    /** Removes all members from a group, as their session timeouts would. Returns their number. */
    public int expel(String group) {
        return expel(group, null);
    }

    /** Removes the members with this client id from a group. Null stands for all members. */
    public int expel(String group, String clientId) {
        Map<String, Object> command = new HashMap<>(Map.of("command", "expel", "group", group));
        command.put("client_id", clientId);
        return launcher.ask(command).get("members").number();
    }

    /** Makes another node the partition's leader, and returns that node. */
    public Node moveLeader(String topic, int partition) {
        return move(Map.of("command", "move_leader", "topic", topic, "partition", partition));
    }

    public Node moveLeader(String topic, int partition, int node) {
        return move(Map.of("command", "move_leader", "topic", topic, "partition", partition, "node", node));
    }

    /** Makes another node the group's coordinator, and returns that node. */
    public Node moveGroupCoordinator(String group) {
        return move(Map.of("command", "move_coordinator", "group", group));
    }

    public Node moveGroupCoordinator(String group, int node) {
        return move(Map.of("command", "move_coordinator", "group", group, "node", node));
    }

    /** Makes another node the coordinator of a {@code transactional.id}, and returns that node. */
    public Node moveTransactionCoordinator(String transactionalId) {
        return move(Map.of("command", "move_coordinator", "transactional_id", transactionalId));
    }

    public Node moveTransactionCoordinator(String transactionalId, int node) {
        return move(Map.of("command", "move_coordinator", "transactional_id", transactionalId, "node", node));
    }

    /** Keeps the log files after the cluster has stopped. Returns the path and the end of each node's log. */
    public String keepLogs() {
        return launcher.ask(Map.of("command", "keep_logs")).get("report").text();
    }

    /** Stops all nodes, and removes their data unless the option {@code dir} was given. */
    public void stop() {
        launcher.stop();
    }

    @Override
    public void close() {
        stop();
    }

    private Rule rule(Map<String, ?> rule, Requests requests) {
        return new Rule(launcher, launcher.ask(requests.command(rule)).get("rule").number());
    }

    private Node move(Map<String, ?> command) {
        return Node.of(launcher.ask(command).get("node"));
    }
}
