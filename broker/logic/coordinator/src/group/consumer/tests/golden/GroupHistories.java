package org.apache.kafka.coordinator.group;

import java.net.InetAddress;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.ConsumerPartitionAssignor;
import org.apache.kafka.clients.consumer.internals.ConsumerProtocol;
import org.apache.kafka.common.*;
import org.apache.kafka.common.config.AbstractConfig;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.ConsumerGroupHeartbeatRequestData.TopicPartitions;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.network.*;
import org.apache.kafka.common.protocol.*;
import org.apache.kafka.common.requests.*;
import org.apache.kafka.common.security.auth.*;
import org.apache.kafka.common.utils.internals.LogContext;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.coordinator.common.runtime.*;
import org.apache.kafka.coordinator.group.api.assignor.*;
import org.apache.kafka.coordinator.group.assignor.RangeAssignor;
import org.apache.kafka.coordinator.group.generated.*;
import org.apache.kafka.coordinator.group.metrics.GroupCoordinatorMetrics;
import org.apache.kafka.coordinator.group.modern.consumer.ConsumerGroup;
import org.apache.kafka.coordinator.group.modern.share.ShareGroupConfig;
import org.apache.kafka.image.*;
import org.apache.kafka.timeline.SnapshotRegistry;

/**
 * Prints histories.txt: random lives of a consumer group as Apache Kafka's own GroupMetadataManager decides them.
 * Arguments: first seed, number of histories, steps of each (1 16 80 for the file); the class path is Kafka 4.4.0's libs.
 * In every other history some members speak the classic protocol.
 */
public class GroupHistories {
    static class Clock implements Time {
        long now = 1_700_000_000_000L;
        public long milliseconds() { return now; }
        public long nanoseconds() { return now * 1_000_000; }
        public void sleep(long ms) { now += ms; }
        public void waitObject(Object object, Supplier<Boolean> condition, long deadlineMs) { }
    }

    record Timeout(long at, CoordinatorTimer.TimeoutOperation<CoordinatorRecord> operation) { }

    final Clock clock = new Clock();
    final Map<String, Timeout> timeouts = new LinkedHashMap<>();
    final Map<String, Runnable> tasks = new LinkedHashMap<>();
    final SnapshotRegistry registry = new SnapshotRegistry(new LogContext());
    MetadataImage image = MetadataImage.EMPTY;
    GroupMetadataManager manager;

    class Timer implements CoordinatorTimer<CoordinatorRecord> {
        public void schedule(String key, long delay, TimeUnit unit, boolean retry, TimeoutOperation<CoordinatorRecord> operation) {
            timeouts.put(key, new Timeout(clock.now + unit.toMillis(delay), operation));
        }
        public void schedule(String key, long delay, TimeUnit unit, boolean retry, long backoff, TimeoutOperation<CoordinatorRecord> operation) {
            schedule(key, delay, unit, retry, operation);
        }
        public void scheduleIfAbsent(String key, long delay, TimeUnit unit, boolean retry, TimeoutOperation<CoordinatorRecord> operation) {
            if (!timeouts.containsKey(key)) schedule(key, delay, unit, retry, operation);
        }
        public void cancel(String key) { timeouts.remove(key); }
        public boolean isScheduled(String key) { return timeouts.containsKey(key); }
    }

    class Executor implements CoordinatorExecutor<CoordinatorRecord> {
        public <R> boolean schedule(String key, TaskRunnable<R> task, TaskOperation<CoordinatorRecord, R> operation) {
            if (tasks.containsKey(key)) return false;
            tasks.put(key, () -> {
                try {
                    apply(operation.onComplete(task.run(), null).records());
                } catch (Throwable error) {
                    throw new RuntimeException(error);
                }
            });
            return true;
        }
        public boolean isScheduled(String key) { return tasks.containsKey(key); }
        public void cancel(String key) { tasks.remove(key); }
    }

