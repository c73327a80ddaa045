//! The rules of the classic protocol, as a client meets them.

use bytes::BytesMut;
use kafka_protocol::ResponseError;
use kafka_protocol::error::ParseResponseErrorCode as _;
use kafka_protocol::messages::{GroupId, JoinGroupResponse, LeaveGroupRequest};
use kafka_protocol::protocol::Encodable;

use super::super::request::{GroupReply, GroupRequest};
use super::super::settings::GroupSettings;
use super::super::test_support::{Groups, Member};
use super::super::text::to_str_bytes;
use crate::shard::Shard;
use crate::test_support::client;

const UNKNOWN_SERVER_ERROR: i16 = -1;
const REBALANCE_IN_PROGRESS: i16 = 27;
const UNKNOWN_MEMBER_ID: i16 = 25;
const ILLEGAL_GENERATION: i16 = 22;
const INCONSISTENT_GROUP_PROTOCOL: i16 = 23;
const INVALID_GROUP_ID: i16 = 24;
const INVALID_SESSION_TIMEOUT: i16 = 26;
const MEMBER_ID_REQUIRED: i16 = 79;
const GROUP_MAX_SIZE_REACHED: i16 = 81;
const FENCED_INSTANCE_ID: i16 = 82;

fn groups() -> Groups {
    Groups::new(GroupSettings::default())
}

fn state(groups: &mut Groups, group: &str) -> String {
    let request = GroupRequest::DescribeGroup { client: client("admin", 6), group: group.into() };
    let GroupReply::DescribeGroup(described) = groups.call(request) else { panic!() };
    described.group_state.to_string()
}

/// A group with `count` members that is stable.
fn stable(groups: &mut Groups, count: usize) -> Vec<Member> {
    let mut members = vec![Member::new("group", &["topic"]); count];
    groups.settle(&mut members);
    assert_eq!(state(groups, "group"), "Stable");
    members
}

#[test]
fn a_new_member_is_told_its_id_first_and_joins_with_it() {
    let mut groups = groups();
    let mut member = Member::new("group", &["topic"]);
    let ticket = groups.submit(member.join());
    let response = groups.take_join(ticket).unwrap();
    assert_eq!(response.error_code, MEMBER_ID_REQUIRED);
    assert!(response.member_id.starts_with("client-"), "{}", response.member_id.as_str());
    member.id = response.member_id.to_string();
    let ticket = groups.submit(member.join());
    assert!(groups.take_join(ticket).is_none(), "the first rebalance waits for others");
    groups.advance(3_000);
    let response = groups.take_join(ticket).unwrap();
    assert_eq!((response.error_code, response.generation_id), (0, 1));
    assert_eq!(response.leader, response.member_id);
    assert_eq!(response.members.len(), 1);
}

#[test]
fn clients_before_version_4_join_without_the_detour() {
    let mut groups = groups();
    let ticket = groups.submit(Member::new("group", &["topic"]).with_version(3).join());
    groups.advance(3_000);
    assert_eq!(groups.take_join(ticket).unwrap().error_code, 0);
}

#[test]
fn an_id_that_is_not_used_in_time_is_worthless() {
    let mut groups = groups();
    let mut member = Member::new("group", &["topic"]);
    let ticket = groups.submit(member.join());
    member.id = groups.take_join(ticket).unwrap().member_id.to_string();
    groups.advance(10_000);
    let ticket = groups.submit(member.join());
    assert_eq!(groups.take_join(ticket).unwrap().error_code, UNKNOWN_MEMBER_ID);
}

#[test]
fn ids_that_nobody_uses_end_together() {
    let mut groups = groups();
    for _ in 0..10 {
        groups.advance(100);
        groups.submit(Member::new("group", &["topic"]).join());
    }
    assert_eq!(groups.shard.deadline(), Some(11_000));
    groups.advance(10_000);
    assert!(groups.shard.deadline() > Some(60_000), "nothing of the group is left to end");
}

#[test]
fn the_first_rebalance_waits_on_while_members_arrive() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]); 3];
    let first = groups.begin_join(&mut members[0]);
    groups.advance(2_000);
    let second = groups.begin_join(&mut members[1]);
    groups.advance(2_000);
    let third = groups.begin_join(&mut members[2]);
    groups.advance(1_999);
    assert!(groups.take_join(first).is_none());
    groups.advance(3_001);
    for ticket in [first, second, third] {
        assert_eq!(groups.take_join(ticket).unwrap().generation_id, 1);
    }
}

