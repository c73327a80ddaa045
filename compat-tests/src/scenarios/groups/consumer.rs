//! The consumer group protocol (KIP-848): ConsumerGroupHeartbeat (key 68) and ConsumerGroupDescribe (69).
//!
//! Members bring their own ids, so that assignors, which sort by them, decide the same on both clusters.

use kafka_protocol::{
    messages::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        DeleteGroupsRequest, consumer_group_heartbeat_request::TopicPartitions,
    },
    protocol::StrBytes,
};
use serde_json::json;
use uuid::Uuid;

use super::{
    admin::state_of,
    classic::Member,
    offsets::{ask_commit, ask_offsets, delete, nobody_of},
    until_coordinated,
};
use crate::{
    Outcome,
    context::Context,
    debug_json::to_json,
    raw::{
        Connection,
        groups::{Identity, commit, committed, consumer_assignment, heartbeat, join_as_consumer, offsets_of, sync},
        requests::Topic,
        text, topic_name,
    },
    scenarios::{Scenario, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("consumer_group/versions", versions),
    shared("consumer_group/errors", errors),
    shared("consumer_group/epochs", epochs),
    shared("consumer_group/two-members", two_members),
    shared("consumer_group/assignors", assignors),
    shared("consumer_group/another-assignor", another_assignor),
    shared("consumer_group/malformed-subscription", malformed_subscription),
    shared("consumer_group/static-members", static_members),
    shared("consumer_group/patterns", patterns),
    shared("consumer_group/offsets", offsets),
    shared("consumer_group/topics-that-change", changing_topics),
    shared("consumer_group/classic-members-come-and-stay", upgrade),
    shared("consumer_group/back-to-classic", downgrade),
];

/// A member of a consumer group as it sees itself.
pub(crate) struct Consumer {
    connection: Connection,
    group: String,
    member_id: String,
    epoch: i32,
    /// What it was assigned last, and owns.
    owned: Vec<TopicPartitions>,
}

impl Consumer {
    pub(crate) fn new(context: &Context<'_>, group: &str, member_id: &str) -> Outcome<Self> {
        let (connection, group, member_id) = (context.connect()?, group.to_owned(), member_id.to_owned());
        Ok(Self { connection, group, member_id, epoch: 0, owned: Vec::new() })
    }

    /// The first heartbeat.
    pub(crate) fn joining(&self, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
        self.beating()
            .with_member_epoch(0)
            .with_rebalance_timeout_ms(300_000)
            .with_subscribed_topic_names(Some(topics.iter().map(|topic| topic_name(topic)).collect()))
            .with_topic_partitions(Some(Vec::new()))
    }

    /// A heartbeat that has nothing to say.
    pub(crate) fn beating(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&self.group).into())
            .with_member_id(text(&self.member_id))
            .with_member_epoch(self.epoch)
            .with_rebalance_timeout_ms(-1)
    }

    /// A heartbeat that says what the member owns.
    fn owning(&self) -> ConsumerGroupHeartbeatRequest {
        self.beating().with_topic_partitions(Some(self.owned.clone()))
    }

    /// Sends a heartbeat of version 1, records the answer and acts on it.
    fn say(&mut self, context: &mut Context<'_>, step: &str, request: &ConsumerGroupHeartbeatRequest) -> Outcome {
        if let Some(response) = context.ask(step, &mut self.connection, 1, request)? {
            self.follow(&response);
        }
        Ok(())
    }

    pub(crate) fn join(&mut self, context: &mut Context<'_>, step: &str, topics: &[&str]) -> Outcome {
        let request = self.joining(topics);
        self.say(context, step, &request)
    }

    /// Tells what it owns.
    pub(crate) fn own(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        let request = self.owning();
        self.say(context, step, &request)
    }

    pub(crate) fn leave(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        let request = self.beating().with_member_epoch(-1);
        context.ask(step, &mut self.connection, 1, &request).map(|_| ())
    }

    /// Sends a heartbeat that must succeed and acts on the answer, recording nothing.
    fn talk(&mut self, request: &ConsumerGroupHeartbeatRequest) -> Outcome {
        let response = self.connection.call(1, request)?.response().ok_or("no answer to a heartbeat")?;
        self.follow(&response);
        if response.error_code == 0 { Ok(()) } else { Err(format!("a heartbeat was answered {response:?}").into()) }
    }

    fn follow(&mut self, response: &ConsumerGroupHeartbeatResponse) {
        if response.error_code != 0 {
            return;
        }
        self.epoch = response.member_epoch;
        if let Some(assignment) = &response.assignment {
            let own = |row: &kafka_protocol::messages::consumer_group_heartbeat_response::TopicPartitions| {
                TopicPartitions::default().with_topic_id(row.topic_id).with_partitions(row.partitions.clone())
            };
            self.owned = assignment.topic_partitions.iter().map(own).collect();
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            group: self.group.clone(),
            member_id: self.member_id.clone(),
            instance: None,
            generation: self.epoch,
        }
    }
}