    /**
     * Kafka calls a group homogeneous by what it knew before the present heartbeat, and gives everybody the topics of any member then, or
     * nobody any. That is not to be followed: the assignor always looks at each member.
     */
    public static class EachMember extends RangeAssignor {
        public GroupAssignment assign(GroupSpec group, SubscribedTopicDescriber topics) {
            return super.assign(new GroupSpec() {
                public Collection<String> memberIds() { return group.memberIds(); }
                public SubscriptionType subscriptionType() { return SubscriptionType.HETEROGENEOUS; }
                public boolean isPartitionAssigned(Uuid topic, int partition) { return group.isPartitionAssigned(topic, partition); }
                public boolean isPartitionAssignable(Uuid topic, int partition) { return group.isPartitionAssignable(topic, partition); }
                public MemberSubscription memberSubscription(String member) { return group.memberSubscription(member); }
                public MemberAssignment memberAssignment(String member) { return group.memberAssignment(member); }
            }, topics);
        }
    }

    GroupHistories() {
        Map<String, Object> config = Map.of("group.consumer.assignors", EachMember.class.getName());
        GroupCoordinatorConfig coordinator = GroupCoordinatorConfig.fromProps(config);
        var share = new ShareGroupConfig(
            new AbstractConfig(org.apache.kafka.common.utils.Utils.mergeConfigs(List.of(GroupCoordinatorConfig.CONFIG_DEF, ShareGroupConfig.CONFIG_DEF)), Map.of()));
        manager = new GroupMetadataManager.Builder()
            .withSnapshotRegistry(registry).withTime(clock).withTimer(new Timer()).withExecutor(new Executor())
            .withConfig(coordinator).withGroupConfigManager(new GroupConfigManager(coordinator, share))
            .withGroupCoordinatorMetricsShard(new GroupCoordinatorMetrics().newMetricsShard(registry, new TopicPartition("__consumer_offsets", 0)))
            .build();
    }

    void apply(List<CoordinatorRecord> records) {
        for (CoordinatorRecord record : records) {
            Message value = record.value() == null ? null : record.value().message();
            if (record.key() instanceof ConsumerGroupMetadataKey key) manager.replay(key, (ConsumerGroupMetadataValue) value);
            else if (record.key() instanceof ConsumerGroupMemberMetadataKey key) manager.replay(key, (ConsumerGroupMemberMetadataValue) value);
            else if (record.key() instanceof ConsumerGroupTargetAssignmentMetadataKey key) manager.replay(key, (ConsumerGroupTargetAssignmentMetadataValue) value);
            else if (record.key() instanceof ConsumerGroupTargetAssignmentMemberKey key) manager.replay(key, (ConsumerGroupTargetAssignmentMemberValue) value);
            else if (record.key() instanceof ConsumerGroupCurrentMemberAssignmentKey key) manager.replay(key, (ConsumerGroupCurrentMemberAssignmentValue) value);
            else if (record.key() instanceof ConsumerGroupRegularExpressionKey key) manager.replay(key, (ConsumerGroupRegularExpressionValue) value);
            else if (record.key() instanceof ConsumerGroupPartitionMetadataKey key) manager.replay(key, (ConsumerGroupPartitionMetadataValue) value);
            else throw new IllegalStateException(record.toString());
        }
    }

    void runTasks() {
        while (!tasks.isEmpty()) {
            String key = tasks.keySet().iterator().next();
            Runnable task = tasks.get(key);
            task.run();
            tasks.remove(key);
        }
    }

    void pass(long time) {
        long until = clock.now + time;
        while (true) {
            var next = timeouts.entrySet().stream().min(Comparator.comparingLong(entry -> entry.getValue().at()));
            if (next.isEmpty() || next.get().getValue().at() > until) break;
            clock.now = Math.max(clock.now, next.get().getValue().at());
            Timeout timeout = timeouts.remove(next.get().getKey());
            apply(timeout.operation().generateRecords().records());
        }
        clock.now = until;
    }

    static Uuid topicId(String name) { return new Uuid(0, 0x100 | name.charAt(0)); }

