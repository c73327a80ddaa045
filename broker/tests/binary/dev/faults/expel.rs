//! A test expels members from their groups.

use kafka_protocol::messages::{
    ApiKey, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, GroupId, HeartbeatRequest,
    HeartbeatResponse, JoinGroupRequest, JoinGroupResponse, RequestHeader, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, join_group_request::JoinGroupRequestProtocol,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use milena_protocol::messages::streams_group::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, Subtopology, Topology,
};
use milena_test_nodes::until;

use super::Fixture;
use crate::client::{Client, encoded, text, topic_name};

const UNKNOWN_MEMBER_ID: i16 = 25;
const REBALANCE_IN_PROGRESS: i16 = 27;
/// The longest session timeout that a node allows.
const TIMEOUT_MS: i32 = 1_800_000;

/// A member with its own connection. Its name is its client id and, where the protocol has one, its instance id.
struct Member {
    name: &'static str,
    client: Client,
    id: StrBytes,
    epoch: i32,
    /// The number of assigned partitions or tasks.
    assigned: usize,
}

impl Member {
    fn new(fixture: &Fixture, node: usize, name: &'static str) -> Self {
        Self { name, client: fixture.connect(node), id: text(name), epoch: 0, assigned: 0 }
    }

    /// The version must be flexible.
    fn send(&mut self, key: ApiKey, version: i16, request: &impl Encodable) {
        let header = RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(version)
            .with_client_id(Some(text(self.name)));
        let frame = [encoded(&header, 2), encoded(request, version)].concat();
        self.client.offer(&[&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat());
    }

    fn call<T: Decodable>(&mut self, key: ApiKey, version: i16, request: &impl Encodable) -> T {
        self.send(key, version, request);
        self.client.receive(key, version)
    }

    fn send_join(&mut self, member_id: StrBytes) {
        let request = JoinGroupRequest::default()
            .with_group_id(GroupId(text("classic")))
            .with_member_id(member_id)
            .with_group_instance_id(Some(text(self.name)))
            .with_session_timeout_ms(TIMEOUT_MS)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("range"))]);
        self.send(ApiKey::JoinGroup, 7, &request);
    }

    /// Returns the number of members that the response lists. Only the leader gets them.
    fn joined(&mut self) -> usize {
        let response: JoinGroupResponse = self.client.receive(ApiKey::JoinGroup, 7);
        assert_eq!(response.error_code, 0);
        (self.id, self.epoch) = (response.member_id, response.generation_id);
        response.members.len()
    }

    fn classic_heartbeat(&mut self) -> i16 {
        let request = HeartbeatRequest::default()
            .with_group_id(GroupId(text("classic")))
            .with_member_id(self.id.clone())
            .with_group_instance_id(Some(text(self.name)))
            .with_generation_id(self.epoch);
        self.call::<HeartbeatResponse>(ApiKey::Heartbeat, 4, &request).error_code
    }

    /// Joins or stays in the group that is named after its type. Returns the error code.
    fn heartbeat(&mut self, group: &str) -> i16 {
        let (error_code, epoch, assigned) = match group {
            "consumer" => self.consumer_heartbeat(),
            "share" => self.share_heartbeat(),
            _ => self.streams_heartbeat(),
        };
        (self.epoch, self.assigned) = (epoch, assigned.unwrap_or(self.assigned));
        error_code
    }

    fn consumer_heartbeat(&mut self) -> (i16, i32, Option<usize>) {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("consumer")))
            .with_member_id(self.id.clone())
            .with_instance_id(Some(text(self.name)))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_subscribed_topic_names(Some(vec![topic_name("orders")]))
            .with_topic_partitions((self.epoch == 0).then(Vec::new));
        let response: ConsumerGroupHeartbeatResponse = self.call(ApiKey::ConsumerGroupHeartbeat, 1, &request);
        let assigned = response.assignment.map(|it| it.topic_partitions.iter().map(|it| it.partitions.len()).sum());
        (response.error_code, response.member_epoch, assigned)
    }

    fn share_heartbeat(&mut self) -> (i16, i32, Option<usize>) {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text("share")))
            .with_member_id(self.id.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names(Some(vec![topic_name("orders")]));
        let response: ShareGroupHeartbeatResponse = self.call(ApiKey::ShareGroupHeartbeat, 1, &request);
        let assigned = response.assignment.map(|it| it.topic_partitions.iter().map(|it| it.partitions.len()).sum());
        (response.error_code, response.member_epoch, assigned)
    }

    fn streams_heartbeat(&mut self) -> (i16, i32, Option<usize>) {
        let is_joining = self.epoch == 0;
        let subtopology =
            Subtopology { subtopology_id: "0".into(), source_topics: vec!["orders".into()], ..Subtopology::default() };
        let request = StreamsGroupHeartbeatRequest {
            group_id: "streams".into(),
            member_id: self.name.into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: TIMEOUT_MS,
            topology: is_joining.then(|| Topology { epoch: 0, subtopologies: vec![subtopology] }),
            active_tasks: is_joining.then(Vec::new),
            standby_tasks: is_joining.then(Vec::new),
            warmup_tasks: is_joining.then(Vec::new),
            process_id: Some(self.name.into()),
            ..StreamsGroupHeartbeatRequest::default()
        };
        let response: StreamsGroupHeartbeatResponse = self.call(ApiKey::StreamsGroupHeartbeat, 0, &request);
        let assigned = response.active_tasks.map(|tasks| tasks.iter().map(|it| it.partitions.len()).sum());
        (response.error_code, response.member_epoch, assigned)
    }
}

