import java.util.HexFormat;
import java.util.List;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.protocol.*;

/** Prints messages.txt: `name hex` of message bodies as Apache Kafka's own classes write them. */
public class Messages {
    static void print(String name, Message message, int version) {
        ByteBufferAccessor body = MessageUtil.toByteBufferAccessor(message, (short) version);
        byte[] bytes = new byte[body.buffer().remaining()];
        body.buffer().get(bytes);
        System.out.println(name + " " + HexFormat.of().formatHex(bytes));
    }

    public static void main(String[] arguments) {
        DescribeLogDirsResponseData.DescribeLogDirsTopic topic = new DescribeLogDirsResponseData.DescribeLogDirsTopic()
            .setName("t").setPartitions(List.of(new DescribeLogDirsResponseData.DescribeLogDirsPartition()
                .setPartitionIndex(3).setPartitionSize(77).setOffsetLag(2).setIsFutureKey(true)));
        DescribeLogDirsResponseData dirs = new DescribeLogDirsResponseData().setThrottleTimeMs(1).setErrorCode((short) 31)
            .setResults(List.of(
                new DescribeLogDirsResponseData.DescribeLogDirsResult().setLogDir("/data").setTopics(List.of(topic))
                    .setTotalBytes(10).setUsableBytes(5).setIsCordoned(true),
                new DescribeLogDirsResponseData.DescribeLogDirsResult().setErrorCode((short) 56).setLogDir("/lost")));
        print("describe-log-dirs-5", dirs, 5);
        print("write-txn-markers-2", new WriteTxnMarkersRequestData().setMarkers(List.of(
            new WriteTxnMarkersRequestData.WritableTxnMarker().setProducerId(4711).setProducerEpoch((short) 3)
                .setTransactionResult(true).setCoordinatorEpoch(9).setTransactionVersion((byte) 2)
                .setTopics(List.of(new WriteTxnMarkersRequestData.WritableTxnMarkerTopic().setName("t")
                    .setPartitionIndexes(List.of(0, 5)))))), 2);
        print("list-offsets-11", new ListOffsetsRequestData().setReplicaId(-1).setIsolationLevel((byte) 1).setTimeoutMs(7)
            .setTopics(List.of(new ListOffsetsRequestData.ListOffsetsTopic().setName("t").setPartitions(List.of(
                new ListOffsetsRequestData.ListOffsetsPartition().setPartitionIndex(2).setTimestamp(-6))))), 11);
        print("offset-commit-10", new OffsetCommitRequestData().setGroupId("g").setGenerationIdOrMemberEpoch(7).setMemberId("m")
            .setGroupInstanceId("i").setTopics(List.of(new OffsetCommitRequestData.OffsetCommitRequestTopic()
                .setTopicId(new org.apache.kafka.common.Uuid(5, 6)).setPartitions(List.of(
                    new OffsetCommitRequestData.OffsetCommitRequestPartition().setPartitionIndex(3).setCommittedOffset(42)
                        .setCommittedLeaderEpoch(1).setCommittedMetadata("x"),
                    new OffsetCommitRequestData.OffsetCommitRequestPartition().setCommittedMetadata(null))))), 10);
        print("offset-fetch-10", new OffsetFetchRequestData().setRequireStable(true).setGroups(List.of(
            new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId("g").setMemberId("m").setMemberEpoch(4)
                .setTopics(List.of(new OffsetFetchRequestData.OffsetFetchRequestTopics()
                    .setTopicId(new org.apache.kafka.common.Uuid(5, 6)).setPartitionIndexes(List.of(0, 8)))),
            new OffsetFetchRequestData.OffsetFetchRequestGroup().setGroupId("all").setMemberId(null).setTopics(null))), 10);
        print("api-versions-5", new ApiVersionsRequestData().setClientSoftwareName("a").setClientSoftwareVersion("1")
            .setClusterId("c").setNodeId(7), 5);
        print("txn-offset-commit-6", new TxnOffsetCommitRequestData().setTransactionalId("t").setGroupId("g").setProducerId(4711)
            .setProducerEpoch((short) 2).setGenerationIdOrMemberEpoch(7).setMemberId("m").setGroupInstanceId("i")
            .setTopics(List.of(new TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic()
                .setTopicId(new org.apache.kafka.common.Uuid(5, 6)).setPartitions(List.of(
                    new TxnOffsetCommitRequestData.TxnOffsetCommitRequestPartition().setPartitionIndex(3).setCommittedOffset(42)
                        .setCommittedLeaderEpoch(1).setCommittedMetadata("x"))))), 6);
    }
}