    void setTopics(Map<String, Integer> topics) {
        MetadataDelta delta = new MetadataDelta.Builder().setImage(image).build();
        for (TopicImage topic : image.topics().topicsByName().values()) {
            Integer partitions = topics.get(topic.name());
            if (partitions == null || partitions < topic.partitions().size()) delta.replay(new RemoveTopicRecord().setTopicId(topic.id()));
        }
        // A topic that shrinks would be a new one with another id: then it only goes, and may come back later.
        topics.forEach((name, partitions) -> {
            TopicImage present = image.topics().getTopic(name);
            int first = present == null ? 0 : present.partitions().size();
            if (first > partitions) return;
            if (present == null) delta.replay(new TopicRecord().setName(name).setTopicId(topicId(name)));
            for (int partition = first; partition < partitions; partition++)
                delta.replay(new PartitionRecord().setTopicId(topicId(name)).setPartitionId(partition).setReplicas(List.of(1)).setIsr(List.of(1)).setLeader(1));
        });
        image = delta.apply(new MetadataProvenance(image.offset() + 1, 0, 0, true));
        manager.onMetadataUpdate(new KRaftCoordinatorMetadataDelta(delta), new KRaftCoordinatorMetadataImage(image));
    }

    String topics() {
        return image.topics().topicsByName().values().stream().sorted(Comparator.comparing(TopicImage::name))
            .map(topic -> topic.name() + "=" + topic.partitions().size()).collect(Collectors.joining(","));
    }

    String group() {
        try {
            ConsumerGroup group = manager.consumerGroup("group");
            return group.state() + " " + group.groupEpoch() + " " + group.assignmentEpoch();
        } catch (ApiException error) {
            return "none";
        }
    }

    String name(Uuid topic) { return String.valueOf((char) (topic.getLeastSignificantBits() & 0xff)); }

    static String list(Collection<String> items) {
        return items == null ? "-" : items.isEmpty() ? "." : items.stream().sorted().collect(Collectors.joining(","));
    }

    static class Client {
        String id, instance, regex = "";
        List<String> names = List.of("a", "b");
        int epoch;
        boolean isKnown, isClassic, mustSync;
        TreeSet<String> owned = new TreeSet<>();

        void reset() {
            epoch = 0;
            mustSync = false;
            owned.clear();
        }
    }

    static RequestContext context(ApiKeys api, int version) {
        return new RequestContext(new RequestHeader(api, (short) version, "client", 0), "1", InetAddress.getLoopbackAddress(),
            KafkaPrincipal.ANONYMOUS, new ListenerName("PLAINTEXT"), SecurityProtocol.PLAINTEXT, ClientInformation.EMPTY, false);
    }

    String heartbeat(Client client, int epoch, boolean all, boolean owned) {
        ConsumerGroupHeartbeatRequestData request = new ConsumerGroupHeartbeatRequestData().setGroupId("group")
            .setMemberId(client.id).setMemberEpoch(epoch).setInstanceId(client.instance);
        if (all) request.setRebalanceTimeoutMs(30_000).setSubscribedTopicNames(client.names).setSubscribedTopicRegex(client.regex);
        if (all || owned) {
            Map<String, List<Integer>> topics = new TreeMap<>();
            client.owned.forEach(partition -> topics.computeIfAbsent(partition.substring(0, 1), name -> new ArrayList<>())
                .add(Integer.parseInt(partition.substring(2))));
            request.setTopicPartitions(topics.entrySet().stream().map(topic ->
                new TopicPartitions().setTopicId(topicId(topic.getKey())).setPartitions(topic.getValue())).toList());
        }
        String line = String.join(" ", "beat", client.id, "" + epoch, client.instance == null ? "-" : client.instance,
            all ? list(client.names) : "-", !all ? "-" : client.regex.isEmpty() ? "." : client.regex, all || owned ? list(client.owned) : "-");
        try {
            var result = manager.consumerGroupHeartbeat(context(ApiKeys.CONSUMER_GROUP_HEARTBEAT, 1), request);
            apply(result.records());
            var response = result.response();
            client.epoch = response.memberEpoch();
            client.isKnown |= all;
            String assignment = "-";
            if (response.assignment() != null) {
                client.owned.clear();
                response.assignment().topicPartitions().forEach(topic ->
                    topic.partitions().forEach(partition -> client.owned.add(name(topic.topicId()) + "-" + partition)));
                assignment = list(client.owned);
            }
            return line + " => 0 " + response.memberEpoch() + " " + assignment;
        } catch (ApiException error) {
            client.epoch = 0;
            client.owned.clear();
            return line + " => " + Errors.forException(error).code() + " " + error.getMessage();
        }
    }

