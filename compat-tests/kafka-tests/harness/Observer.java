package milena;

import java.io.DataInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.EndpointType;
import org.apache.kafka.common.message.DescribeClusterRequestData;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponseTopic;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.DescribeClusterRequest;
import org.apache.kafka.common.requests.DescribeClusterResponse;
import org.apache.kafka.common.requests.MetadataRequest;
import org.apache.kafka.common.requests.MetadataResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.metadata.LeaderRecoveryState;

/** Asks a node for its metadata. Behind TLS or SASL an admin client asks, and any broker may answer. */
final class Observer {
    private static final Pattern SERVER_LOGIN = Pattern.compile("KafkaServer\\s*\\{([^;]*;)");

    private final Node node;
    private Admin admin;

    Observer(Node node) {
        this.node = node;
    }

    /** The listener that other nodes use. */
    String listener() {
        var config = node.config();
        return node.isBroker() ? config.interBrokerListenerName().value() : config.controllerListenerNames().get(0);
    }

    private String protocol() {
        return node.config().effectiveListenerSecurityProtocolMap().get(ListenerName.normalised(listener())).name;
    }

    /** A client that logs in as the nodes do. */
    synchronized Admin admin() throws IOException {
        if (admin != null) {
            return admin;
        }
        Map<String, Object> keys = new HashMap<>(node.keys);
        keys.keySet().removeIf(key -> !key.startsWith("ssl."));
        keys.put(node.isBroker() ? "bootstrap.servers" : "bootstrap.controllers", "localhost:" + node.port(listener()));
        keys.put("security.protocol", protocol());
        keys.put("client.id", "harness-" + node.config().nodeId());
        if (protocol().startsWith("SASL")) {
            keys.put("sasl.mechanism", node.config().saslMechanismInterBrokerProtocol());
            Matcher login = SERVER_LOGIN.matcher(Files.readString(Path.of(System.getProperty(Node.JAAS_FILE))));
            if (login.find()) {
                keys.put("sasl.jaas.config", login.group(1));
            }
        }
        admin = Admin.create(keys);
        return admin;
    }

    synchronized void disconnect() {
        if (admin != null) {
            admin.close(Duration.ZERO);
        }
        admin = null;
    }

    List<org.apache.kafka.common.Node> brokers() throws Exception {
        boolean isPlain = protocol().equals("PLAINTEXT");
        return List.copyOf(isPlain ? metadata(List.of()).brokers() : admin().describeCluster().nodes().get());
    }

    /** A topic that exists. Another broker answers for one that is stopped. */
    Optional<MetadataResponseTopic> topic(String name) throws Exception {
        if (!node.isAlive()) {
            if (node.anyBroker() == node) {
                throw Case.giveUp(Case.Obstacle.INSIDE, "metadata of a stopped broker");
            }
            return node.anyBroker().observer.topic(name);
        }

        boolean isPlain = protocol().equals("PLAINTEXT");
        MetadataResponseTopic topic = isPlain ? metadata(List.of(name)).data().topics().find(name) : describe(name);
        if (topic.errorCode() == Errors.TOPIC_AUTHORIZATION_FAILED.code()) {
            throw Case.giveUp(Case.Obstacle.INSIDE, "metadata that the authorizer hides");
        }
        return topic.errorCode() == 0 ? Optional.of(topic) : Optional.empty();
    }

    Optional<LeaderAndIsr> partition(String topic, int index) throws Exception {
        return topic(topic).stream()
            .flatMap(found -> found.partitions().stream())
            .filter(row -> row.partitionIndex() == index)
            .map(row -> new LeaderAndIsr(
                row.leaderId(), row.leaderEpoch(), row.isrNodes(), LeaderRecoveryState.RECOVERED, 0))
            .findAny();
    }

    private MetadataResponse metadata(List<String> topics) throws IOException {
        return (MetadataResponse) ask(new MetadataRequest.Builder(topics, false).build((short) 12));
    }

    /** The id of the active controller as this controller knows it, or -1. */
    int activeController() throws Exception {
        if (!protocol().equals("PLAINTEXT")) {
            return admin().describeMetadataQuorum().quorumInfo().get().leaderId();
        }
        var asked = new DescribeClusterRequestData().setEndpointType(EndpointType.CONTROLLER.id());
        return ((DescribeClusterResponse) ask(new DescribeClusterRequest(asked, (short) 1))).data().controllerId();
    }

    private AbstractResponse ask(AbstractRequest request) throws IOException {
        RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "harness", 1);
        ByteBuffer body = request.serializeWithHeader(header);
        ByteBuffer frame = ByteBuffer.allocate(Integer.BYTES + body.remaining()).putInt(body.remaining()).put(body);
        try (Socket socket = new Socket("127.0.0.1", node.port(listener()))) {
            socket.setSoTimeout(30_000);
            socket.getOutputStream().write(frame.array());
            DataInputStream in = new DataInputStream(socket.getInputStream());
            ByteBuffer answer = ByteBuffer.wrap(in.readNBytes(in.readInt()));
            return AbstractResponse.parseResponse(answer, header);
        }
    }

    private MetadataResponseTopic describe(String name) throws IOException, InterruptedException {
        MetadataResponseTopic topic = new MetadataResponseTopic().setName(name);
        try {
            var described = admin().describeTopics(List.of(name)).allTopicNames().get().get(name);
            topic.setTopicId(described.topicId());
            for (var partition : described.partitions()) {
                topic.partitions().add(new MetadataResponsePartition()
                    .setPartitionIndex(partition.partition())
                    .setLeaderId(partition.leader() == null ? -1 : partition.leader().id())
                    .setIsrNodes(partition.isr().stream().map(replica -> replica.id()).toList()));
            }
        } catch (ExecutionException error) {
            topic.setErrorCode(Errors.forException(error).code());
        }
        return topic;
    }
}
