// Prints what stands in records.txt: name, key, value. With the jars of Apache Kafka 4.3.1:
// java -cp 'libs/*' RecordBytes.java
import java.util.*;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.MessageUtil;
import org.apache.kafka.coordinator.common.runtime.CoordinatorRecord;
import org.apache.kafka.coordinator.group.*;
import org.apache.kafka.coordinator.group.generated.*;
import org.apache.kafka.coordinator.group.modern.consumer.ConsumerGroupMember;
import org.apache.kafka.coordinator.share.generated.*;
import org.apache.kafka.coordinator.group.modern.share.*;
import org.apache.kafka.coordinator.group.streams.*;
import org.apache.kafka.coordinator.transaction.generated.*;
import org.apache.kafka.server.common.ApiMessageAndVersion;

public class RecordBytes {
  static void p(String name, CoordinatorRecord record) {
    var serde = new GroupCoordinatorRecordSerde();
    print(name, serde.serializeKey(record), serde.serializeValue(record));
  }
  static void p(String name, ApiMessage key, ApiMessage value, int version) {
    print(name, MessageUtil.toCoordinatorTypePrefixedBytes(key), value == null ? null : MessageUtil.toVersionPrefixedBytes((short) version, value));
  }
  static void print(String name, byte[] key, byte[] value) {
    System.out.println(name + " " + HexFormat.of().formatHex(key) + " " + (value == null ? "null" : HexFormat.of().formatHex(value)));
  }
  static OffsetCommitValue offset() {
    return new OffsetCommitValue().setOffset(55).setMetadata("m").setCommitTimestamp(1_700_000_000_000L);
  }
  static GroupMetadataValue group(boolean full) {
    var member = new GroupMetadataValue.MemberMetadata().setMemberId("m-1").setClientId("c").setClientHost("/127.0.0.1")
      .setSessionTimeout(45_000).setSubscription(new byte[] {1, 2}).setAssignment(new byte[] {3});
    var group = new GroupMetadataValue().setProtocolType("consumer").setGeneration(7).setProtocol("range").setLeader("m-1").setMembers(List.of(member));
    if (full) {
      group.setCurrentStateTimestamp(1_700_000_000_000L);
      member.setRebalanceTimeout(300_000).setGroupInstanceId("i-1");
    }
    return group;
  }