/// A faked UNKNOWN_MEMBER_ID left the member in its group, so the rebalance waited for it.
#[test]
fn a_classic_group_rebalances_without_its_expelled_member() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--nodes 3");
    assert_eq!(fixture.ask("expel group=classic", "members"), 0);
    fixture.act("move_coordinator group=classic node=2");

    let [mut first, mut second] = ["first", "second"].map(|name| Member::new(&fixture, 2, name));
    first.send_join(text(""));
    assert_eq!(first.joined(), 1);
    second.send_join(text(""));
    until("the second member waits", || (first.classic_heartbeat() == REBALANCE_IN_PROGRESS).then_some(()));
    first.send_join(first.id.clone());
    assert_eq!([first.joined(), second.joined()], [2, 0]);

    assert_eq!(fixture.ask("expel group=classic client_id=other", "members"), 0);
    assert_eq!(fixture.ask("expel group=other", "members"), 0);
    assert_eq!([first.classic_heartbeat(), second.classic_heartbeat()], [0, 0]);

    assert_eq!(fixture.ask("expel group=classic client_id=first", "members"), 1);
    assert_eq!([first.classic_heartbeat(), second.classic_heartbeat()], [UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS]);
    second.send_join(second.id.clone());
    assert_eq!(second.joined(), 1);
    fixture.stop();
}

#[test]
fn the_partitions_of_an_expelled_member_go_to_the_other_members() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path(), "--topic orders:2");
    fixture.act("move_coordinator group=consumer node=1");

    for group in ["consumer", "share", "streams"] {
        let until_it_has_all = |member: &mut Member| {
            until(&format!("{} has all partitions in the {group} group", member.name), || {
                assert_eq!(member.heartbeat(group), 0, "{group}");
                (member.assigned == 2).then_some(())
            });
        };
        let [mut first, mut second] = ["first", "second"].map(|name| Member::new(&fixture, 1, name));
        until_it_has_all(&mut first);
        assert!(second.heartbeat(group) == 0 && second.assigned < 2, "{group}");

        assert_eq!(fixture.ask(&format!("expel group={group} client_id=first"), "members"), 1);
        assert_eq!(first.heartbeat(group), UNKNOWN_MEMBER_ID, "{group}");
        until_it_has_all(&mut second);

        first.epoch = 0;
        assert_eq!(first.heartbeat(group), 0, "{group}");
        assert_eq!(fixture.ask(&format!("expel group={group}"), "members"), 2);
        assert_eq!([first.heartbeat(group), second.heartbeat(group)], [UNKNOWN_MEMBER_ID; 2], "{group}");
    }

    fixture.act("pause 1");
    assert_eq!(fixture.call("expel group=share")["error"], "no running node is the coordinator of the group");
    fixture.act("resume 1");
    fixture.stop();
}
