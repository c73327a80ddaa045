//! What administrators do with groups of every kind.

use kafka_protocol::messages::describe_groups_response::DescribedGroup;

use super::request::{GroupReply, GroupRequest};
use super::settings::GroupSettings;
use super::test_support::{Groups, Member};
use crate::shard::Shard as _;
use crate::test_support::client;

const NON_EMPTY_GROUP: i16 = 68;
const GROUP_ID_NOT_FOUND: i16 = 69;

fn describe(groups: &mut Groups, version: i16, group: &str) -> DescribedGroup {
    match groups.call(GroupRequest::DescribeGroup { client: client("admin", version), group: group.into() }) {
        GroupReply::DescribeGroup(described) => described,
        other => panic!("{other:?}"),
    }
}

fn delete(groups: &mut Groups, group: &str) -> i16 {
    match groups.call(GroupRequest::DeleteGroup { group: group.into() }) {
        GroupReply::DeleteGroup(deleted) => deleted.map_or_else(|error| error.code(), |()| 0),
        other => panic!("{other:?}"),
    }
}

/// Names, protocol types and states of what is listed.
fn list(groups: &mut Groups, states: &[&str], types: &[&str]) -> Vec<String> {
    let owned = |filter: &[&str]| filter.iter().map(|&wanted| wanted.to_owned()).collect();
    let request = GroupRequest::ListGroups { client: client("admin", 5), states: owned(states), types: owned(types) };
    let GroupReply::ListGroups(listed) = groups.call(request) else { panic!() };
    let entry = |group: &kafka_protocol::messages::list_groups_response::ListedGroup| {
        format!("{}/{}/{}/{}", &*group.group_id, group.group_type, group.protocol_type, group.group_state)
    };
    listed.iter().map(entry).collect()
}

/// `stable` has two members, `left` had one, `simple` has an offset and nothing else.
fn groups() -> Groups {
    let mut groups = Groups::new(GroupSettings::default());
    groups.commit_simply("simple", "topic", 0, 5);
    let mut left = vec![Member::new("left", &["topic"])];
    groups.settle(&mut left);
    groups.leave(&left[0]);
    groups.settle(&mut [Member::new("stable", &["topic"]), Member::new("stable", &["topic"])]);
    groups
}

#[test]
fn lists_groups_by_state_and_type() {
    let mut groups = groups();
    let (left, simple) = ("left/classic/consumer/Empty", "simple/classic//Empty");
    let stable = "stable/classic/consumer/Stable";
    assert_eq!(list(&mut groups, &[], &[]), [left, stable, simple]);
    assert_eq!(list(&mut groups, &["empty"], &[]), [left, simple]);
    assert_eq!(list(&mut groups, &["Stable", "dead"], &["classic"]), [stable]);
    assert!(list(&mut groups, &[], &["consumer"]).is_empty());
    assert!(list(&mut groups, &["unheard-of"], &[]).is_empty());
    groups.reload();
    assert_eq!(list(&mut groups, &[], &[]), [left, stable, simple]);
}

#[test]
fn describes_members_with_what_they_read_and_were_given() {
    let mut groups = groups();
    let described = describe(&mut groups, 6, "stable");
    assert_eq!((described.group_state.as_str(), described.protocol_data.as_str()), ("Stable", "range"));
    assert_eq!(described.members.len(), 2);
    for member in described.members {
        assert_eq!(member.member_assignment, member.member_id.as_str());
        assert_eq!((member.client_id.as_str(), member.client_host.as_str()), ("client", "/127.0.0.1"));
        assert!(!member.member_metadata.is_empty());
    }
    let described = describe(&mut groups, 6, "simple");
    assert_eq!((described.error_code, described.group_state.as_str()), (0, "Empty"));
}

#[test]
fn a_missing_group_is_dead_for_old_clients_and_an_error_for_new_ones() {
    let mut groups = groups();
    let described = describe(&mut groups, 5, "nowhere");
    assert_eq!((described.error_code, described.group_state.as_str()), (0, "Dead"));
    let described = describe(&mut groups, 6, "nowhere");
    assert_eq!((described.error_code, described.group_state.as_str()), (GROUP_ID_NOT_FOUND, "Dead"));
    assert_eq!(described.error_message.as_deref(), Some("Group nowhere not found."));
}

