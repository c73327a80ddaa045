package milena;

import java.io.File;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import kafka.cluster.Partition;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.LeaderAndIsr;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.server.authorizer.AclCreateResult;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;
import scala.Option;
import scala.jdk.javaapi.OptionConverters;

/**
 * The object that a test holds in the place of Kafka's server. It answers from the node's configuration, metadata and
 * directories. Any other call ends the case as INSIDE.
 */
public final class StandIn {
    /** Methods that return a part of the server. That part is a stand-in, too. */
    private static final Set<String> PARTS = Set.of(
        "socketServer", "metadataCache", "sharedServer", "loader", "raftManager", "raftLog", "groupCoordinator",
        "dataPlaneRequestProcessor", "replicaManager", "logManager", "controller");

    private final Node node;

    private StandIn(Node node) {
        this.node = node;
    }

    /** A server of this type for a node. */
    public static <T> T of(Node node, Class<T> type) {
        return new StandIn(node).part(type, "");
    }

    private static <T> T mock(Class<T> type, Answer<Object> answer) {
        var settings = Mockito.withSettings().stubOnly().mockMaker(MockMakers.SUBCLASS);
        return Mockito.mock(type, settings.defaultAnswer(answer));
    }

    private <T> T part(Class<T> type, String prefix) {
        return mock(type, call -> answer(prefix, call));
    }

    private Object answer(String prefix, InvocationOnMock call) throws Throwable {
        String method = call.getMethod().getName();
        if (method.equals("toString")) {
            return "node " + node.keys.get("node.id");
        }
        // Scala's default arguments.
        if (method.contains("$default$")) {
            return call.callRealMethod();
        }
        if (PARTS.contains(method)) {
            return part(call.getMethod().getReturnType(), method + ".");
        }
        if (prefix.equals("metadataCache.")) {
            return fromMetadata(method, call);
        }

        return switch (prefix + method) {
            case "config" -> node.config();
            case "clusterId", "dataPlaneRequestProcessor.clusterId" -> node.clusterId;
            case "dataPlaneRequestProcessor.brokerId" -> node.config().nodeId();
            case "boundPort", "socketServer.boundPort" -> node.port(call.<ListenerName>getArgument(0).value());
            case "startup" -> {
                node.launch();
                node.awaitBrokers(1);
                yield null;
            }
            case "shutdown" -> {
                node.stop();
                yield null;
            }
            case "awaitShutdown" -> null;
            case "isShutdown" -> !node.isAlive();
            case "brokerState" -> state();
            // Milena answers a change when the living nodes show it, so there is nothing to wait for.
            case "loader.lastAppliedOffset" -> Long.MAX_VALUE;
            case "raftLog.endOffset" -> new LogOffsetMetadata(1);
            case "controller.isActive" -> isActiveController();
            case "controller.findAllTopicIds", "controller.findTopicIds" -> topicIds(method.equals("findTopicIds"));
            case "dataPlaneRequestProcessor.isConsumerGroupProtocolEnabled" ->
                node.keys.getOrDefault("group.coordinator.rebalance.protocols", "consumer").contains("consumer");
            case "groupCoordinator.groupMetadataTopicConfigs" -> offsetsTopicConfigs();
            case "replicaManager.onlinePartition" -> replica(call.getArgument(0), Partition.class);
            case "replicaManager.localLog" -> replica(call.getArgument(0), UnifiedLog.class);
            case "logManager.getLog" -> OptionConverters.toJava(replica(call.getArgument(0), UnifiedLog.class));
            case "logManager.liveLogDirs" -> node.config().logDirs().stream().map(File::new).toList();
            case "authorizerPlugin", "dataPlaneRequestProcessor.authorizerPlugin" -> authorizer();
            case "authorizer.acls" -> admin().describeAcls(call.getArgument(0)).values().get();
            case "authorizer.createAcls" -> createAcls(call.getArgument(1));
            default -> throw Case.giveUp(Case.Obstacle.INSIDE, prefix + method);
        };
    }

