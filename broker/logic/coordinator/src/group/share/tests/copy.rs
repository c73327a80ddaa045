use milena_protocol::TopicIdPartition;

use super::*;

fn copy(groups: &mut Groups, epoch: Option<i32>) -> Result<Vec<i64>, ResponseError> {
    let start_offsets = BTreeMap::from([(TopicIdPartition::new(topic_id("a"), 0), 7)]);
    let step = call(groups, ShareStateRequest::Copy { epoch, start_offsets })?;
    let ShareStateStep::Initialize(step) = step else { panic!("nothing to initialize") };
    groups.effects.push(step);
    Ok(initialize(groups))
}

#[test]
fn a_mirror_sets_start_offsets_only_if_no_member_has_come_since_it_looked() {
    let (mut groups, mut consumer) = (groups(&[("a", 1)]), Consumer::new("1", &["a"]));
    let epoch = |groups: &Groups| group(groups).map(|group| group.epoch.epoch);
    assert_eq!(copy(&mut groups, None), Ok(vec![7]));
    assert_eq!(copy(&mut groups, None), Err(ResponseError::FencedStateEpoch));

    let before = epoch(&groups);
    consumer.beat(&mut groups);
    let with_member = epoch(&groups);
    assert_eq!(copy(&mut groups, with_member), Err(ResponseError::NonEmptyGroup));

    consumer.leave(&mut groups);
    let after = epoch(&groups);
    assert_eq!(copy(&mut groups, before), Err(ResponseError::FencedStateEpoch));
    assert_eq!(copy(&mut groups, after), Ok(vec![7]));
}