#[test]
fn only_the_leader_learns_who_the_members_are() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]); 2];
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.begin_join(member)).collect();
    groups.advance(6_000);
    for ticket in tickets {
        let response = groups.take_join(ticket).unwrap();
        let expected = if response.leader == response.member_id { 2 } else { 0 };
        assert_eq!(response.members.len(), expected);
        assert_eq!(response.protocol_name.as_deref(), Some("range"));
    }
}

#[test]
fn a_follower_waits_for_the_leaders_assignment() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]); 2];
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.begin_join(member)).collect();
    groups.advance(6_000);
    for (member, ticket) in members.iter_mut().zip(tickets) {
        member.joined(&groups.take_join(ticket).unwrap());
    }
    members.sort_by_key(|member| !member.leads);
    let follower = groups.submit(members[1].sync(&[]));
    assert!(groups.take_sync(follower).is_none());
    assert_eq!(groups.heartbeat(&members[1]).error_code, 0, "waiting is no rebalance");
    let leader = groups.submit(members[0].sync(&[(&members[1].id, b"work")]));
    assert_eq!(groups.take_sync(leader).unwrap().assignment, "", "the leader forgot itself");
    let response = groups.take_sync(follower).unwrap();
    assert_eq!((response.assignment, response.protocol_type.as_deref()), ("work".into(), Some("consumer")));
    let again = groups.submit(members[1].sync(&[]));
    assert_eq!(groups.take_sync(again).unwrap().assignment, "work");
}

#[test]
fn a_newcomer_makes_all_join_again() {
    let mut groups = groups();
    let mut members = stable(&mut groups, 2);
    let mut newcomer = Member::new("group", &["topic"]);
    let newcomer_joins = groups.begin_join(&mut newcomer);
    for member in &members {
        assert_eq!(groups.heartbeat(member).error_code, REBALANCE_IN_PROGRESS);
        let sync = groups.submit(member.sync(&[]));
        assert_eq!(groups.take_sync(sync).unwrap().error_code, REBALANCE_IN_PROGRESS);
    }
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.submit(member.join())).collect();
    for ticket in tickets.into_iter().chain([newcomer_joins]) {
        assert_eq!(groups.take_join(ticket).unwrap().generation_id, 2, "no delay: all have joined");
    }
}

#[test]
fn who_does_not_join_again_in_time_is_dropped() {
    let mut groups = groups();
    let members = stable(&mut groups, 2);
    let mut newcomer = Member::new("group", &["topic"]);
    let newcomer_joins = groups.begin_join(&mut newcomer);
    let rejoins = groups.submit(members[0].join());
    for _ in 0..59 {
        groups.advance(1_000);
        assert_eq!(groups.heartbeat(&members[1]).error_code, REBALANCE_IN_PROGRESS);
    }
    assert!(groups.take_join(rejoins).is_none());
    groups.advance(1_000);
    assert_eq!(groups.take_join(rejoins).unwrap().generation_id, 2);
    assert_eq!(groups.take_join(newcomer_joins).unwrap().generation_id, 2);
    assert_eq!(groups.heartbeat(&members[1]).error_code, UNKNOWN_MEMBER_ID);
}

/// Followers waited for the leader until the rebalance timeout, while the leader had long been refused.
#[test]
fn everybody_hears_that_an_assignment_is_too_large_and_the_group_begins_anew() {
    let mut groups = groups();
    let mut members = stable(&mut groups, 2);
    if members[1].leads {
        members.swap(0, 1);
    }
    let tickets = [0, 1].map(|index: usize| groups.submit(members[index].join()));
    for (member, ticket) in members.iter_mut().zip(tickets) {
        member.joined(&groups.take_join(ticket).unwrap());
    }
    let follower = groups.submit(members[1].sync(&[]));
    groups.batch_bytes_max = 10_000;
    let leader = groups.submit(members[0].sync(&[(&members[0].id, &[7; 10_000])]));
    for ticket in [leader, follower] {
        assert_eq!(groups.take_sync(ticket).map(|response| response.error_code), Some(UNKNOWN_SERVER_ERROR));
    }
    assert_eq!(state(&mut groups, "group"), "PreparingRebalance");
    assert_eq!(groups.heartbeat(&members[1]).error_code, REBALANCE_IN_PROGRESS);
}