    <T> T await(CoordinatorResult<?, CoordinatorRecord> result, CompletableFuture<T> response) {
        if (result.replayRecords()) apply(result.records());
        if (result.appendFuture() != null) result.appendFuture().complete(null);
        return response.getNow(null);
    }

    /** What a client of the classic protocol does next. */
    String classic(Client client, boolean leaves) {
        String line = client.id + " " + client.epoch;
        try {
            if (leaves) {
                line = "classic-leave " + client.id;
                var request = new LeaveGroupRequestData().setGroupId("group")
                    .setMembers(List.of(new LeaveGroupRequestData.MemberIdentity().setMemberId(client.id)));
                var result = manager.classicGroupLeave(context(ApiKeys.LEAVE_GROUP, 5), request);
                apply(result.records());
                client.reset();
                return line + " => " + result.response().members().get(0).errorCode();
            }
            if (client.epoch == 0) {
                line = String.join(" ", "classic-join", client.id, list(client.names), list(client.owned));
                List<TopicPartition> owned = client.owned.stream()
                    .map(partition -> new TopicPartition(partition.substring(0, 1), Integer.parseInt(partition.substring(2)))).toList();
                var subscription = ConsumerProtocol.serializeSubscription(new ConsumerPartitionAssignor.Subscription(client.names, null, owned), (short) 1);
                byte[] bytes = new byte[subscription.remaining()];
                subscription.get(bytes);
                var protocols = new JoinGroupRequestData.JoinGroupRequestProtocolCollection();
                protocols.add(new JoinGroupRequestData.JoinGroupRequestProtocol().setName("range").setMetadata(bytes));
                CompletableFuture<JoinGroupResponseData> future = new CompletableFuture<>();
                var response = await(manager.classicGroupJoin(context(ApiKeys.JOIN_GROUP, 9), new JoinGroupRequestData().setGroupId("group")
                    .setMemberId(client.id).setSessionTimeoutMs(12_000).setRebalanceTimeoutMs(20_000).setProtocolType("consumer").setProtocols(protocols), future, true), future);
                client.epoch = response.generationId();
                client.mustSync = true;
                return line + " => " + response.errorCode() + " " + response.generationId();
            }
            if (client.mustSync) {
                line = "classic-sync " + line;
                CompletableFuture<SyncGroupResponseData> future = new CompletableFuture<>();
                var response = await(manager.classicGroupSync(context(ApiKeys.SYNC_GROUP, 5), new SyncGroupRequestData().setGroupId("group")
                    .setMemberId(client.id).setGenerationId(client.epoch).setProtocolType("consumer").setProtocolName("range"), future), future);
                client.mustSync = false;
                client.owned.clear();
                ConsumerProtocol.deserializeAssignment(java.nio.ByteBuffer.wrap(response.assignment())).partitions()
                    .forEach(partition -> client.owned.add(partition.toString()));
                return line + " => " + response.errorCode() + " " + list(client.owned);
            }
            line = "classic-beat " + line;
            var result = manager.classicGroupHeartbeat(context(ApiKeys.HEARTBEAT, 4),
                new HeartbeatRequestData().setGroupId("group").setMemberId(client.id).setGenerationId(client.epoch));
            apply(result.records());
            if (result.response().errorCode() != 0) client.epoch = 0;
            return line + " => " + result.response().errorCode();
        } catch (ApiException error) {
            short code = Errors.forException(error).code();
            if (code == Errors.REBALANCE_IN_PROGRESS.code()) client.epoch = 0;
            else client.reset();
            return line + " => " + code;
        }
    }

    /** Whether a member may commit for a partition, and read offsets, with this epoch. */
    String offsets(Client client, int epoch, String topic, int partition) {
        String line = "offsets " + client.id + " " + epoch + " " + topic + "-" + partition + " => ";
        short commit = 0, fetch = 0;
        try {
            manager.consumerGroup("group").validateOffsetCommit(client.id, null, epoch, false, 9).validate(topic, topicId(topic), partition);
        } catch (ApiException error) {
            commit = Errors.forException(error).code();
        }
        try {
            manager.consumerGroup("group").validateOffsetFetch(client.id, epoch, Long.MAX_VALUE);
        } catch (ApiException error) {
            fetch = Errors.forException(error).code();
        }
        return line + commit + " " + fetch;
    }

