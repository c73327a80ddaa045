//! A release refuses the groups that Milena 0.8 could write and Kafka cannot load. Its advice leads to a log that Kafka loads.

use bytes::BytesMut;
use kafka_protocol::messages::ConsumerGroupHeartbeatRequest;
use milena_coordinator::{
    CoordinatorRecord as _, ValueVersions,
    group::record::{CurrentMemberAssignmentValue, GroupMetadataValue, GroupRecord, MemberMetadata, TopicPartitions},
};
use milena_protocol::{coordinator_key::partition_for, records::BatchBuilder};
use uuid::Uuid;

use super::{OFFSETS, begin, hand_to_kafka, offsets, set_compaction_lag, tool, until_loaded};
use crate::{
    Outcome,
    moving::site::{Side::Milena, Site},
    raw::{
        Connection,
        groups::{Identity, commit, committed, leave},
        requests::{Topic, produce},
        text,
    },
    zookeeper::setup::{require, until},
};

const TWO_OWNERS: &str = "two-owners";
const CUT_IDS: &str = "cut-ids";
const RESET: &str = "--reset-offsets --all-topics --to-current --execute";

pub(in crate::moving) fn follow_the_advice(site: &mut Site) -> Outcome {
    let (name, id) = begin(site)?[0];
    let groups = [TWO_OWNERS, CUT_IDS, "sound"].map(str::to_owned);
    let identity = |group: &str| Identity { group: group.to_owned(), generation: -1, ..Identity::default() };
    for group in &groups {
        let request = commit(8, &identity(group), Topic { name, id }, vec![committed(0, 0)]);
        Connection::open(&site.bootstrap())?.call(8, &request)?;
    }
    append(site, TWO_OWNERS, &[owner("m1", id), owner("m2", id)])?;
    append(site, CUT_IDS, &[members_with_one_id()])?;
    site.stop(&[1])?;

    site.without_change(&[1], |site| {
        let said = site.said_beside(1, "release", 1)?;
        let words = [r#": "cut-ids", "two-owners". "#, "max.compaction.lag.ms=", RESET];
        require(words.iter().all(|it| said.contains(it)), &format!("{words:?} in {said}"))
    })?;

    // The members stop. That alone does not remove their records.
    site.start(Milena, &[1])?;
    until_loaded(site)?;
    let mut connection = Connection::open(&site.bootstrap())?;
    connection.call(3, &leave(3, &[&identity(CUT_IDS).called("cut")]))?;
    for member in ["m1", "m2"] {
        let request = ConsumerGroupHeartbeatRequest::default().with_group_id(text(TWO_OWNERS).into());
        connection.call(1, &request.with_member_id(text(member)).with_member_epoch(-1))?;
    }
    site.beside(1, "release --dry-run", 1)?;

    // The manual sets this config to one minute. The test uses 1 ms, so that compaction starts at once.
    set_compaction_lag(site, OFFSETS.0, "--add-config max.compaction.lag.ms=1")?;
    for group in [TWO_OWNERS, CUT_IDS] {
        tool(site, &format!("consumer-groups --group {group} {RESET}"))?;
    }
    until(|| site.beside(1, "release --dry-run", 0))?;
    set_compaction_lag(site, OFFSETS.0, "--delete-config max.compaction.lag.ms")?;

    require(offsets(site, &groups)?.len() == groups.len(), "all groups have kept their offsets")?;
    hand_to_kafka(site, &groups)
}

fn owner(member: &str, topic_id: Uuid) -> GroupRecord {
    let assigned_partitions = vec![TopicPartitions { topic_id, partitions: vec![0], assignment_epochs: vec![1] }];
    let value = Some(CurrentMemberAssignmentValue { member_epoch: 1, assigned_partitions, ..Default::default() });
    GroupRecord::ConsumerGroupCurrentMemberAssignment { group: TWO_OWNERS.into(), member: member.into(), value }
}

fn members_with_one_id() -> GroupRecord {
    let member = MemberMetadata { member_id: "cut".into(), session_timeout_ms: 600_000, ..Default::default() };
    let value = GroupMetadataValue {
        protocol_type: "consumer".into(),
        protocol: Some("range".into()),
        current_state_timestamp: -1,
        members: vec![member; 3],
        ..Default::default()
    };
    GroupRecord::GroupMetadata { group: CUT_IDS.into(), value: Some(value) }
}

/// Writes records past the coordinator, which finds them at its next load. Only this client id may write to internal topics.
fn append(site: &Site, group: &str, records: &[GroupRecord]) -> Outcome {
    let now = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let mut batch = BatchBuilder::new();
    for record in records {
        let (mut key, mut value) = (BytesMut::new(), BytesMut::new());
        record.write_key(&mut key)?;
        record.write_value(ValueVersions::LATEST, &mut value)?;
        batch.append(now, Some(&key), Some(&value), []);
    }

    let topic = Topic { name: OFFSETS.0, id: Uuid::nil() };
    let request = produce(9, -1, topic, &[(partition_for(group, OFFSETS.1), batch.build()?.freeze())]);
    let response = Connection::open_as(&site.bootstrap(), "__admin_client")?.call(9, &request)?.response();
    require(
        response.is_some_and(|it| it.responses[0].partition_responses[0].error_code == 0),
        "the records are written",
    )
}