#[test]
fn a_silent_member_is_dropped_when_its_session_ends() {
    let mut groups = groups();
    let members = stable(&mut groups, 2);
    groups.advance(9_999);
    assert_eq!(groups.heartbeat(&members[0]).error_code, 0);
    groups.advance(1);
    assert_eq!(groups.heartbeat(&members[0]).error_code, REBALANCE_IN_PROGRESS);
    assert_eq!(groups.heartbeat(&members[1]).error_code, UNKNOWN_MEMBER_ID);
    groups.advance(10_000);
    assert_eq!(state(&mut groups, "group"), "Empty");
}

#[test]
fn who_joins_but_never_syncs_is_dropped_after_the_rebalance_timeout() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]); 2];
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.begin_join(member)).collect();
    groups.advance(6_000);
    for (member, ticket) in members.iter_mut().zip(tickets) {
        member.joined(&groups.take_join(ticket).unwrap());
    }
    let waits = groups.submit(members[1].sync(&[]));
    for _ in 0..60 {
        assert_eq!(groups.heartbeat(&members[0]).error_code, 0);
        groups.advance(1_000);
    }
    assert_eq!(groups.heartbeat(&members[0]).error_code, UNKNOWN_MEMBER_ID);
    let error_code = groups.take_sync(waits).map(|response| response.error_code);
    assert!(matches!(error_code, Some(0 | REBALANCE_IN_PROGRESS)), "{error_code:?}");
}

#[test]
fn a_follower_that_joins_again_unchanged_disturbs_nobody_but_a_leader_does() {
    let mut groups = groups();
    let mut members = stable(&mut groups, 2);
    members.sort_by_key(|member| member.leads);
    let ticket = groups.submit(members[0].join());
    let response = groups.take_join(ticket).unwrap();
    assert_eq!((response.error_code, response.generation_id, response.members.len()), (0, 1, 0));
    assert_eq!(state(&mut groups, "group"), "Stable");
    let ticket = groups.submit(members[1].join());
    assert!(groups.take_join(ticket).is_none());
    assert_eq!(state(&mut groups, "group"), "PreparingRebalance");
}

#[test]
fn members_that_leave_make_the_others_share_their_work() {
    let mut groups = groups();
    let members = stable(&mut groups, 2);
    let response = groups.leave(&members[0]);
    assert_eq!((response.error_code, response.members[0].error_code), (0, 0));
    assert_eq!(groups.leave(&members[0]).members[0].error_code, UNKNOWN_MEMBER_ID);
    assert_eq!(groups.heartbeat(&members[1]).error_code, REBALANCE_IN_PROGRESS);
    groups.leave(&members[1]);
    assert_eq!(state(&mut groups, "group"), "Empty");
}

#[test]
fn requests_of_another_generation_are_refused() {
    let mut groups = groups();
    let mut member = stable(&mut groups, 1).remove(0);
    member.generation = 7;
    assert_eq!(groups.heartbeat(&member).error_code, ILLEGAL_GENERATION);
    let ticket = groups.submit(member.sync(&[]));
    assert_eq!(groups.take_sync(ticket).unwrap().error_code, ILLEGAL_GENERATION);
}

#[test]
fn joins_that_cannot_be_are_refused_with_kafkas_codes() {
    let mut groups = groups();
    stable(&mut groups, 1);
    let mut check = |change: fn(&mut Member), expected: i16| {
        let mut member = Member::new("group", &["topic"]);
        change(&mut member);
        let ticket = groups.submit(member.join());
        let response = groups.take_join(ticket).unwrap();
        assert_eq!(response.error_code, expected, "{member:?}");
        assert_eq!(response.generation_id, -1);
    };
    check(|member| member.group.clear(), INVALID_GROUP_ID);
    check(|member| member.session_timeout_ms = 5_999, INVALID_SESSION_TIMEOUT);
    check(|member| member.session_timeout_ms = 1_800_001, INVALID_SESSION_TIMEOUT);
    check(|member| member.protocols.clear(), INCONSISTENT_GROUP_PROTOCOL);
    check(|member| member.protocol_type = "connect".into(), INCONSISTENT_GROUP_PROTOCOL);
    check(|member| member.protocols[0].0 = "sticky".into(), INCONSISTENT_GROUP_PROTOCOL);
    check(|member| member.id = "stranger".into(), UNKNOWN_MEMBER_ID);
    check(|member| (member.id, member.group) = ("stranger".into(), "nowhere".into()), UNKNOWN_MEMBER_ID);
    check(|member| (member.group, member.protocol_type) = ("new".into(), String::new()), INCONSISTENT_GROUP_PROTOCOL);
}

