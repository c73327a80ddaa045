import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ListShareGroupOffsetsSpec;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.ScramCredentialInfo;
import org.apache.kafka.clients.admin.ScramMechanism;
import org.apache.kafka.clients.admin.TopicDescription;
import org.apache.kafka.clients.admin.UserScramCredentialUpsertion;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupType;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AccessControlEntry;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.acl.AclPermissionType;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.quota.ClientQuotaAlteration;
import org.apache.kafka.common.quota.ClientQuotaEntity;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.resource.PatternType;
import org.apache.kafka.common.resource.ResourcePattern;
import org.apache.kafka.common.resource.ResourceType;

/**
 * The Java clients of {@code compat moving}, which run while the brokers change. Arguments: the brokers, their listeners with
 * SCRAM (empty if there are none), and the consumer's group protocol.
 *
 * <p>Each line of standard input is a command and the number of a stage. The answer is lines that begin with {@code =}, and then
 * {@code ok} or {@code failed <reason>}. The consumer prints {@code seen <value>}, and the share consumer {@code shared <value>}.
 */
public class MovingClients {
    private static final String PATIENCE_MS = "600000";
    /** What the share group does with the jobs of a stage. It leaves two more jobs unread. */
    private static final List<AcknowledgeType> VERDICTS =
        List.of(AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.ACCEPT, AcknowledgeType.REJECT);
    private static final int JOBS = VERDICTS.size() + 2;
    /** The share group of the consumer that lives until the end, and its dead-letter topic. */
    private static final ConfigResource READERS = new ConfigResource(ConfigResource.Type.GROUP, "readers");
    private static final String DEAD_LETTERS = "dlq.readers";
    private static final AtomicLong SENT = new AtomicLong();
    private static final Map<String, KafkaProducer<String, String>> TRANSACTIONS = new HashMap<>();

    private static String brokers;
    private static String withScram;
    private static String groupProtocol;
    private static Thread writer;
    private static volatile boolean isStopped;