/// ConsumerGroupDescribe of these groups.
pub(crate) fn describing(groups: &[&str]) -> ConsumerGroupDescribeRequest {
    ConsumerGroupDescribeRequest::default().with_group_ids(groups.iter().map(|group| text(group).into()).collect())
}

/// A topic that coordinators assign: Kafka's hear of a new one some moments after everybody else.
fn create_topic(context: &Context<'_>, topic: &str, partitions: i32) -> Outcome<Uuid> {
    let id = context.create_topic(topic, partitions, &[])?;
    let group = format!("{topic}-is-known");
    until_coordinated(context, &group)?;
    let mut member = Consumer::new(context, &group, "first")?;
    context.until(&format!("{topic} is assigned"), |_| {
        member.epoch = 0;
        let request = member.joining(&[topic]);
        member.talk(&request)?;
        Ok((!member.owned.is_empty()).then_some(()))
    })?;
    let request = member.beating().with_member_epoch(-1);
    member.talk(&request)?;
    context.demand(2, &DeleteGroupsRequest::default().with_groups_names(vec![text(&group).into()]))?;
    Ok(id)
}

fn describe(context: &mut Context<'_>, step: &str, group: &str) -> Outcome {
    let response = context.demand(1, &describing(&[group]))?;
    context.record(step, to_json(&response.groups));
    Ok(())
}

fn versions(context: &mut Context<'_>) -> Outcome {
    let id = create_topic(context, "consumer-versions", 3)?;
    let topic = Topic { name: "consumer-versions", id };
    for group in ["consumer-versions-none", ""] {
        until_coordinated(context, group)?;
    }
    for version in 0..=1 {
        let group = format!("consumer-v{version}");
        until_coordinated(context, &group)?;
        let step = |what: &str| format!("v{version}:{what}");
        // Version 0 is told its id, version 1 brings one.
        let mut member = Consumer::new(context, &group, if version == 0 { "" } else { "member-a" })?;
        let answer = member.connection.call(version, &member.joining(&[topic.name]))?;
        let shown = answer.to_json();
        let response = answer.response().ok_or("no answer")?;
        member.follow(&response);
        if version == 0 {
            member.member_id = response.member_id.map(|id| id.to_string()).unwrap_or_default();
            context.name_text(&member.member_id, "member");
        }
        context.record(step("join"), shown);
        for (what, request) in
            [("own", member.owning()), ("beat", member.beating()), ("say-all", member.joining(&[topic.name]))]
        {
            context.ask(step(what), &mut member.connection, version, &request)?;
        }
        let mut connection = context.connect()?;
        for version in 0..=1 {
            let all = describing(&[&group, "consumer-versions-none", ""]).with_include_authorized_operations(true);
            context.ask(step(&format!("describe-v{version}")), &mut connection, version, &all)?;
        }
        state_of(context, &step("as-a-classic-group"), &group)?;
        let request = member.beating().with_member_epoch(-1);
        context.ask(step("leave"), &mut member.connection, version, &request)?;
        context.ask(step("leave-again"), &mut member.connection, version, &request)?;
        describe(context, &step("describe-empty"), &group)?;
    }
    Ok(())
}

