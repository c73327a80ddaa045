import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.DescribeClusterOptions;
import org.apache.kafka.clients.admin.DescribeConfigsOptions;
import org.apache.kafka.clients.admin.ListTopicsOptions;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.common.Node;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.SecurityDisabledException;

/** The calls of kafka-ui in its order; it shows a cluster as offline if one fails. Prints a line for each address given. */
public class KafkaUi {
    public static void main(String[] addresses) throws Exception {
        for (String address : addresses) {
            try (Admin admin = Admin.create(Map.of("bootstrap.servers", address))) {
                connect(admin);
                System.out.println(dashboard(admin));
            }
        }
    }

    private static void connect(Admin admin) throws Exception {
        Node controller = admin.describeCluster().controller().get();
        admin.describeConfigs(List.of(new ConfigResource(ConfigResource.Type.BROKER, controller.idString()))).all().get();
        admin.describeFeatures().featureMetadata().get();
        try {
            admin.describeAcls(AclBindingFilter.ANY).values().get();
        } catch (ExecutionException e) {
            if (!(e.getCause() instanceof SecurityDisabledException)) {
                throw e;
            }
        }
    }

    private static String dashboard(Admin admin) throws Exception {
        var nodes = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true)).nodes().get();
        int brokers = admin.describeLogDirs(nodes.stream().map(Node::id).toList()).allDescriptions().get().size();
        var groups = admin.listConsumerGroups().all().get().stream().map(group -> group.groupId()).sorted().toList();
        var names = admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get();
        var topics = admin.describeTopics(names).allTopicNames().get().values();
        var resources = names.stream().map(name -> new ConfigResource(ConfigResource.Type.TOPIC, name)).toList();
        admin.describeConfigs(resources, new DescribeConfigsOptions().includeSynonyms(true).includeDocumentation(true)).all().get();
        Map<TopicPartition, OffsetSpec> partitions = new HashMap<>();
        for (var topic : topics) {
            topic.partitions().forEach(it -> partitions.put(new TopicPartition(topic.name(), it.partition()), OffsetSpec.earliest()));
        }
        admin.listOffsets(partitions).all().get();
        partitions.replaceAll((partition, earliest) -> OffsetSpec.latest());
        long records = admin.listOffsets(partitions).all().get().entrySet().stream()
            .filter(end -> !end.getKey().topic().startsWith("__")).mapToLong(end -> end.getValue().offset()).sum();
        admin.describeConsumerGroups(groups).all().get();
        for (String group : groups) {
            admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        }
        int voters = admin.describeMetadataQuorum().quorumInfo().get().voters().size();
        return "brokers=" + brokers + " voters=" + voters + " records=" + records + " groups=" + groups;
    }
}