  public static void main(String[] arguments) {
    Uuid a = new Uuid(0x0102030405060708L, 0x090a0b0c0d0e0f10L), b = new Uuid(0x1112131415161718L, 0x191a1b1c1d1e1f20L);
    long time = 1_700_000_000_000L;

    var key = new OffsetCommitKey().setGroup("g").setTopic("t").setPartition(3);
    p("offset", GroupCoordinatorRecordHelpers.newOffsetCommitRecord("g", "t", 3, new OffsetAndMetadata(55, OptionalInt.of(4), "m", time, OptionalLong.empty(), a)));
    p("offset_without_id", GroupCoordinatorRecordHelpers.newOffsetCommitRecord("g", "t", 3, new OffsetAndMetadata(55, OptionalInt.empty(), "", time, OptionalLong.empty(), Uuid.ZERO_UUID)));
    p("offset_that_expires", GroupCoordinatorRecordHelpers.newOffsetCommitRecord("g", "t", 3, new OffsetAndMetadata(55, OptionalInt.empty(), "m", time, OptionalLong.of(time + 1), Uuid.ZERO_UUID)));
    p("offset_tombstone", GroupCoordinatorRecordHelpers.newOffsetCommitTombstoneRecord("g", "t", 3));
    p("offset_v0", key, offset(), 0);
    p("offset_v2", key, offset(), 2);
    p("offset_v3", key, offset().setLeaderEpoch(4), 3);
    p("offset_legacy", new LegacyOffsetCommitKey().setGroup("g").setTopic("t").setPartition(3), new LegacyOffsetCommitValue().setOffset(55).setMetadata("m").setCommitTimestamp(time), 0);

    var groupKey = new GroupMetadataKey().setGroup("g");
    p("group_v0", groupKey, group(false), 0);
    p("group_v1", groupKey, group(true), 1);
    p("group_v2", groupKey, group(true), 2);
    p("group_v3", groupKey, group(true), 3);
    p("group_v4", groupKey, group(true), 4);
    p("group_empty", groupKey, new GroupMetadataValue().setProtocol(null).setProtocolType("").setGeneration(0).setLeader(null).setCurrentStateTimestamp(time), 3);
    p("group_tombstone", GroupCoordinatorRecordHelpers.newGroupMetadataTombstoneRecord("g"));

    p("consumer_group", GroupCoordinatorRecordHelpers.newConsumerGroupEpochRecord("g", 5, 77));
    p("consumer_group_without_hash", GroupCoordinatorRecordHelpers.newConsumerGroupEpochRecord("g", 5, 0));
    p("consumer_group_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupEpochTombstoneRecord("g"));

    var partitions = new ConsumerGroupPartitionMetadataValue().setTopics(List.of(new ConsumerGroupPartitionMetadataValue.TopicMetadata().setTopicId(a).setTopicName("t").setNumPartitions(3)));
    p("partition_metadata", new ConsumerGroupPartitionMetadataKey().setGroupId("g"), partitions, 0);
    p("partition_metadata_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupSubscriptionMetadataTombstoneRecord("g"));

    var memberKey = new ConsumerGroupMemberMetadataKey().setGroupId("g").setMemberId("m");
    p("member", GroupCoordinatorRecordHelpers.newConsumerGroupMemberSubscriptionRecord("g", new ConsumerGroupMember.Builder("m").setClientId("c").setClientHost("/127.0.0.1")
      .setSubscribedTopicNames(List.of("t", "u")).setRebalanceTimeoutMs(300_000).build()));
    p("member_full", memberKey, new ConsumerGroupMemberMetadataValue().setInstanceId("i").setRackId("r").setClientId("c").setClientHost("/127.0.0.1").setSubscribedTopicNames(List.of())
      .setSubscribedTopicRegex("t.*").setRebalanceTimeoutMs(300_000).setServerAssignor("uniform")
      .setClassicMemberMetadata(new ConsumerGroupMemberMetadataValue.ClassicMemberMetadata().setSessionTimeoutMs(45_000)
        .setSupportedProtocols(List.of(new ConsumerGroupMemberMetadataValue.ClassicProtocol().setName("range").setMetadata(new byte[] {1, 2})))), 0);
    p("member_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupMemberSubscriptionTombstoneRecord("g", "m"));

    p("target", GroupCoordinatorRecordHelpers.newConsumerGroupTargetAssignmentMetadataRecord("g", 5, time));
    p("target_without_time", GroupCoordinatorRecordHelpers.newConsumerGroupTargetAssignmentMetadataRecord("g", 5, 0));
    p("target_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupTargetAssignmentMetadataTombstoneRecord("g"));
    p("target_of_member", GroupCoordinatorRecordHelpers.newConsumerGroupTargetAssignmentRecord("g", "m", new TreeMap<>(Map.of(a, new TreeSet<>(Set.of(0, 1)), b, new TreeSet<>(Set.of(2))))));
    p("target_of_member_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupTargetAssignmentTombstoneRecord("g", "m"));

    var currentKey = new ConsumerGroupCurrentMemberAssignmentKey().setGroupId("g").setMemberId("m");
    p("current", currentKey, new ConsumerGroupCurrentMemberAssignmentValue().setMemberEpoch(5).setPreviousMemberEpoch(4).setState((byte) 1)
      .setAssignedPartitions(List.of(new ConsumerGroupCurrentMemberAssignmentValue.TopicPartitions().setTopicId(a).setPartitions(List.of(0, 1)).setAssignmentEpochs(List.of(4, 5))))
      .setPartitionsPendingRevocation(List.of(new ConsumerGroupCurrentMemberAssignmentValue.TopicPartitions().setTopicId(b).setPartitions(List.of(2)))), 0);
    p("current_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupCurrentAssignmentTombstoneRecord("g", "m"));

    var regexKey = new ConsumerGroupRegularExpressionKey().setGroupId("g").setRegularExpression("t.*");
    p("regex", regexKey, new ConsumerGroupRegularExpressionValue().setTopics(List.of("t", "tt")).setVersion(9).setTimestamp(time), 0);
    p("regex_tombstone", GroupCoordinatorRecordHelpers.newConsumerGroupRegularExpressionTombstone("g", "t.*"));

    p("share_group", GroupCoordinatorRecordHelpers.newShareGroupEpochRecord("g", 5, 77));
    p("share_group_tombstone", GroupCoordinatorRecordHelpers.newShareGroupEpochTombstoneRecord("g"));
    var consumer = new ShareGroupMember.Builder("m").setRackId("r").setClientId("c").setClientHost("/127.0.0.1").setSubscribedTopicNames(List.of("t"))
      .setMemberEpoch(5).setPreviousMemberEpoch(4).setAssignedPartitions(Map.of(a, new TreeSet<>(Set.of(0, 1)))).build();
    p("share_member", GroupCoordinatorRecordHelpers.newShareGroupMemberSubscriptionRecord("g", consumer));
    p("share_current", GroupCoordinatorRecordHelpers.newShareGroupCurrentAssignmentRecord("g", consumer));
    p("share_target", GroupCoordinatorRecordHelpers.newShareGroupTargetAssignmentMetadataRecord("g", 5, time));
    p("share_target_of_member", GroupCoordinatorRecordHelpers.newShareGroupTargetAssignmentRecord("g", "m", consumer.assignedPartitions()));
    p("share_states", GroupCoordinatorRecordHelpers.newShareGroupStatePartitionMetadataRecord("g", Map.of(a, new ShareGroup.InitMapValue("t", Set.of(1), 0)),
      Map.of(a, new ShareGroup.InitMapValue("t", Set.of(0), 0)), Map.of(b, "u")));

    p("streams_group", StreamsCoordinatorRecordHelpers.newStreamsGroupMetadataRecord("g", 5, 77, 1, Map.of("k", "v")));
    var thread = StreamsGroupMember.Builder.withDefaults("m").setRackId("r").setClientId("c").setClientHost("/127.0.0.1").setRebalanceTimeoutMs(300_000).setTopologyEpoch(1)
      .setProcessId("p").setUserEndpoint(new StreamsGroupMemberMetadataValue.Endpoint().setHost("h").setPort(65_535)).setClientTags(Map.of("k", "v"))
      .setMemberEpoch(5).setPreviousMemberEpoch(4).setState(MemberState.UNREVOKED_TASKS)
      .setAssignedTasks(new TasksTupleWithEpochs(Map.of("0", Map.of(0, 4)), Map.of("0", Set.of(1)), Map.of()))
      .setTasksPendingRevocation(new TasksTupleWithEpochs(Map.of("0", Map.of(2, 3)), Map.of("0", Set.of(3)), Map.of())).build();
    p("streams_member", StreamsCoordinatorRecordHelpers.newStreamsGroupMemberRecord("g", thread));
    p("streams_member_tombstone", StreamsCoordinatorRecordHelpers.newStreamsGroupMemberTombstoneRecord("g", "m"));
    p("streams_current", StreamsCoordinatorRecordHelpers.newStreamsGroupCurrentAssignmentRecord("g", thread));
    p("streams_target", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentMetadataRecord("g", 5, time));
    p("streams_target_of_member", StreamsCoordinatorRecordHelpers.newStreamsGroupTargetAssignmentRecord("g", "m", new TasksTuple(Map.of("0", Set.of(0)), Map.of("0", Set.of(1)), Map.of())));
    var changelog = new StreamsGroupTopologyValue.TopicInfo().setName("c").setReplicationFactor((short) 3).setTopicConfigs(List.of(new StreamsGroupTopologyValue.TopicConfig().setKey("k").setValue("v")));
    p("streams_topology", StreamsCoordinatorRecordHelpers.newStreamsGroupTopologyRecord("g", new StreamsGroupTopologyValue().setEpoch(1).setSubtopologies(List.of(
      new StreamsGroupTopologyValue.Subtopology().setSubtopologyId("0").setSourceTopics(List.of("t")).setStateChangelogTopics(List.of(changelog)).setRepartitionSinkTopics(List.of("s"))
        .setRepartitionSourceTopics(List.of(new StreamsGroupTopologyValue.TopicInfo().setName("r").setPartitions(2)))
        .setCopartitionGroups(List.of(new StreamsGroupTopologyValue.CopartitionGroup().setSourceTopics(List.of((short) 0))))))));

    var transactionKey = new TransactionLogKey().setTransactionalId("tx");
    var ongoing = List.of(new TransactionLogValue.PartitionsSchema().setTopic("t").setPartitionIds(List.of(0, 2)), new TransactionLogValue.PartitionsSchema().setTopic("u").setPartitionIds(List.of(1)));
    p("transaction_v0", transactionKey, new TransactionLogValue().setProducerId(1000).setProducerEpoch((short) 3).setTransactionTimeoutMs(60_000).setTransactionStatus((byte) 1)
      .setTransactionPartitions(ongoing).setTransactionLastUpdateTimestampMs(time).setTransactionStartTimestampMs(time - 1), 0);
    p("transaction", transactionKey, new TransactionLogValue().setProducerId(1000).setPreviousProducerId(999).setNextProducerId(1001).setProducerEpoch((short) 3).setNextProducerEpoch((short) 4)
      .setTransactionTimeoutMs(60_000).setTransactionStatus((byte) 1).setTransactionPartitions(ongoing)
      .setTransactionLastUpdateTimestampMs(time).setTransactionStartTimestampMs(time - 1).setClientTransactionVersion((short) 2), 1);
    p("transaction_empty", transactionKey, new TransactionLogValue().setProducerId(1000).setProducerEpoch((short) 0).setTransactionTimeoutMs(60_000).setTransactionStatus((byte) 0)
      .setTransactionPartitions(null).setTransactionLastUpdateTimestampMs(time).setTransactionStartTimestampMs(-1), 1);
    p("transaction_tombstone", transactionKey, null, 0);

    var snapshotKey = new ShareSnapshotKey().setGroupId("g").setTopicId(a).setPartition(3);
    p("share_snapshot", snapshotKey, new ShareSnapshotValue().setSnapshotEpoch(1).setStateEpoch(2).setLeaderEpoch(4).setStartOffset(9).setDeliveryCompleteCount(10)
      .setCreateTimestamp(time).setWriteTimestamp(time + 1).setStateBatches(List.of(
        new ShareSnapshotValue.StateBatch().setFirstOffset(10).setLastOffset(19).setDeliveryState((byte) 2).setDeliveryCount((short) 1),
        new ShareSnapshotValue.StateBatch().setFirstOffset(25).setLastOffset(25).setDeliveryState((byte) 0).setDeliveryCount((short) 3))), 0);
    p("share_update", new ShareUpdateKey().setGroupId("g").setTopicId(a).setPartition(3),
      new ShareUpdateValue().setSnapshotEpoch(1).setLeaderEpoch(4).setStartOffset(-1).setStateBatches(List.of(
        new ShareUpdateValue.StateBatch().setFirstOffset(10).setLastOffset(19).setDeliveryState((byte) 2).setDeliveryCount((short) 1),
        new ShareUpdateValue.StateBatch().setFirstOffset(25).setLastOffset(25).setDeliveryState((byte) 0).setDeliveryCount((short) 3))), 0);
    p("share_state_tombstone", snapshotKey, null, 0);
  }
}