fn errors(context: &mut Context<'_>) -> Outcome {
    create_topic(context, "consumer-errors", 1)?;
    for group in ["consumer-errors", "consumer-errors-none", ""] {
        until_coordinated(context, group)?;
    }
    let topics = ["consumer-errors"];
    let mut member = Consumer::new(context, "consumer-errors", "member-a")?;
    member.join(context, "join", &topics)?;
    let mut connection = context.connect()?;
    for version in 0..=1 {
        let join = || member.joining(&topics).with_member_id(text("member-b"));
        let beat = || member.beating();
        let none = || text("consumer-errors-none").into();
        let mut cases = vec![
            ("no-group", join().with_group_id(StrBytes::default().into())),
            ("blank-group", join().with_group_id(text(" ").into())),
            ("no-member-id", join().with_member_id(StrBytes::default()).with_group_id(none()).with_member_epoch(5)),
            ("no-subscription", join().with_subscribed_topic_names(None)),
            ("no-rebalance-timeout", join().with_rebalance_timeout_ms(-1)),
            ("no-partitions", join().with_topic_partitions(None)),
            ("some-partitions", join().with_topic_partitions(Some(vec![TopicPartitions::default()]))),
            ("epoch-minus-3", beat().with_member_epoch(-3)),
            ("unknown-assignor", join().with_server_assignor(Some(text("mine")))),
            ("no-assignor", join().with_server_assignor(Some(StrBytes::default()))),
            ("empty-instance", join().with_instance_id(Some(StrBytes::default()))),
            ("empty-rack", join().with_rack_id(Some(StrBytes::default()))),
            ("static-leave-without-a-name", beat().with_member_epoch(-2)),
            ("unknown-member", beat().with_member_id(text("stranger"))),
            ("unknown-member-leaves", beat().with_member_id(text("stranger")).with_member_epoch(-1)),
            ("unknown-group", beat().with_group_id(none())),
            ("unknown-group-leaves", beat().with_group_id(none()).with_member_epoch(-1)),
            ("newer-epoch", beat().with_member_epoch(member.epoch + 1)),
            ("older-epoch", beat().with_member_epoch(member.epoch - 1)),
        ];
        if version == 1 {
            for (step, pattern) in [("bad-pattern", "a("), ("empty-pattern", ""), ("look-ahead", "(?=a)")] {
                let request = join().with_subscribed_topic_names(None).with_subscribed_topic_regex(Some(text(pattern)));
                cases.push((step, request));
            }
        }
        for (step, request) in cases {
            context.ask(format!("v{version}:{step}"), &mut connection, version, &request)?;
        }
    }
    describe(context, "state", "consumer-errors")?;
    // Offsets without members make a classic group.
    let simple = "consumer-errors-simple";
    until_coordinated(context, simple)?;
    let topic = Topic { name: topics[0], id: Uuid::nil() };
    context.demand(8, &commit(8, &nobody_of(simple), topic, vec![committed(0, 1)]))?;
    describe(context, "simple", simple)?;
    for (step, epoch) in [("simple:beat", 1), ("simple:leave", -1)] {
        let request = member.beating().with_group_id(text(simple).into()).with_member_epoch(epoch);
        context.ask(step, &mut connection, 1, &request)?;
    }
    // A classic member has no place for its kind of protocol here.
    let mut classic = Member::new(context, "consumer-errors", "classic")?;
    classic.join(context, "classic-of-another-type", 4)?;
    context.ask("classic-heartbeat", &mut classic.connection, 4, &heartbeat(4, &classic.who))?;
    Ok(())
}

