use milena_metadata::deleted::{DeletedRecord, DeletedState, DeletedTopic, Source, Undelete};
use milena_metadata::image::METADATA_VERSION;
use milena_metadata::mirror::{MirrorState, MirroredPartition, MirroredTopic};
use milena_metadata::record::{FeatureLevelRecord, MirrorRecord, RemoveTopicRecord};

use super::*;
use crate::group::request::KeptGroups;
use crate::group::test_support::partition;
use crate::record::CoordinatorRecord as _;
use crate::record::golden::written;

const OLD: Uuid = Uuid::from_u128(11);
const NEWER: Uuid = Uuid::from_u128(12);
const UNDELETED: Uuid = Uuid::from_u128(13);

/// Changes the image without telling the shard.
fn change(groups: &mut Groups, records: &[Record]) -> MetadataDelta {
    let (image, delta) = groups.image.apply(records, groups.image.offset + 1, 0);
    groups.image = image;
    delta
}

fn publish(groups: &mut Groups, records: &[Record]) {
    let delta = change(groups, records);
    groups.publish(groups.image.clone(), &delta);
}

fn creation(topic_id: Uuid) -> [Record; 2] {
    [Record::Topic(TopicRecord { name: "t".into(), topic_id }), Record::Partition(partition(topic_id, 0, vec![1]))]
}

fn entry(id: Uuid, state: DeletedState, undelete: Option<Undelete>) -> Record {
    Record::Deleted(DeletedRecord::Set(Arc::new(DeletedTopic {
        id,
        name: "t".into(),
        deleted_ms: WALL_AT_ZERO,
        deleted_by: None,
        state,
        holders: [1].into(),
        configs: BTreeMap::new(),
        partitions: Vec::new(),
        undelete: undelete.map(Arc::new),
    })))
}

fn deletion(topic_id: Uuid) -> [Record; 2] {
    [Record::RemoveTopic(RemoveTopicRecord { topic_id }), entry(topic_id, DeletedState::Kept, None)]
}

/// Commits with the topic's id, as the handler does.
fn commit_to(groups: &mut Groups, topic_id: Uuid, offset: i64) {
    let mut request = commit_request("g", "t", 0, offset);
    request.topics[0].topic_id = topic_id;
    assert_eq!(groups.commit(9, request), 0);
}

/// The group `g` has the offset 5 in the topic `t`. The offset has this topic id.
fn committed(metadata_version: i16, topic_id: Uuid) -> Groups {
    let mut groups = groups();
    let level = FeatureLevelRecord { name: METADATA_VERSION.into(), feature_level: metadata_version };
    publish(&mut groups, &[Record::FeatureLevel(level)]);
    publish(&mut groups, &creation(OLD));
    commit_to(&mut groups, topic_id, 5);
    groups
}

fn ask(groups: &mut Groups, request: GroupRequest) -> KeptGroups {
    let GroupReply::Kept(reply) = groups.call(request) else { panic!("another reply") };
    assert_eq!(reply.error, None);
    reply
}

fn is_listed(groups: &mut Groups) -> bool {
    !ask(groups, GroupRequest::ListKept { topic_id: OLD, replaced: None }).groups.is_empty()
}

fn begin_undelete(groups: &mut Groups, log_end_offset: Offset) {
    let source = Source {
        broker_id: 1,
        log_start_offset: 0,
        log_end_offset,
        is_complete: true,
        last_epoch: 0,
        first_dirty_offset: None,
        commits: Vec::new(),
    };
    let (state, restore_id) = (MirrorState::Forced, Some(OLD));
    let topic = MirroredTopic { mirror: None, source_topic_id: Uuid::nil(), state, reason: None, restore_id };
    let closed = Record::Mirror(MirrorRecord::Topic { topic_id: UNDELETED, topic });
    let undelete = Undelete { topic_id: UNDELETED, sources: vec![Some(source)] };
    change(groups, &creation(UNDELETED));
    change(groups, &[closed, entry(OLD, DeletedState::Kept, Some(undelete))]);
}

/// Returns the offset that a consumer gets afterwards.
fn restore(groups: &mut Groups) -> i64 {
    ask(groups, GroupRequest::RestoreKept { new_topic_id: UNDELETED });
    groups.fetch(false, "g", "t", 0).0
}