    private Object fromMetadata(String method, InvocationOnMock call) throws Exception {
        Observer observer = node.observer;
        Object first = call.getArguments().length > 0 ? call.getArgument(0) : null;
        return switch (method) {
            case "numPartitions" -> observer.topic((String) first).map(topic -> topic.partitions().size());
            case "getTopicId" -> observer.topic((String) first).map(topic -> topic.topicId()).orElse(Uuid.ZERO_UUID);
            case "getLeaderAndIsr" -> observer.partition((String) first, call.getArgument(1));
            case "getPartitionLeaderEndpoint" -> observer.partition((String) first, call.getArgument(1))
                .map(state -> new org.apache.kafka.common.Node(state.leader(), "", -1));
            case "contains" -> first instanceof TopicPartition partition
                ? observer.partition(partition.topic(), partition.partition()).isPresent()
                : observer.topic((String) first).isPresent();
            case "hasAliveBroker" -> observer.brokers().stream().anyMatch(broker -> first.equals(broker.id()));
            case "getAliveBrokerNodes" -> observer.brokers();
            default -> throw Case.giveUp(Case.Obstacle.INSIDE, "metadataCache." + method);
        };
    }

    private BrokerState state() {
        if (node.isAlive()) {
            return BrokerState.RUNNING;
        }
        return node.hasStarted() ? BrokerState.SHUTTING_DOWN : BrokerState.NOT_RUNNING;
    }

    private Admin admin() throws Exception {
        return node.anyBroker().observer.admin();
    }

    private boolean isActiveController() throws Exception {
        return node.isOnlyController()
            || admin().describeMetadataQuorum().quorumInfo().get().leaderId() == node.config().nodeId();
    }

    private Object topicIds(boolean asResults) throws Exception {
        Map<String, Object> ids = new HashMap<>();
        for (var topic : admin().listTopics(new ListTopicsOptions().listInternal(true)).listings().get()) {
            ids.put(topic.name(), asResults ? new ResultOrError<>(topic.topicId()) : topic.topicId());
        }
        return CompletableFuture.completedFuture(ids);
    }

    private Map<String, String> offsetsTopicConfigs() {
        String segmentBytes = node.config().getInt("offsets.topic.segment.bytes").toString();
        return Map.of("cleanup.policy", "compact", "compression.type", "producer", "segment.bytes", segmentBytes);
    }

    private Option<?> authorizer() {
        if (node.keys.getOrDefault("authorizer.class.name", "").isEmpty()) {
            return Option.empty();
        }
        return Option.apply(Plugin.wrapInstance(part(Authorizer.class, "authorizer."), null, "authorizer"));
    }

    private Object createAcls(List<AclBinding> acls) throws Exception {
        admin().createAcls(acls).all().get();
        return acls.stream().map(acl -> CompletableFuture.completedFuture(AclCreateResult.SUCCESS)).toList();
    }

    /** A partition or its log, if the node runs and has its directory. */
    private Option<?> replica(TopicPartition partition, Class<?> type) {
        // A move between log dirs ends with two renames. Between them only the future log exists.
        String current = Pattern.quote(partition.toString());
        File dir = Stream.of(current, current + "\\.[0-9a-f]+-future", current)
            .flatMap(name -> node.config().logDirs().stream().filter(logDir -> has(logDir, name)))
            .map(logDir -> new File(logDir, partition.toString()).getAbsoluteFile())
            .findFirst()
            .orElse(null);
        if (dir == null || !node.isAlive()) {
            return Option.empty();
        }
        return Option.apply(mock(type, call -> switch (call.getMethod().getName()) {
            case "dir" -> dir;
            case "parentDir" -> dir.getParent();
            case "leaderReplicaIdOpt" -> Option.apply(leaderAndIsr(partition).leaderOpt().orElse(null));
            case "getLeaderEpoch" -> leaderAndIsr(partition).leaderEpoch();
            case "isLeader" -> leads(partition);
            case "leaderLogIfLocal" -> leads(partition) ? replica(partition, UnifiedLog.class) : Option.empty();
            default -> answer(type.getSimpleName() + ".", call);
        }));
    }

    private static boolean has(String logDir, String pattern) {
        String[] names = new File(logDir).list((dir, name) -> name.matches(pattern));
        return names != null && names.length > 0;
    }

    private LeaderAndIsr leaderAndIsr(TopicPartition partition) throws Exception {
        LeaderAndIsr unknown = new LeaderAndIsr(LeaderAndIsr.NO_LEADER, List.of());
        return node.observer.partition(partition.topic(), partition.partition()).orElse(unknown);
    }

    private boolean leads(TopicPartition partition) throws Exception {
        return leaderAndIsr(partition).leader() == node.config().nodeId();
    }
}