fn epochs(context: &mut Context<'_>) -> Outcome {
    create_topic(context, "consumer-epochs-a", 2)?;
    create_topic(context, "consumer-epochs-b", 1)?;
    until_coordinated(context, "consumer-epochs")?;
    let mut member = Consumer::new(context, "consumer-epochs", "member-a")?;
    member.join(context, "join", &["consumer-epochs-a"])?;
    member.own(context, "own")?;
    let request = member.joining(&["consumer-epochs-a"]);
    member.say(context, "join-again", &request)?;
    let more = member.owning().with_subscribed_topic_names(Some(
        ["consumer-epochs-a", "consumer-epochs-b"].iter().map(|topic| topic_name(topic)).collect(),
    ));
    let before = member.owning();
    member.say(context, "subscribe-to-more", &more)?;
    // The answer may have been lost: the epoch before passes with what was owned then.
    let again = before.clone();
    member.say(context, "the-epoch-before", &again)?;
    let nothing = before.with_topic_partitions(None);
    context.ask("the-epoch-before-without-partitions", &mut member.connection, 1, &nothing)?;
    member.own(context, "own-more")?;
    let less = member.owning().with_subscribed_topic_names(Some(vec![topic_name("consumer-epochs-b")]));
    member.say(context, "subscribe-to-less", &less)?;
    member.own(context, "own-less")?;
    let unknown = member.owning().with_subscribed_topic_names(Some(vec![topic_name("consumer-epochs-none")]));
    member.say(context, "subscribe-to-nothing-there", &unknown)?;
    member.own(context, "own-nothing")?;
    describe(context, "state", "consumer-epochs")?;
    member.leave(context, "leave")
}

fn two_members(context: &mut Context<'_>) -> Outcome {
    let topics = ["consumer-two"];
    create_topic(context, topics[0], 4)?;
    until_coordinated(context, "consumer-two")?;
    let mut first = Consumer::new(context, "consumer-two", "member-a")?;
    let mut second = Consumer::new(context, "consumer-two", "member-b")?;
    first.join(context, "first-joins", &topics)?;
    first.own(context, "first-owns-all")?;
    second.join(context, "second-joins", &topics)?;
    describe(context, "second-waits", "consumer-two")?;
    // The first is asked to give something up, and says when it has.
    let (request, owned) = (first.beating(), first.owned.clone());
    first.say(context, "first-must-revoke", &request)?;
    let still = first.beating().with_topic_partitions(Some(owned));
    context.ask("first-still-owns", &mut first.connection, 1, &still)?;
    second.own(context, "second-waits-still")?;
    first.own(context, "first-has-revoked")?;
    second.own(context, "second-is-assigned")?;
    second.own(context, "second-owns")?;
    describe(context, "both-own", "consumer-two")?;
    first.leave(context, "first-leaves")?;
    second.own(context, "second-gets-all")?;
    second.own(context, "second-owns-all")?;
    describe(context, "one-owns", "consumer-two")?;
    second.leave(context, "second-leaves")
}

fn assignors(context: &mut Context<'_>) -> Outcome {
    let topics = ["consumer-assignors-a", "consumer-assignors-b"];
    create_topic(context, topics[0], 5)?;
    create_topic(context, topics[1], 2)?;
    // The uniform one goes through topics in the order of their random ids.
    for (assignor, subscriptions) in
        [("uniform", [&topics[..1], &topics[..1], &topics[1..]]), ("range", [&topics[..], &topics[..], &topics[..1]])]
    {
        let group = format!("consumer-{assignor}");
        until_coordinated(context, &group)?;
        let mut members = Vec::new();
        for (name, subscription) in ["member-a", "member-b", "member-c"].into_iter().zip(subscriptions) {
            let mut member = Consumer::new(context, &group, name)?;
            let request = member.joining(subscription).with_server_assignor(Some(text(assignor)));
            member.say(context, &format!("{assignor}:{name}:joins"), &request)?;
            members.push(member);
            // All follow, until nobody has anything to give up or take.
            let count = members.len();
            for round in 0..3 {
                for member in &mut members {
                    let step = format!("{assignor}:{count}-members:round-{round}:{}", member.member_id);
                    member.own(context, &step)?;
                }
            }
        }
        describe(context, &format!("{assignor}:state"), &group)?;
        for member in &mut members {
            member.leave(context, &format!("{assignor}:{}:leaves", member.member_id.clone()))?;
        }
    }
    Ok(())
}