#[test]
fn the_protocol_that_most_members_prefer_is_chosen_among_those_that_all_support() {
    let mut groups = groups();
    let member = Member::new("group", &["topic"]);
    let mut members = [
        member.clone().with_protocols(&["sticky", "range", "roundrobin"]),
        member.clone().with_protocols(&["roundrobin", "range"]),
        member.with_protocols(&["range", "roundrobin", "own"]),
    ];
    let tickets: Vec<_> = members.iter_mut().map(|member| groups.begin_join(member)).collect();
    groups.advance(9_000);
    for ticket in tickets {
        assert_eq!(groups.take_join(ticket).unwrap().protocol_name.as_deref(), Some("range"));
    }
}

#[test]
fn a_full_group_turns_newcomers_away() {
    let mut groups = Groups::new(GroupSettings { group_max_size: 2, ..GroupSettings::default() });
    stable(&mut groups, 2);
    let ticket = groups.submit(Member::new("group", &["topic"]).join());
    assert_eq!(groups.take_join(ticket).unwrap().error_code, GROUP_MAX_SIZE_REACHED);
    assert_eq!(state(&mut groups, "group"), "Stable");
}

#[test]
fn a_static_member_that_restarts_goes_on_where_it_was() {
    let mut groups = groups();
    let mut members = vec![
        Member::new("group", &["topic"]).with_instance_id("one"),
        Member::new("group", &["topic"]).with_instance_id("two"),
    ];
    groups.settle(&mut members);
    for (index, member) in members.clone().iter().enumerate() {
        let mut restarted = member.clone();
        restarted.id = String::new();
        let ticket = groups.submit(restarted.join());
        let response = groups.take_join(ticket).unwrap();
        let is_leader = response.leader == response.member_id;
        assert_eq!(response.skip_assignment, is_leader);
        assert_eq!(response.members.len(), if is_leader { 2 } else { 0 });
        restarted.joined(&response);
        assert_eq!(restarted.generation, member.generation);
        assert!(restarted.id.starts_with(["one-", "two-"][index]) && restarted.id != member.id);
        let ticket = groups.submit(restarted.sync(&[]));
        assert_eq!(groups.take_sync(ticket).unwrap().assignment, member.id, "the assignment stays");

        assert_eq!(groups.heartbeat(member).error_code, FENCED_INSTANCE_ID);
        assert_eq!(groups.leave(member).members[0].error_code, FENCED_INSTANCE_ID);
        let ticket = groups.submit(member.join());
        assert_eq!(groups.take_join(ticket).unwrap().error_code, FENCED_INSTANCE_ID);
        let nameless = Member { instance_id: None, ..member.clone() };
        assert_eq!(groups.heartbeat(&nameless).error_code, UNKNOWN_MEMBER_ID);
        let stranger = member.clone().with_instance_id("three");
        assert_eq!(groups.heartbeat(&stranger).error_code, UNKNOWN_MEMBER_ID);
    }
}

#[test]
fn a_static_leader_of_an_old_client_does_not_believe_that_it_leads() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]).with_instance_id("one").with_version(8)];
    groups.settle(&mut members);
    let restarted = Member { id: String::new(), ..members[0].clone() };
    let ticket = groups.submit(restarted.join());
    let response = groups.take_join(ticket).unwrap();
    assert_eq!((response.leader.as_str(), response.members.len()), (members[0].id.as_str(), 0));
    assert!(!response.skip_assignment);
}

#[test]
fn an_administrator_removes_static_members_by_their_instance_ids() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]).with_instance_id("one")];
    groups.settle(&mut members);
    let by_name = Member { id: String::new(), ..members[0].clone() };
    assert_eq!(groups.leave(&by_name).members[0].error_code, 0);
    assert_eq!(groups.leave(&by_name).members[0].error_code, UNKNOWN_MEMBER_ID);
    assert_eq!(state(&mut groups, "group"), "Empty");
}