    public static void main(String[] arguments) {
        brokers = arguments[0];
        withScram = arguments[1];
        groupProtocol = arguments[2];
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> fail(e));

        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            int stage = Integer.parseInt(words[1]);
            try (Admin admin = Admin.create(settings())) {
                switch (words[0]) {
                    case "start" -> start();
                    case "change" -> change(admin, stage);
                    case "fill" -> fill(admin, stage);
                    case "share" -> share(admin, stage);
                    case "set-up-readers" -> set(admin, READERS, "share.auto.offset.reset", "earliest");
                    case "set-up-dead-letters" -> setUpDeadLetters(admin);
                    case "start-reader" -> startShareConsumer();
                    case "poison" -> poison(stage);
                    case "deny" -> denyNetworks(admin, stage);
                    case "denied" -> tryDeniedWrites(stage);
                    case "groups" -> describeGroups(admin);
                    case "token" -> createToken(stage);
                    case "open" -> openTransactions(stage);
                    case "end" -> endTransactions();
                    case "describe" -> describe(admin, stage);
                    case "sent" -> answer(SENT);
                    case "stop" -> stop();
                    default -> throw new IllegalArgumentException(words[0]);
                }
                System.out.println("ok");
            } catch (Exception e) {
                System.out.println("failed " + (e + ", caused by " + e.getCause()).replace('\n', ' '));
            }
        }
    }

    /** Starts the producer and the consumer that live until the end. */
    private static void start() {
        writer = new Thread(() -> {
            try (var producer = new KafkaProducer<String, String>(settings("delivery.timeout.ms", PATIENCE_MS))) {
                while (!isStopped) {
                    long number = SENT.getAndIncrement();
                    producer.send(new ProducerRecord<>("lines", (int) (number % 3), null, "java " + number), (sent, e) -> {
                        if (e != null) {
                            fail(e);
                        }
                    });
                    Thread.sleep(100);
                }
            } catch (InterruptedException e) {
                fail(e);
            }
        });
        writer.start();

        Map<String, Object> settings = settings("group.id", "java", "group.protocol", groupProtocol);
        settings.put("max.poll.interval.ms", PATIENCE_MS);
        // `position` may have to ask a broker, and none answers during a move.
        settings.put("default.api.timeout.ms", PATIENCE_MS);
        if (groupProtocol.equals("classic")) {
            settings.put("session.timeout.ms", PATIENCE_MS);
        }
        new Thread(() -> {
            var consumer = new KafkaConsumer<String, String>(settings);
            consumer.subscribe(List.of("lines"), new KeepsItsPlace(consumer, new HashMap<>()));
            while (true) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> System.out.println("seen " + record.value()));
            }
        }).start();
    }

    /**
     * The client rebalances by itself while no broker answers, also between two Kafkas, and cannot commit then. So it remembers its
     * positions. The group must never have forgotten it.
     */
    private record KeepsItsPlace(KafkaConsumer<?, ?> consumer, Map<TopicPartition, Long> positions)
        implements ConsumerRebalanceListener {
        @Override
        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            partitions.forEach(partition -> positions.put(partition, consumer.position(partition)));
        }

        @Override
        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            partitions.stream().filter(positions::containsKey).forEach(it -> consumer.seek(it, positions.get(it)));
        }

        @Override
        public void onPartitionsLost(Collection<TopicPartition> partitions) {
            fail(new IllegalStateException("the group has forgotten its member"));
        }
    }

    private static void stop() throws InterruptedException {
        isStopped = true;
        writer.join();
        answer(SENT);
    }

    /** Adds, changes and removes each kind of metadata. The last change creates the topic "kept-STAGE". */
    private static void change(Admin admin, int stage) throws Exception {
        if (stage > 0) {
            String earlier = "kept-" + (stage - 1);
            admin.deleteTopics(List.of("doomed-" + (stage - 1), "again")).all().get();
            admin.deleteAcls(List.of(acl("doomed-" + (stage - 1), PatternType.PREFIXED, stage - 1).toFilter())).all().get();
            admin.createPartitions(Map.of(earlier, NewPartitions.increaseTo(3))).all().get();
            admin.deleteRecords(Map.of(new TopicPartition(earlier, 0), RecordsToDelete.beforeOffset(1))).all().get();
            set(admin, new ConfigResource(ConfigResource.Type.TOPIC, earlier), "max.message.bytes", 200_000 + stage);
        }
        set(admin, new ConfigResource(ConfigResource.Type.BROKER, ""), "message.max.bytes", 2_000_000 + stage);

        var acls = List.of(acl("kept-" + stage, PatternType.LITERAL, stage), acl("doomed-" + stage, PatternType.PREFIXED, stage));
        admin.createAcls(acls).all().get();
        if (!withScram.isEmpty()) {
            var kind = new ScramCredentialInfo(ScramMechanism.SCRAM_SHA_256, 4096 + stage);
            admin.alterUserScramCredentials(List.of(new UserScramCredentialUpsertion(user(stage), kind, "secret"))).all().get();
        }
        Map<String, String> everyClient = new HashMap<>(Map.of(ClientQuotaEntity.USER, user(stage)));
        everyClient.put(ClientQuotaEntity.CLIENT_ID, null);
        for (var entity : List.of(Map.of(ClientQuotaEntity.USER, user(stage)), everyClient)) {
            var rate = new ClientQuotaAlteration.Op("producer_byte_rate", 1e6 * entity.size() + stage);
            admin.alterClientQuotas(List.of(new ClientQuotaAlteration(new ClientQuotaEntity(entity), List.of(rate)))).all().get();
        }

        // With ZooKeeper, a deleted topic stays for a moment.
        while (stage > 0 && admin.listTopics().names().get().contains("again")) {
            Thread.sleep(50);
        }
        for (String name : List.of("again", "doomed-" + stage, "kept-" + stage)) {
            var topic = new NewTopic(name, 2, (short) -1).configs(Map.of("retention.ms", "9000000" + stage));
            admin.createTopics(List.of(topic)).all().get();
        }
    }

    /** Writes to the topics of this stage and of the earlier ones, and commits offsets. */
    private static void fill(Admin admin, int stage) throws Exception {
        List<String> topics = new ArrayList<>(List.of("again", "doomed-" + stage));
        for (int earlier = 0; earlier <= stage; earlier++) {
            topics.add("kept-" + earlier);
        }
        try (var producer = new KafkaProducer<String, String>(settings("compression.type", "gzip"))) {
            for (String topic : topics) {
                for (int number = 0; number < 4; number++) {
                    producer.send(new ProducerRecord<>(topic, number % 2, "key " + number, "of stage " + stage)).get();
                }
            }
        }
        var offsets = Map.of(new TopicPartition("kept-" + stage, 1), new OffsetAndMetadata(1, "of stage " + stage));
        admin.alterConsumerGroupOffsets("resting", offsets).all().get();
    }

    /** The share group must get exactly the new jobs, and those that the stage before has released or left unread. */
    private static void share(Admin admin, int stage) throws Exception {
        if (stage == 0) {
            set(admin, new ConfigResource(ConfigResource.Type.GROUP, "workers"), "share.auto.offset.reset", "earliest");
            admin.createTopics(List.of(new NewTopic("jobs", 1, (short) -1))).all().get();
        }
        long first = (long) stage * JOBS;
        Map<Long, String> due = new TreeMap<>();
        for (long offset = Math.max(0, first - 2); offset < first + VERDICTS.size(); offset++) {
            due.put(offset, "new");
        }
        if (stage > 0) {
            due.put(first - JOBS + VERDICTS.indexOf(AcknowledgeType.RELEASE), "again");
        }

        // The new jobs are one batch, so the last poll has them all, and no poll follows the release.
        addJobs(VERDICTS.size());
        Map<Long, String> delivered = new TreeMap<>();
        try (var consumer = shareConsumer("workers")) {
            consumer.subscribe(List.of("jobs"));
            while (!delivered.containsKey(first)) {
                for (var job : consumer.poll(Duration.ofSeconds(1))) {
                    delivered.merge(job.offset(), job.deliveryCount().orElseThrow() == 1 ? "new" : "again", String::concat);
                    consumer.acknowledge(job, job.offset() < first ? AcknowledgeType.ACCEPT : VERDICTS.get((int) (job.offset() - first)));
                }
                for (var error : consumer.commitSync().values()) {
                    if (error.isPresent()) {
                        throw error.get();
                    }
                }
            }
        }
        if (!delivered.equals(due)) {
            throw new IllegalStateException("the share group got " + delivered + " instead of " + due);
        }
        addJobs(JOBS - VERDICTS.size());
    }

    private static void addJobs(int count) {
        try (var producer = new KafkaProducer<String, String>(settings("linger.ms", "60000"))) {
            for (int number = 0; number < count; number++) {
                producer.send(new ProducerRecord<>("jobs", "job"));
            }
            producer.flush();
        }
    }

    private static KafkaShareConsumer<String, String> shareConsumer(String group) {
        Map<String, Object> settings = settings("group.id", group, "share.acknowledgement.mode", "explicit");
        settings.remove("auto.offset.reset");
        return new KafkaShareConsumer<>(settings);
    }

    private static void setUpDeadLetters(Admin admin) throws Exception {
        var topic = new NewTopic(DEAD_LETTERS, 1, (short) -1).configs(Map.of("errors.deadletterqueue.group.enable", "true"));
        admin.createTopics(List.of(topic)).all().get();
        set(admin, READERS, "errors.deadletterqueue.topic.name", DEAD_LETTERS);
        set(admin, READERS, "errors.deadletterqueue.copy.record.enable", true);
    }

    /** Starts the share consumer that lives until the end. It accepts the records of "lines", and rejects those of "poison". */
    private static void startShareConsumer() {
        new Thread(() -> {
            var consumer = shareConsumer(READERS.name());
            consumer.subscribe(List.of("lines", "poison"));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    System.out.println("shared " + record.value());
                    consumer.acknowledge(record, record.topic().equals("poison") ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
                }
            }
        }).start();
    }

    private static void poison(int stage) throws Exception {
        try (var producer = new KafkaProducer<String, String>(settings())) {
            producer.send(new ProducerRecord<>("poison", "poison " + stage)).get();
        }
    }

    /** The user of this stage may do everything with "lines", except for two operations from one network each. */
    private static void denyNetworks(Admin admin, int stage) throws Exception {
        var lines = new ResourcePattern(ResourceType.TOPIC, "lines", PatternType.LITERAL);
        String user = "User:" + user(stage);
        var entries = List.of(
            new AccessControlEntry(user, "*", AclOperation.ALL, AclPermissionType.ALLOW),
            new AccessControlEntry(user, "127.0.0.0/8", AclOperation.WRITE, AclPermissionType.DENY),
            new AccessControlEntry(user, "127.128.0.0/9", AclOperation.DESCRIBE_CONFIGS, AclPermissionType.DENY));
        admin.createAcls(entries.stream().map(entry -> new AclBinding(lines, entry)).toList()).all().get();
    }

    /** The clients come from 127.0.0.1, which only the first network contains. */
    private static void tryDeniedWrites(int stage) throws Exception {
        for (int earlier = 0; earlier <= stage; earlier++) {
            Map<String, Object> settings = settingsOf(earlier);
            settings.put("enable.idempotence", "false");
            try (Admin own = Admin.create(settings); var producer = new KafkaProducer<String, String>(settings)) {
                own.describeConfigs(List.of(new ConfigResource(ConfigResource.Type.TOPIC, "lines"))).all().get();
                for (var partition : producer.partitionsFor("lines")) {
                    try {
                        producer.send(new ProducerRecord<>("lines", partition.partition(), null, "forbidden")).get();
                        throw new IllegalStateException(user(earlier) + " may write from a denied network");
                    } catch (ExecutionException e) {
                        if (!(e.getCause() instanceof TopicAuthorizationException)) {
                            throw e;
                        }
                        answer("denied " + user(earlier) + " " + partition.partition());
                    }
                }
            }
        }
    }

    /** What must survive a move of the share groups and the streams group. */
    private static void describeGroups(Admin admin) throws Exception {
        admin.listShareGroupOffsets(Map.of("workers", new ListShareGroupOffsetsSpec())).partitionsToOffsetInfo("workers").get()
            .forEach((partition, info) -> answer("share " + partition + " " + info.startOffset() + " " + info.lag()));
        for (var group : admin.listGroups().all().get()) {
            String id = group.groupId();
            answer("group " + id + " " + group.type().orElseThrow());
            if (group.type().orElseThrow() == GroupType.STREAMS) {
                for (var it : admin.describeStreamsGroups(List.of(id)).all().get().get(id).subtopologies()) {
                    answer("subtopology " + it.subtopologyId() + " " + it.sourceTopics() + " " + it.stateChangelogTopics().keySet());
                }
            }
        }
    }

    private static void createToken(int stage) throws Exception {
        try (Admin admin = Admin.create(settingsOf(stage))) {
            admin.createDelegationToken().delegationToken().get();
        }
    }

    private static void openTransactions(int stage) throws Exception {
        for (String end : List.of("committed", "aborted")) {
            if (!TRANSACTIONS.containsKey(end)) {
                TRANSACTIONS.put(end, new KafkaProducer<>(settings("transactional.id", end, "transaction.timeout.ms", "900000")));
                TRANSACTIONS.get(end).initTransactions();
            }
            TRANSACTIONS.get(end).beginTransaction();
            TRANSACTIONS.get(end).send(new ProducerRecord<>("transactions", 0, null, end + " before " + stage)).get();
        }
    }

    private static void endTransactions() throws Exception {
        for (var entry : TRANSACTIONS.entrySet()) {
            entry.getValue().send(new ProducerRecord<>("transactions", 0, null, entry.getKey() + " after")).get();
        }
        TRANSACTIONS.get("committed").commitTransaction();
        TRANSACTIONS.get("aborted").abortTransaction();
    }

    /** Everything that must survive a move, in any order. */
    private static void describe(Admin admin, int stage) throws Exception {
        answer("cluster " + admin.describeCluster().clusterId().get());
        var features = admin.describeFeatures().featureMetadata().get().finalizedFeatures();
        features.forEach((name, levels) -> answer("feature " + name + " " + levels.maxVersionLevel()));
        admin.describeAcls(AclBindingFilter.ANY).values().get().forEach(acl -> answer("acl " + acl));
        admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get()
            .forEach((entity, rates) -> answer("quota " + entity + " " + rates));
        admin.listConsumerGroupOffsets("resting").partitionsToOffsetAndMetadata().get()
            .forEach((partition, offset) -> answer("offset " + partition + " " + offset));

        Set<String> names = admin.listTopics().names().get();
        List<ConfigResource> resources = new ArrayList<>(List.of(new ConfigResource(ConfigResource.Type.BROKER, "")));
        List<TopicPartition> resting = new ArrayList<>();
        for (TopicDescription topic : admin.describeTopics(names).allTopicNames().get().values()) {
            resources.add(new ConfigResource(ConfigResource.Type.TOPIC, topic.name()));
            for (var partition : topic.partitions()) {
                var replicas = partition.replicas().stream().map(Node::id).toList();
                answer("topic " + topic.name() + "-" + partition.partition() + " " + topic.topicId() + " " + replicas);
                if (topic.name().matches("again|doomed.*|kept.*|transactions")) {
                    resting.add(new TopicPartition(topic.name(), partition.partition()));
                }
            }
        }
        admin.describeConfigs(resources).all().get().forEach((resource, config) -> config.entries().stream()
            .filter(entry -> resource.name().isEmpty() || entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG)
            .forEach(entry -> answer("config " + resource.name() + " " + entry.name() + "=" + entry.value())));
        describeRecords(resting, "read_uncommitted");
        describeRecords(resting.stream().filter(partition -> partition.topic().equals("transactions")).toList(), "read_committed");

        if (withScram.isEmpty()) {
            return;
        }
        admin.describeUserScramCredentials().all().get().values().forEach(user -> answer("user " + user));
        for (int earlier = 0; earlier <= stage; earlier++) {
            try (Admin own = Admin.create(settingsOf(earlier))) {
                answer("login " + user(earlier) + " " + new TreeSet<>(own.listTopics().names().get()));
                for (var token : own.describeDelegationToken().delegationTokens().get()) {
                    var info = token.tokenInfo();
                    answer("token " + info.owner() + " " + info.expiryTimestamp() + " " + token.hmacAsBase64String());
                }
            }
        }
    }

    private static void describeRecords(Collection<TopicPartition> partitions, String isolation) {
        try (var consumer = new KafkaConsumer<String, String>(settings("isolation.level", isolation))) {
            consumer.assign(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            ends.forEach((partition, end) -> answer("end " + isolation + " " + partition + " " + end));
            while (partitions.stream().anyMatch(partition -> consumer.position(partition) < ends.get(partition))) {
                for (var it : consumer.poll(Duration.ofMillis(100))) {
                    String place = it.topic() + "-" + it.partition() + " " + it.offset() + " " + it.leaderEpoch();
                    answer("record " + isolation + " " + place + " " + it.timestamp() + " " + it.key() + " " + it.value());
                }
            }
        }
    }

    private static void set(Admin admin, ConfigResource resource, String key, Object value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(key, String.valueOf(value)), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all().get();
    }

    private static AclBinding acl(String topic, PatternType type, int stage) {
        var entry = new AccessControlEntry("User:" + user(stage), "*", AclOperation.READ, AclPermissionType.ALLOW);
        return new AclBinding(new ResourcePattern(ResourceType.TOPIC, topic, type), entry);
    }

    /** ZooKeeper stores this name URL-encoded. */
    private static String user(int stage) {
        return "user@" + stage;
    }

    private static Map<String, Object> settingsOf(int stage) {
        String module = "org.apache.kafka.common.security.scram.ScramLoginModule";
        String login = module + " required username=\"" + user(stage) + "\" password=\"secret\";";
        return settings("bootstrap.servers", withScram, "security.protocol", "SASL_PLAINTEXT",
            "sasl.mechanism", "SCRAM-SHA-256", "sasl.jaas.config", login);
    }

    private static Map<String, Object> settings(String... more) {
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", brokers, "auto.offset.reset", "earliest"));
        settings.putAll(Map.of("max.block.ms", "240000", "default.api.timeout.ms", "240000"));
        settings.putAll(Map.of("fetch.max.wait.ms", "100", "enable.metrics.push", "false"));
        for (String of : List.of("key", "value")) {
            settings.put(of + ".serializer", "org.apache.kafka.common.serialization.StringSerializer");
            settings.put(of + ".deserializer", "org.apache.kafka.common.serialization.StringDeserializer");
        }
        for (int index = 0; index < more.length; index += 2) {
            settings.put(more[index], more[index + 1]);
        }
        return settings;
    }

    private static void answer(Object line) {
        System.out.println("=" + line);
    }

    private static void fail(Throwable e) {
        e.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