/// The epoch rises if the group prefers another assignor, and an empty group has the assignment of its epoch.
fn another_assignor(context: &mut Context<'_>) -> Outcome {
    let name = "consumer-another-assignor";
    create_topic(context, name, 1)?;
    until_coordinated(context, name)?;
    let mut member = Consumer::new(context, name, "member-a")?;
    member.join(context, "join", &[name])?;
    for assignor in ["uniform", "range"] {
        let request = member.owning().with_server_assignor(Some(text(assignor)));
        member.say(context, assignor, &request)?;
    }
    member.leave(context, "leave")?;
    describe(context, "empty", name)
}

fn malformed_subscription(context: &mut Context<'_>) -> Outcome {
    let name = "consumer-malformed";
    create_topic(context, name, 1)?;
    until_coordinated(context, name)?;
    let mut member = Consumer::new(context, name, "member-a")?;
    member.join(context, "join", &[name])?;
    let mut request = join_as_consumer(3, &nobody_of(name), &[name]);
    request.protocols[0].metadata.truncate(3);
    context.ask("classic-joins", &mut member.connection, 3, &request)?;
    member.leave(context, "leave")
}

fn static_members(context: &mut Context<'_>) -> Outcome {
    let topics = ["consumer-static"];
    create_topic(context, topics[0], 2)?;
    until_coordinated(context, "consumer-static")?;
    let named = |request: ConsumerGroupHeartbeatRequest| request.with_instance_id(Some(text("one")));
    let mut first = Consumer::new(context, "consumer-static", "member-a")?;
    let mut second = Consumer::new(context, "consumer-static", "member-b")?;
    let request = named(first.joining(&topics));
    first.say(context, "first-joins", &request)?;
    let request = named(first.owning());
    first.say(context, "first-owns", &request)?;
    let request = named(second.joining(&topics));
    second.say(context, "the-name-is-taken", &request)?;
    let request = named(first.beating()).with_member_epoch(-2);
    context.ask("first-stops-for-a-while", &mut first.connection, 1, &request)?;
    describe(context, "nobody-took-over", "consumer-static")?;
    second.say(context, "second-takes-over", &named(second.joining(&topics)))?;
    let request = named(second.owning());
    second.say(context, "second-owns", &request)?;
    let request = named(first.beating());
    context.ask("first-is-fenced", &mut first.connection, 1, &request)?;
    let request = first.beating();
    context.ask("first-is-unknown", &mut first.connection, 1, &request)?;
    let unnamed = second.beating().with_instance_id(Some(text("two")));
    context.ask("another-name", &mut second.connection, 1, &unnamed)?;
    describe(context, "state", "consumer-static")?;
    let request = named(second.beating()).with_member_epoch(-1);
    context.ask("second-leaves-for-good", &mut second.connection, 1, &request)?;
    describe(context, "nobody-is-left", "consumer-static")
}

/// Topics by a regular expression are found a moment later.
fn patterns(context: &mut Context<'_>) -> Outcome {
    for topic in ["consumer-patterns-a1", "consumer-patterns-a2", "consumer-patterns-b1"] {
        create_topic(context, topic, 1)?;
    }
    until_coordinated(context, "consumer-patterns")?;
    let mut member = Consumer::new(context, "consumer-patterns", "member-a")?;
    let by = |pattern: &str| Some(text(pattern));
    let request =
        member.joining(&[]).with_subscribed_topic_names(None).with_subscribed_topic_regex(by("consumer-patterns-a.*"));
    member.talk(&request)?;
    let until_owning = |context: &Context<'_>, member: &mut Consumer, count: usize| {
        context.until(&format!("{count} topics"), |_| {
            let request = member.owning();
            member.talk(&request)?;
            Ok((member.owned.len() == count).then_some(()))
        })
    };
    until_owning(context, &mut member, 2)?;
    context.record("owned:by-pattern", assigned(&member));
    let request = member.owning().with_subscribed_topic_regex(by("consumer-patterns-(b1|none)"));
    member.talk(&request)?;
    until_owning(context, &mut member, 1)?;
    context.record("owned:by-another", assigned(&member));
    let both = member.owning().with_subscribed_topic_names(Some(vec![topic_name("consumer-patterns-a2")]));
    member.talk(&both)?;
    until_owning(context, &mut member, 2)?;
    context.record("owned:by-pattern-and-name", assigned(&member));
    member.leave(context, "leave")
}

