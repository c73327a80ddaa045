//! DescribeLogDirs (key 35), versions 1 to 5. v5 says whether a directory is cordoned (KIP-1066). v0 is v1 on the wire.

use kafka_protocol::protocol::StrBytes;

use super::flexible::flexible_api;
use crate::flexible_structs;

flexible_api!(35, 1..=5, DescribeLogDirsRequest, DescribeLogDirsResponse);

flexible_structs! {
    pub struct DescribeLogDirsRequest {
        topics: Option<Vec<DescribableLogDirTopic>>,
    }

    pub struct DescribableLogDirTopic {
        topic: StrBytes,
        partitions: Vec<i32>,
    }

    pub struct DescribeLogDirsResponse {
        throttle_time_ms: i32,
        [since 3] error_code: i16,
        results: Vec<DescribeLogDirsResult>,
    }

    pub struct DescribeLogDirsResult {
        error_code: i16,
        log_dir: StrBytes,
        topics: Vec<DescribeLogDirsTopic>,
        [since 4] total_bytes: i64 = -1,
        [since 4] usable_bytes: i64 = -1,
        [since 5] is_cordoned: bool,
    }

    pub struct DescribeLogDirsTopic {
        name: StrBytes,
        partitions: Vec<DescribeLogDirsPartition>,
    }

    pub struct DescribeLogDirsPartition {
        partition_index: i32,
        partition_size: i64,
        offset_lag: i64,
        is_future_key: bool,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kafka_protocol::protocol::Decodable as _;

    use super::*;
    use crate::test_support::{check_both_ways, golden_message, old_golden};

    #[test]
    fn version_5_is_what_kafka_writes() {
        let partition =
            DescribeLogDirsPartition { partition_index: 3, partition_size: 77, offset_lag: 2, is_future_key: true };
        let data = DescribeLogDirsResult {
            error_code: 0,
            log_dir: "/data".into(),
            topics: vec![DescribeLogDirsTopic { name: "t".into(), partitions: vec![partition] }],
            total_bytes: 10,
            usable_bytes: 5,
            is_cordoned: true,
        };
        let lost = DescribeLogDirsResult { error_code: 56, log_dir: "/lost".into(), ..Default::default() };
        let response = DescribeLogDirsResponse { throttle_time_ms: 1, error_code: 31, results: vec![data, lost] };
        check_both_ways(&response, 5, golden_message("describe-log-dirs-5"));
    }

    #[test]
    fn version_0_is_what_kafka_wrote() {
        for name in ["DescribeLogDirsRequest", "DescribeLogDirsResponse"] {
            assert_eq!(old_golden(&format!("{name}-0")), old_golden(&format!("{name}-1")));
        }
        let mut body = Bytes::from(old_golden("DescribeLogDirsRequest-0"));
        let request = DescribeLogDirsRequest::decode(&mut body, 0).unwrap();
        assert_eq!(request.topics.unwrap()[0].partitions, [1, 2]);
    }
}