#[test]
fn deletes_groups_without_members_and_their_offsets_for_good() {
    let mut groups = groups();
    assert_eq!(delete(&mut groups, "stable"), NON_EMPTY_GROUP);
    assert_eq!(delete(&mut groups, "left"), 0);
    assert_eq!(delete(&mut groups, "left"), GROUP_ID_NOT_FOUND);
    assert_eq!(delete(&mut groups, "simple"), 0);
    assert_eq!(list(&mut groups, &[], &[]).len(), 1);
    groups.reload();
    assert_eq!(list(&mut groups, &[], &[]).len(), 1);
}

/// A JoinGroup with so much metadata, as an old client sends it: without asking for an id first.
fn giant(group: &str, metadata_bytes: usize) -> Member {
    let mut member = Member::new(group, &[]).with_version(3);
    member.protocols = vec![("range".into(), vec![7; metadata_bytes].into())];
    member.session_timeout_ms = 1_800_000;
    member
}

#[test]
fn members_with_giant_metadata_leave_memory_to_others_and_give_it_back() {
    const MEMORY: usize = 64 << 20;
    let mut groups = Groups::new(GroupSettings::default());
    groups.memory = MEMORY;
    let mut usual = [Member::new("usual", &["orders"]), Member::new("usual", &["orders"])];
    groups.settle(&mut usual);

    let mut refused = 0;
    for metadata_bytes in [3 << 20, 1 << 20, 100 << 10] {
        for index in 0..200 {
            let ticket = groups.submit(giant(&format!("giant-{metadata_bytes}-{index}"), metadata_bytes).join());
            if let Some(response) = groups.take_join(ticket) {
                assert_eq!(response.error_code, 15, "clients find the coordinator again, and ask again");
                refused += 1;
            }
        }
    }
    assert!(refused > 400, "{refused}");
    assert!((MEMORY / 2..MEMORY).contains(&groups.shard.weight()), "{}", groups.shard.weight());

    // Who was there goes on, and a usual member finds room.
    let mut newcomer = Member::new("usual", &["orders"]);
    let joins = groups.begin_join(&mut newcomer);
    assert_eq!(groups.heartbeat(&usual[0]).error_code, 27);
    let again = usual.each_ref().map(|member| groups.submit(member.join()));
    for ticket in again.into_iter().chain([joins]) {
        assert_eq!(groups.take_join(ticket).map(|response| response.error_code), Some(0));
    }

    // Nobody has heard of the giants again.
    groups.advance(2 * 1_800_000);
    assert!(groups.shard.weight() < MEMORY / 20, "{}", groups.shard.weight());
    let ticket = groups.submit(giant("giant", 1 << 20).join());
    assert_eq!(groups.take_join(ticket), None, "it waits for others, as it should");
}

/// Its leader is told of all members at once: a broker ran out of memory by that answer.
#[test]
fn one_group_takes_only_a_part_of_the_memory_however_many_are_in_it() {
    const MEMORY: usize = 64 << 20;
    let mut groups = Groups::new(GroupSettings::default());
    groups.memory = MEMORY;
    for _ in 0..100 {
        groups.submit(giant("group", 1 << 20).join());
    }
    assert!((MEMORY / 32..=MEMORY / 16).contains(&groups.shard.weight()), "{}", groups.shard.weight());
}

#[test]
fn ids_that_are_only_asked_for_take_memory_too() {
    let mut groups = Groups::new(GroupSettings::default());
    groups.memory = 1 << 20;
    let mut member = Member::new("group", &["orders"]);
    member.session_timeout_ms = 1_800_000;
    let client = client(&"x".repeat(30_000), 9);
    let codes = (0..100).map(|_| {
        let GroupRequest::JoinGroup { request, .. } = member.join() else { unreachable!("a member joins") };
        let GroupReply::JoinGroup(response) = groups.call(GroupRequest::JoinGroup { client: client.clone(), request })
        else {
            panic!("another answer")
        };
        response.error_code
    });
    let codes: Vec<_> = codes.collect();
    assert_eq!((codes[0], codes[99]), (79, 15));
}

#[test]
fn an_earlier_generation_breaks_an_invariant() {
    milena_protocol::invariant::return_errors_on_this_thread();
    let mut groups = Groups::new(GroupSettings::default());
    let mut members = vec![Member::new("group", &["topic"])];
    groups.settle(&mut members);
    let earlier = groups.shard.groups["group"].clone();
    groups.leave(&members[0]);

    let outcome = crate::Outcome { soft: vec![super::GroupSoft::Put("group".into(), earlier)], ..Default::default() };
    assert!(groups.shard.check(&outcome).unwrap_err().to_string().ends_with("falls from 2 to 1"));
}