fn assigned(member: &Consumer) -> serde_json::Value {
    member.owned.iter().map(|row| json!([row.topic_id.to_string(), row.partitions])).collect()
}

/// Who may commit and ask for offsets, and in which epoch.
fn offsets(context: &mut Context<'_>) -> Outcome {
    let id = create_topic(context, "consumer-offsets", 1)?;
    let topic = Topic { name: "consumer-offsets", id };
    until_coordinated(context, "consumer-offsets")?;
    let mut member = Consumer::new(context, "consumer-offsets", "member-a")?;
    member.join(context, "join", &[topic.name])?;
    let who = member.identity();
    let mut connection = context.connect()?;
    for version in [2, 7, 8, 9, 10] {
        for (step, who) in [
            ("member", who.clone()),
            ("older-epoch", who.in_generation(who.generation - 1)),
            ("newer-epoch", who.in_generation(who.generation + 1)),
            ("no-epoch", who.in_generation(-1)),
            ("stranger", who.called("stranger")),
            ("nobody", nobody_of("consumer-offsets")),
        ] {
            let request = commit(version, &who, topic, vec![committed(0, i64::from(version))]);
            ask_commit(context, &format!("commit-v{version}:{step}"), &mut connection, version, &request)?;
            if version >= 9 {
                let mut request = offsets_of(version, &who.group, Some((topic, &[0])));
                request.groups[0].member_id = Some(text(&who.member_id));
                request.groups[0].member_epoch = who.generation;
                ask_offsets(context, &format!("fetch-v{version}:{step}"), &mut connection, version, &request)?;
            }
        }
    }
    context.ask("delete-while-subscribed", &mut connection, 0, &delete("consumer-offsets", topic.name, &[0]))?;
    member.leave(context, "leave")?;
    let request = commit(9, &nobody_of("consumer-offsets"), topic, vec![committed(0, 77)]);
    ask_commit(context, "commit-to-the-empty-group", &mut connection, 9, &request)?;
    context.ask("delete", &mut connection, 0, &delete("consumer-offsets", topic.name, &[0]))?;
    Ok(())
}

/// A topic that grows or comes is assigned without anybody asking.
fn changing_topics(context: &mut Context<'_>) -> Outcome {
    use kafka_protocol::messages::{CreatePartitionsRequest, create_partitions_request::CreatePartitionsTopic};

    create_topic(context, "consumer-grows", 1)?;
    until_coordinated(context, "consumer-grows")?;
    let mut member = Consumer::new(context, "consumer-grows", "member-a")?;
    member.join(context, "join", &["consumer-grows", "consumer-comes"])?;
    let partitions = |member: &Consumer| member.owned.iter().map(|row| row.partitions.len()).sum::<usize>();
    let mut until_owning = |context: &Context<'_>, count: usize| {
        context.until(&format!("{count} partitions"), |_| {
            let request = member.owning();
            member.talk(&request)?;
            Ok((partitions(&member) == count).then(|| assigned(&member)))
        })
    };
    let row =
        CreatePartitionsTopic::default().with_name(topic_name("consumer-grows")).with_count(3).with_assignments(None);
    context.demand(3, &CreatePartitionsRequest::default().with_topics(vec![row]).with_timeout_ms(30_000))?;
    let grown = until_owning(context, 3)?;
    context.record("owned:grown", grown);
    context.create_topic("consumer-comes", 2, &[])?;
    let come = until_owning(context, 5)?;
    context.record("owned:come", come);
    Ok(())
}