#[test]
fn a_coordinator_that_moves_keeps_stable_groups() {
    let mut groups = groups();
    let members = stable(&mut groups, 3);
    groups.advance(5_000);
    groups.reload();
    assert_eq!(state(&mut groups, "group"), "Stable");
    groups.advance(9_999);
    for member in &members {
        assert_eq!(groups.heartbeat(member).error_code, 0, "sessions begin anew");
        let ticket = groups.submit(member.sync(&[]));
        assert_eq!(groups.take_sync(ticket).unwrap().assignment, member.id);
    }
}

#[test]
fn a_join_that_is_repeated_answers_both_requests() {
    let mut groups = groups();
    let mut member = Member::new("group", &["topic"]);
    let first = groups.begin_join(&mut member);
    let second = groups.submit(member.join());
    assert_eq!(groups.take_join(first).unwrap().error_code, REBALANCE_IN_PROGRESS);
    groups.advance(3_000);
    assert_eq!(groups.take_join(second).unwrap().error_code, 0);
}

/// Replies to parked requests are made long after their versions were read.
#[test]
fn every_answer_can_be_written_in_the_version_that_asked() {
    for version in 0..=9 {
        let mut groups = groups();
        let mut member = Member::new("group", &["topic"]).with_version(version);
        let check = |reply: Option<JoinGroupResponse>| {
            if let Some(response) = reply {
                response.encode(&mut BytesMut::new(), version).unwrap();
                assert_eq!(response.protocol_name.is_none(), version >= 7 && response.error_code != 0);
            }
        };
        let first = groups.submit(member.join());
        let response = groups.take_join(first);
        member.id = response.as_ref().map(|response| response.member_id.to_string()).unwrap_or_default();
        check(response);
        let joins = groups.submit(member.join());
        groups.advance(6_000);
        check(groups.take_join(first));
        check(groups.take_join(joins));
        let refused = groups.submit(Member { group: String::new(), ..member.clone() }.join());
        check(groups.take_join(refused));

        let leaves = |version| {
            let request = LeaveGroupRequest::default()
                .with_group_id(GroupId(to_str_bytes("group")))
                .with_member_id(to_str_bytes("x"));
            GroupRequest::LeaveGroup { client: client("client", version), request }
        };
        if version < 3 {
            let GroupReply::LeaveGroup(response) = groups.call(leaves(version)) else { panic!() };
            assert_eq!(response.error_code, UNKNOWN_MEMBER_ID);
            response.encode(&mut BytesMut::new(), version).unwrap();
        }
    }
}

#[test]
fn a_sync_that_names_no_protocol_or_another_one_is_refused() {
    let mut groups = groups();
    let member = stable(&mut groups, 1).remove(0);
    let mut check = |version, protocol: Option<&str>, expected: i16| {
        let GroupRequest::SyncGroup { request, .. } = member.sync(&[]) else { panic!() };
        let request =
            request.with_protocol_type(Some(to_str_bytes("consumer"))).with_protocol_name(protocol.map(to_str_bytes));
        let ticket = groups.submit(GroupRequest::SyncGroup { client: client("client", version), request });
        assert_eq!(groups.take_sync(ticket).unwrap().error_code, expected, "{version} {protocol:?}");
    };
    check(4, None, 0);
    check(5, None, INCONSISTENT_GROUP_PROTOCOL);
    check(5, Some("sticky"), INCONSISTENT_GROUP_PROTOCOL);
    check(5, Some("range"), 0);
}

#[test]
fn a_newcomer_that_never_hears_its_id_is_forgotten() {
    let mut groups = groups();
    let lost = groups.submit(Member::new("group", &["topic"]).with_version(3).join());
    let mut slow = Member::new("group", &["topic"]);
    slow.rebalance_timeout_ms = 1_000_000;
    let slow_joins = groups.begin_join(&mut slow);
    groups.advance(6_000);
    slow.joined(&groups.take_join(slow_joins).unwrap());
    assert_eq!(groups.take_join(lost).unwrap().error_code, 0, "nobody reads this answer");
    for _ in 0..9 {
        groups.advance(1_000);
        assert_eq!(groups.heartbeat(&slow).error_code, 0);
    }
    groups.advance(1_000);
    assert_eq!(groups.heartbeat(&slow).error_code, REBALANCE_IN_PROGRESS, "the lost member's session is over");
}