    static final String[][] SUBSCRIPTIONS = {{"a", ""}, {"a,b", ""}, {"c", "a|b"}, {"", "[ab]"}, {"", ""}, {"b", "c"}};

    void live(long seed, int steps) {
        Random random = new Random(seed);
        Client[] clients = new Client[4];
        for (int index = 0; index < clients.length; index++) {
            clients[index] = new Client();
            clients[index].id = "client-" + index;
            clients[index].instance = index % 2 == 0 ? null : "instance-" + index;
        }
        // The first member stays and speaks the consumer protocol, so that the group remains what it is.
        boolean isMixed = seed % 2 == 0;
        for (int index = 2; isMixed && index < clients.length; index++) {
            clients[index].isClassic = true;
            clients[index].instance = null;
        }
        System.out.println("new " + seed);
        setTopics(Map.of("a", 3, "b", 2));
        System.out.println("topics " + topics() + " | " + group());
        for (int step = 0; step < steps; step++) {
            int what = random.nextInt(100);
            Client client = clients[random.nextInt(clients.length)];
            String line;
            if (isMixed && (step == 0 || client == clients[0])) {
                client = clients[0];
                what = 50;
            }
            if (what < 10 && !group().equals("none")) {
                line = offsets(client, client.epoch + random.nextInt(4) - 2, random.nextBoolean() ? "a" : "b", random.nextInt(3));
            } else if (client.isClassic && what < 62) {
                line = classic(client, false);
            } else if (what < 62) {
                boolean isLost = random.nextInt(12) == 0;
                int epoch = client.epoch;
                TreeSet<String> owned = new TreeSet<>(client.owned);
                line = heartbeat(client, epoch, epoch == 0 || !client.isKnown || random.nextInt(6) == 0, random.nextInt(5) != 0);
                // Kafka forgets the previous epoch of a member that turns from nothing to nothing, and fences it when it asks again.
                if (isLost && epoch > 0 && !client.owned.isEmpty()) {
                    client.epoch = epoch;
                    client.owned = owned;
                    client.isKnown = false;
                }
            } else if (what < 68) {
                String[] subscription = SUBSCRIPTIONS[random.nextInt(SUBSCRIPTIONS.length)];
                client.names = subscription[0].isEmpty() ? List.of() : List.of(subscription[0].split(","));
                client.regex = subscription[1];
                client.isKnown = false;
                // A client of the classic protocol joins again to tell.
                if (client.isClassic && !client.mustSync) client.epoch = 0;
                continue;
            } else if (what < 71) {
                client.owned.clear();
                line = client.isClassic ? classic(client, true) : heartbeat(client, client.instance != null && random.nextBoolean() ? -2 : -1, false, false);
                client.epoch = 0;
            } else if (what < 73) {
                client.id = client.id + "x";
                client.reset();
                continue;
            } else if (what < 76) {
                Map<String, Integer> topics = new HashMap<>();
                for (String name : List.of("a", "b", "c")) topics.put(name, random.nextInt(4));
                topics.values().removeIf(partitions -> partitions == 0);
                setTopics(topics);
                line = "topics " + (topics().isEmpty() ? "." : topics());
            } else {
                // Never twice at the same time: Kafka fences members one by one.
                long time = 1 + new int[] {random.nextInt(500), random.nextInt(2_000), 5_000, 12_000}[random.nextInt(4)] + random.nextInt(50);
                pass(time);
                line = "wait " + time;
                if (isMixed) {
                    System.out.println(line + " | " + group());
                    pass(1);
                    line = heartbeat(clients[0], clients[0].epoch, clients[0].epoch == 0 || !clients[0].isKnown, true);
                }
            }
            runTasks();
            System.out.println(line + " | " + group());
            pass(1);
        }
    }

    public static void main(String[] arguments) {
        long first = Long.parseLong(arguments[0]);
        for (long seed = first; seed < first + Long.parseLong(arguments[1]); seed++)
            new GroupHistories().live(seed, Integer.parseInt(arguments[2]));
    }
}