/// A classic consumer that owns all partitions of a topic.
fn classic_consumer(context: &mut Context<'_>, group: &str, topic: &str, partitions: &[i32]) -> Outcome<Member> {
    until_coordinated(context, group)?;
    let mut member = Member::new(context, group, "classic")?;
    member.ask_for_id(context)?;
    member.join_as_consumer(context, "classic-joins", &[topic])?;
    let assignment = consumer_assignment(topic, partitions);
    let request = sync(5, &member.who, ("consumer", "range"), &[(&member.who.member_id, &assignment)]);
    context.ask("classic-is-assigned", &mut member.connection, 5, &request)?;
    Ok(member)
}

/// A group of classic consumers becomes a consumer group under their hands.
fn upgrade(context: &mut Context<'_>) -> Outcome {
    let topic = "consumer-upgrade";
    let id = create_topic(context, topic, 2)?;
    let group = "consumer-upgrade";
    let mut classic = classic_consumer(context, group, topic, &[0, 1])?;
    let request = commit(8, &classic.who, Topic { name: topic, id }, vec![committed(0, 5)]);
    context.ask("classic-commits", &mut classic.connection, 8, &request)?;
    let mut modern = Consumer::new(context, group, "member-a")?;
    modern.join(context, "modern-joins", &[topic])?;
    describe(context, "mixed", group)?;
    classic.beat(context, "classic-is-told")?;
    classic.join_as_consumer(context, "classic-joins-again", &[topic])?;
    let request = sync(5, &classic.who, ("consumer", "range"), &[]);
    context.ask("classic-is-assigned-by-the-coordinator", &mut classic.connection, 5, &request)?;
    modern.own(context, "modern-is-assigned")?;
    classic.beat(context, "classic-lives")?;
    describe(context, "both-own", group)?;
    state_of(context, "as-a-classic-group", group)?;
    classic.leave(context, "classic-leaves")?;
    modern.own(context, "modern-gets-all")?;
    describe(context, "state", group)?;
    modern.leave(context, "modern-leaves")
}

/// When the last modern member goes, the classic ones keep a group of their own kind.
fn downgrade(context: &mut Context<'_>) -> Outcome {
    let topic = "consumer-downgrade";
    create_topic(context, topic, 2)?;
    let group = "consumer-downgrade";
    let mut classic = classic_consumer(context, group, topic, &[0, 1])?;
    let mut modern = Consumer::new(context, group, "member-a")?;
    modern.join(context, "modern-joins", &[topic])?;
    classic.beat(context, "classic-is-told")?;
    classic.join_as_consumer(context, "classic-joins-again", &[topic])?;
    let request = sync(5, &classic.who, ("consumer", "range"), &[]);
    context.ask("classic-is-assigned-by-the-coordinator", &mut classic.connection, 5, &request)?;
    modern.own(context, "modern-is-assigned")?;
    modern.leave(context, "modern-leaves")?;
    state_of(context, "classic-again", group)?;
    classic.beat(context, "classic-is-told-of-it")?;
    classic.join_as_consumer(context, "classic-leads-again", &[topic])?;
    classic.leave(context, "classic-leaves")?;
    // An empty group is what the next member makes of it.
    modern.epoch = 0;
    modern.owned.clear();
    modern.join(context, "modern-takes-the-empty-group", &[topic])?;
    describe(context, "modern-again", group)?;
    modern.leave(context, "modern-leaves-again")?;
    classic.who.member_id.clear();
    classic.ask_for_id(context)?;
    classic.join_as_consumer(context, "classic-takes-the-empty-group", &[topic])?;
    classic.leave(context, "classic-leaves-again")?;
    state_of(context, "state", group)
}

impl Member {
    /// JoinGroup with a consumer's subscription.
    fn join_as_consumer(&mut self, context: &mut Context<'_>, step: &str, topics: &[&str]) -> Outcome {
        self.connection.send(9, &join_as_consumer(9, &self.who, topics))?;
        self.hear_join(context, step, 9)
    }
}
