package kafka.server;

import java.io.File;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import kafka.utils.Logging;
import milena.Node;
import milena.StandIn;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.server.fault.FaultHandler;
import scala.Option;

/**
 * Hides Kafka's class of this name, which makes the brokers of the Scala tests. It gets a running Java controller, and
 * replaces it by a Milena node. The tests dictate the signatures.
 */
public final class KRaftQuorumImplementation implements QuorumImplementation {
    private final List<Node> nodes = new CopyOnWriteArrayList<>();
    private final String clusterId;
    private final BootstrapMetadata levels;
    private final String voters;
    private final ControllerServer controller;

    public KRaftQuorumImplementation(
        ControllerServer replaced, FaultHandlerFactory factory, File dir, CompletableFuture<?> addresses,
        String clusterId, Logging log, FaultHandler faults
    ) throws IOException, InterruptedException {
        replaced.shutdown();
        this.clusterId = clusterId;
        levels = replaced.bootstrapMetadata();

        Node node = new Node(replaced.config().originals(), clusterId, nodes);
        nodes.add(node);
        voters = replaced.config().nodeId() + "@localhost:" + node.port("CONTROLLER");
        node.keys.put("controller.quorum.voters", voters);
        node.keys.put("metadata.log.dir", dir + "/milena");
        node.keys.put("log.dirs", dir + "/milena");
        node.format(levels, List.of());
        controller = StandIn.of(node, ControllerServer.class);
        controller.startup();
    }

    public ControllerServer controllerServer() {
        return controller;
    }

    @Override
    public KafkaBroker createBroker(KafkaConfig config, Time time, boolean starts, Option<String> threadNamePrefix) {
        Node node = new Node(config.originals(), clusterId, nodes);
        nodes.add(node);
        node.keys.put("node.id", String.valueOf(config.nodeId()));
        node.keys.put("controller.quorum.voters", voters);
        node.keys.remove("controller.quorum.bootstrap.servers");
        try {
            node.format(levels, List.of());
        } catch (IOException | InterruptedException error) {
            throw new IllegalStateException(error);
        }

        BrokerServer broker = StandIn.of(node, BrokerServer.class);
        if (starts) {
            broker.startup();
        }
        return broker;
    }

    @Override
    public void shutdown() {
        nodes.forEach(Node::kill);
    }
}