#[test]
fn a_kept_offset_survives_a_recreation_a_compaction_and_a_load() {
    let mut groups = committed(33, OLD);
    publish(&mut groups, &deletion(OLD));
    assert_eq!(groups.fetch_all("g"), []);
    publish(&mut groups, &creation(NEWER));
    commit_to(&mut groups, NEWER, 1);
    publish(&mut groups, &deletion(NEWER));
    for record in groups.records() {
        let (key, value) = written(&record);
        assert_eq!(GroupRecord::read(&key, value.as_deref()).unwrap(), Some(record));
    }

    groups.compact();
    groups.reload();
    assert!(is_listed(&mut groups));
    begin_undelete(&mut groups, 9);
    assert_eq!(restore(&mut groups), 5);
}

#[test]
fn a_commit_that_overtakes_the_deletion_keeps_the_old_offset() {
    let mut groups = committed(33, OLD);
    change(&mut groups, &deletion(OLD));
    change(&mut groups, &creation(NEWER));
    commit_to(&mut groups, NEWER, 1);
    change(&mut groups, &deletion(NEWER));
    begin_undelete(&mut groups, 9);
    assert_eq!(restore(&mut groups), 5);
}

#[test]
fn a_load_keeps_the_offsets_of_a_deletion_that_it_has_missed() {
    for topic_id in [OLD, Uuid::nil()] {
        let mut groups = committed(33, topic_id);
        change(&mut groups, &deletion(OLD));
        change(&mut groups, &creation(NEWER));
        groups.reload();
        assert!(groups.shard.offsets.kept.recount() > 0);
        commit_to(&mut groups, NEWER, 1);
        assert!(is_listed(&mut groups));
    }
}

#[test]
fn an_offset_ends_with_the_log_and_an_open_partition_stays_as_it_is() {
    let mut groups = committed(33, OLD);
    publish(&mut groups, &deletion(OLD));
    begin_undelete(&mut groups, 3);
    assert_eq!(restore(&mut groups), 3);

    let partition = MirroredPartition { stop_offset: Some(3), ..MirroredPartition::default() };
    change(&mut groups, &[Record::Mirror(MirrorRecord::Partition { topic_id: UNDELETED, partition_id: 0, partition })]);
    commit_to(&mut groups, UNDELETED, 8);
    assert_eq!(restore(&mut groups), 8);
}

/// Without an offset, it would begin at `auto.offset.reset` when the topic opens.
#[test]
fn a_consumer_gets_its_offset_before_the_undelete_has_written_it() {
    let mut groups = committed(33, OLD);
    publish(&mut groups, &deletion(OLD));
    assert!(!ask(&mut groups, GroupRequest::ListKept { topic_id: OLD, replaced: None }).lacks_offsets);
    begin_undelete(&mut groups, 9);
    assert_eq!([groups.fetch(true, "g", "t", 0), groups.fetch(false, "g", "t", 0)], [(5, 0); 2]);
    assert_eq!(groups.fetch(true, "other", "t", 0), (-1, 0));
}

#[test]
fn a_purge_removes_the_kept_offsets() {
    let [mut running, mut absent] = [committed(33, OLD), committed(33, OLD)];
    let purge = [entry(OLD, DeletedState::Purged, None)];
    publish(&mut running, &deletion(OLD));
    publish(&mut running, &purge);

    publish(&mut absent, &deletion(OLD));
    change(&mut absent, &purge);
    absent.reload();
    absent.advance(DAY);
    assert!(!is_listed(&mut running) && !is_listed(&mut absent));
}

#[test]
fn a_deletion_keeps_nothing_without_memory_or_for_an_old_kafka() {
    let [old, mut full] = [committed(8, OLD), committed(33, OLD)];
    full.memory = 0;
    for mut groups in [old, full] {
        publish(&mut groups, &deletion(OLD));
        assert!(!is_listed(&mut groups) && groups.fetch_all("g").is_empty());
        groups.reload();
        assert!(ask(&mut groups, GroupRequest::ListKept { topic_id: OLD, replaced: None }).lacks_offsets);
    }
}

#[test]
fn the_list_names_the_running_readers_of_a_replaced_topic() {
    let mut groups = committed(33, OLD);
    groups.settle(&mut [Member::new("reader", &["t"])]);
    groups.settle(&mut [Member::new("other", &["u"])]);
    let reply = ask(&mut groups, GroupRequest::ListKept { topic_id: NEWER, replaced: Some(OLD) });
    assert_eq!(reply.running, [Arc::<str>::from("reader")]);
}