#[test]
fn a_group_that_is_too_large_after_a_restart_shrinks() {
    let mut groups = groups();
    let members = stable(&mut groups, 3);
    groups.settings.group_max_size = 2;
    groups.reload();
    let tickets: Vec<_> = members.iter().map(|member| groups.submit(member.join())).collect();
    let errors: Vec<_> =
        tickets.into_iter().map(|ticket| groups.take_join(ticket).map(|reply| reply.error_code)).collect();
    assert_eq!(errors, [Some(0), Some(0), Some(GROUP_MAX_SIZE_REACHED)]);
}

#[test]
fn a_rebalancing_group_shows_no_assignments() {
    let mut groups = groups();
    stable(&mut groups, 1);
    let has_assignment = |groups: &mut Groups| {
        let request = GroupRequest::DescribeGroup { client: client("admin", 5), group: "group".into() };
        let GroupReply::DescribeGroup(group) = groups.call(request) else { panic!() };
        group.members.iter().any(|member| !member.member_assignment.is_empty())
    };
    assert!(has_assignment(&mut groups));
    groups.begin_join(&mut Member::new("group", &["topic"]));
    assert!(!has_assignment(&mut groups));
}

#[test]
fn a_loaded_group_rejects_an_assignor_only_after_its_members_have_named_theirs() {
    let mut groups = groups();
    let members = stable(&mut groups, 1);
    groups.reload();
    let other = Member::new("group", &["topic"]).with_protocols(&["sticky"]);
    let refusal = |groups: &mut Groups| {
        let ticket = groups.submit(other.join());
        groups.take_join(ticket).unwrap().error_code.err()
    };
    assert_eq!(refusal(&mut groups), Some(ResponseError::CoordinatorLoadInProgress));
    assert_eq!(groups.heartbeat(&members[0]).error_code, REBALANCE_IN_PROGRESS);
    groups.submit(members[0].join());
    assert_eq!(refusal(&mut groups), Some(ResponseError::InconsistentGroupProtocol));
}

#[test]
fn a_static_member_of_a_loaded_group_returns_with_its_second_assignor() {
    let mut groups = groups();
    let member = |id| Member::new("group", &["topic"]).with_instance_id(id).with_protocols(&["range", "sticky"]);
    let mut members = [member("one"), member("two")];
    groups.settle(&mut members);
    groups.reload();

    let restarted = member("two").with_protocols(&["sticky"]);
    groups.submit(restarted.join());
    let tickets = [members[0].join(), restarted.join()].map(|join| groups.submit(join));
    for ticket in tickets {
        assert_eq!(groups.take_join(ticket).unwrap().protocol_name.as_deref(), Some("sticky"));
    }
}

#[test]
fn five_hundred_members_join_rebalance_and_leave_in_the_delays_of_the_protocol() {
    let mut groups = groups();
    let mut members = vec![Member::new("group", &["topic"]); 500];
    groups.settle(&mut members);
    let began = groups.now;

    let mut newcomer = Member::new("group", &["topic"]);
    let newcomer_joins = groups.begin_join(&mut newcomer);
    let tickets: Vec<_> = members.iter().map(|member| groups.submit(member.join())).collect();
    for ticket in tickets.into_iter().chain([newcomer_joins]) {
        let response = groups.take_join(ticket).unwrap();
        assert_eq!((response.error_code, response.generation_id), (0, 2));
    }
    for member in &members {
        assert_eq!(groups.leave(member).members[0].error_code, 0);
    }
    groups.leave(&newcomer);
    assert_eq!(state(&mut groups, "group"), "Empty");
    assert_eq!(groups.now, began);
}

/// The id was too long for a response, and the record kept only its beginning, which was the same for all such members.
#[test]
fn the_longest_names_give_member_ids_that_can_be_stored() {
    let mut groups = Groups::new(GroupSettings::default());
    let member = |end| Member::new("group", &["a"]).with_instance_id(&format!("{}{end}", "é".repeat(16_383)));
    let mut members = ['a', 'b', 'c'].map(member);
    groups.settle(&mut members);
    assert!(members.iter().all(|member| member.id.len() <= 32_767));

    groups.compact();
    groups.reload();
    for member in &members {
        assert_eq!(groups.heartbeat(member).error_code, 0);
    }
}
