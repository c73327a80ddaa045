//! A workaround for consumers based on librdkafka that send OffsetFetch while their coordinator is moving.
//!
//! After an assignment, librdkafka asks for the committed offsets. If the whole group is refused with NOT_COORDINATOR or
//! COORDINATOR_NOT_AVAILABLE, it reports one error and never asks again: the consumer keeps its partitions and reads
//! nothing, also with Kafka (librdkafka issue 5586). It does ask again if a partition has UNSTABLE_OFFSET_COMMIT. So the
//! group keeps its error, which makes librdkafka look for the coordinator, and every partition gets that code beside it.
//!
//! Needed by librdkafka 2.0.2 to 2.12.1, the oldest and newest releases that were tried. Other clients get
//! Kafka's response, without partitions.

use kafka_protocol::ResponseError::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator, UnstableOffsetCommit,
};

/// First version of OffsetFetch whose clients know UNSTABLE_OFFSET_COMMIT (KIP-447).
const UNSTABLE_OFFSETS: i16 = 7;

/// Returns the error to give every partition of an OffsetFetch whose group is refused with `group_error`.
///
/// `software` is the client's name and version (KIP-511).
pub(crate) fn offset_fetch_partition_error(
    software: [&str; 2],
    version: i16,
    group_error: i16,
) -> Option<ResponseError> {
    // librdkafka retries while the coordinator loads, unless the assignment has changed since the request.
    let is_moving = [NotCoordinator, CoordinatorNotAvailable, CoordinatorLoadInProgress].map(|error| error.code());
    (version >= UNSTABLE_OFFSETS && is_moving.contains(&group_error) && is_librdkafka(software))
        .then_some(UnstableOffsetCommit)
}

/// Bindings send their own name, and most of them name librdkafka in their version.
fn is_librdkafka([name, version]: [&str; 2]) -> bool {
    name.contains("rdkafka") || version.contains("rdkafka") || name.starts_with("confluent-kafka-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_librdkafka_is_told_to_retry_and_only_while_the_coordinator_moves() {
        let retries = |software, version, error: ResponseError| {
            offset_fetch_partition_error(software, version, error.code()) == Some(UnstableOffsetCommit)
        };
        let plain = ["librdkafka", "2.12.1"];
        for software in [plain, ["confluent-kafka-go", "2.3.0"], ["binding", "1.0-librdkafka-2.3.0"]] {
            assert!(retries(software, 9, NotCoordinator) && retries(software, 7, CoordinatorNotAvailable));
        }
        assert!(!retries(["apache-kafka-java", "4.3.1"], 9, NotCoordinator));
        assert!(!retries(["unknown"; 2], 9, NotCoordinator));
        assert!(!retries(plain, 6, NotCoordinator));
        assert!(!retries(plain, 9, ResponseError::GroupAuthorizationFailed));
    }
}
