//! The classic group protocol in every version: JoinGroup (key 11), Heartbeat (12), LeaveGroup (13), SyncGroup (14).

use kafka_protocol::{
    messages::{JoinGroupRequest, JoinGroupResponse, SyncGroupRequest},
    protocol::StrBytes,
};

use super::{admin::state_of, offsets::ask_commit, until_coordinated};
use crate::{
    Outcome,
    context::Context,
    raw::{
        Connection,
        groups::{Identity, commit, committed, heartbeat, join, leave, offsets_of, sync},
        requests::Topic,
    },
    scenarios::{Scenario, shared},
};

pub(crate) const SCENARIOS: &[Scenario] = &[
    shared("classic_group/versions", versions),
    shared("classic_group/join-errors", join_errors),
    shared("classic_group/states", states),
    shared("classic_group/rejoining", rejoining),
    shared("classic_group/protocols", protocols),
    shared("classic_group/followers-wait-for-the-leader", waiting),
    shared("classic_group/assignments-that-do-not-fit", too_large)
        .causes_errors(&["rejected a coordinator's records, so a request failed: The record batch size"]),
    shared("classic_group/static-members", static_members),
    shared("classic_group/static-members-leave", static_members_leave),
];

/// A member with a connection of its own: one that waits in JoinGroup hears nothing else.
pub(crate) struct Member {
    pub(crate) connection: Connection,
    pub(crate) who: Identity,
    /// What its random id is called in what is recorded.
    pub(crate) name: &'static str,
}

/// What all joins here say unless a step is about it.
const TYPE: &str = "tests";
const PROTOCOL: (&str, &str) = (TYPE, "p");

impl Member {
    pub(crate) fn new(context: &Context<'_>, group: &str, name: &'static str) -> Outcome<Self> {
        let who = Identity { group: group.to_owned(), ..Identity::default() };
        Ok(Self { connection: context.connect()?, who, name })
    }

    pub(crate) fn called(mut self, instance: &str) -> Self {
        self.who.instance = Some(instance.to_owned());
        self
    }

    /// Gets a member id from the coordinator, as versions from 4 on do before they join.
    pub(crate) fn ask_for_id(&mut self, context: &Context<'_>) -> Outcome {
        let request = join(4, &self.who, TYPE, &["p"]);
        let response = self.connection.call(4, &request)?.response().ok_or("no answer to JoinGroup")?;
        self.learn(context, &response);
        Ok(())
    }

    /// Sends JoinGroup; the answer comes when all have joined.
    pub(crate) fn send_join(&mut self, version: i16) -> Outcome {
        self.connection.send(version, &join(version, &self.who, TYPE, &["p"]))
    }

    /// Records the answer to JoinGroup.
    pub(crate) fn hear_join(&mut self, context: &mut Context<'_>, step: &str, version: i16) -> Outcome {
        let answer = self.connection.receive::<JoinGroupRequest>(version)?;
        let shown = answer.to_json();
        if let Some(response) = answer.response() {
            self.learn(context, &response);
        }
        context.record(step, shown);
        Ok(())
    }

    pub(crate) fn join(&mut self, context: &mut Context<'_>, step: &str, version: i16) -> Outcome {
        self.send_join(version)?;
        self.hear_join(context, step, version)
    }

    fn learn(&mut self, context: &Context<'_>, response: &JoinGroupResponse) {
        if self.who.member_id != *response.member_id && !response.member_id.is_empty() {
            self.who.member_id = response.member_id.to_string();
            context.name_text(&response.member_id, self.name);
        }
        if response.error_code == 0 {
            self.who.generation = response.generation_id;
        }
    }

    /// SyncGroup as the leader, with each member's name as its assignment.
    pub(crate) fn lead(
        &mut self,
        context: &mut Context<'_>,
        step: &str,
        version: i16,
        members: &[&Identity],
    ) -> Outcome {
        let assignments: Vec<(&str, Vec<u8>)> = members
            .iter()
            .enumerate()
            .map(|(index, who)| (who.member_id.as_str(), format!("part {index}").into_bytes()))
            .collect();
        let assignments: Vec<(&str, &[u8])> = assignments.iter().map(|(id, bytes)| (*id, &bytes[..])).collect();
        context.ask(step, &mut self.connection, version, &sync(version, &self.who, PROTOCOL, &assignments))?;
        Ok(())
    }

    pub(crate) fn sync(&mut self, context: &mut Context<'_>, step: &str, version: i16) -> Outcome {
        context.ask(step, &mut self.connection, version, &sync(version, &self.who, PROTOCOL, &[]))?;
        Ok(())
    }

    pub(crate) fn beat(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        context.ask(step, &mut self.connection, 4, &heartbeat(4, &self.who))?;
        Ok(())
    }

    pub(crate) fn leave(&mut self, context: &mut Context<'_>, step: &str) -> Outcome {
        context.ask(step, &mut self.connection, 4, &leave(4, &[&self.who]))?;
        Ok(())
    }
}

/// The life of a member: joins, is assigned something, says that it lives, commits, leaves.
fn versions(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("classic-versions", 1, &[])?;
    let topic = Topic { name: "classic-versions", id };
    for version in 0..=9 {
        let group = format!("classic-v{version}");
        until_coordinated(context, &group)?;
        let mut member = Member::new(context, &group, "member")?;
        let step = |what: &str| format!("v{version}:{what}");
        member.join(context, &step("join"), version)?;
        if version >= 4 {
            member.join(context, &step("join-with-the-id"), version)?;
        }
        let who = member.who.clone();
        member.lead(context, &step("sync"), version.min(5), &[&who])?;
        context.ask(step("heartbeat"), &mut member.connection, version.min(4), &heartbeat(version.min(4), &who))?;
        let commits = (version + 1).max(2);
        let request = commit(commits, &who, topic, vec![committed(0, 7)]);
        ask_commit(context, &step("commit"), &mut member.connection, commits, &request)?;
        state_of(context, &step("state"), &group)?;
        let leaves = version.min(5);
        context.ask(step("leave"), &mut member.connection, leaves, &leave(leaves, &[&who]))?;
        context.ask(step("leave-again"), &mut member.connection, leaves, &leave(leaves, &[&who]))?;
        context.ask(step("what-is-left"), &mut member.connection, 7, &offsets_of(7, &group, None))?;
    }
    Ok(())
}

fn join_errors(context: &mut Context<'_>) -> Outcome {
    for group in ["classic-errors", "classic-errors-none", ""] {
        until_coordinated(context, group)?;
    }
    let mut member = Member::new(context, "classic-errors", "member")?;
    member.ask_for_id(context)?;
    member.join(context, "first", 4)?;
    let who = Identity { group: "classic-errors".to_owned(), ..Identity::default() };
    let mut connection = context.connect()?;
    for version in [0, 3, 4, 6, 9] {
        let good = || join(version, &who, TYPE, &["p"]);
        let cases: Vec<(&str, JoinGroupRequest)> = vec![
            ("session-too-short", good().with_session_timeout_ms(5_999)),
            ("session-too-long", good().with_session_timeout_ms(1_800_001)),
            ("no-group", join(version, &who.of_group(""), TYPE, &["p"])),
            ("no-protocols", join(version, &who, TYPE, &[])),
            ("no-protocol-type", join(version, &who, "", &["p"])),
            ("another-protocol-type", join(version, &who, "others", &["p"])),
            ("another-protocol", join(version, &who, TYPE, &["q"])),
            ("unknown-member", join(version, &who.called("stranger"), TYPE, &["p"])),
            (
                "unknown-member-of-no-group",
                join(version, &who.called("x").of_group("classic-errors-none"), TYPE, &["p"]),
            ),
            ("no-protocols-of-no-group", join(version, &who.of_group("classic-errors-none"), TYPE, &[])),
        ];
        for (step, request) in cases {
            let mut asked = |context: &mut Context<'_>| -> Outcome {
                let answer = connection.call(version, &request)?;
                let shown = answer.to_json();
                if let Some(response) = answer.response() {
                    context.name_text(&response.member_id, "a new member");
                }
                context.record(format!("v{version}:{step}"), shown);
                Ok(())
            };
            asked(context)?;
        }
    }
    member.leave(context, "leave")?;
    Ok(())
}

/// Who asks what in which state, with a good and with a wrong identity.
fn ask_all(context: &mut Context<'_>, state: &str, member: &mut Member, topic: Topic<'_>) -> Outcome {
    let who = member.who.clone();
    for (name, who) in [
        ("member", who.clone()),
        ("older-generation", who.in_generation(who.generation - 1)),
        ("newer-generation", who.in_generation(who.generation + 1)),
        ("no-generation", who.in_generation(-1)),
        ("stranger", who.called("stranger")),
        ("no-member", who.called("")),
        ("another-group", who.of_group("classic-states-none")),
        ("no-group", who.of_group("")),
        ("an-instance", who.as_instance(Some("one"))),
    ] {
        let connection = &mut member.connection;
        context.ask(format!("{state}:heartbeat:{name}"), connection, 4, &heartbeat(4, &who))?;
        let request = commit(9, &who, topic, vec![committed(0, 3)]);
        ask_commit(context, &format!("{state}:commit:{name}"), connection, 9, &request)?;
        // A good one would wait for the leader.
        if !(state == "completing" && name == "member") {
            context.ask(format!("{state}:sync:{name}"), connection, 5, &sync(5, &who, PROTOCOL, &[]))?;
        }
    }
    state_of(context, &format!("{state}:state"), &who.group)
}

fn states(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("classic-states", 1, &[])?;
    let topic = Topic { name: "classic-states", id };
    for group in ["classic-states", "classic-states-none", ""] {
        until_coordinated(context, group)?;
    }
    let mut first = Member::new(context, "classic-states", "first")?;
    let mut second = Member::new(context, "classic-states", "second")?;
    first.ask_for_id(context)?;
    first.join(context, "first-joins", 9)?;
    ask_all(context, "completing", &mut first, topic)?;
    for (step, protocol) in [("another-name", (TYPE, "q")), ("another-type", ("others", "p"))] {
        let request = sync(5, &first.who, protocol, &[]);
        context.ask(format!("completing:sync:{step}"), &mut first.connection, 5, &request)?;
    }
    let nameless = sync(5, &first.who, PROTOCOL, &[]).with_protocol_name(None).with_protocol_type(None);
    context.ask("completing:sync:nameless", &mut first.connection, 5, &nameless)?;
    let who = first.who.clone();
    first.lead(context, "first-leads", 5, &[&who])?;
    ask_all(context, "stable", &mut first, topic)?;

    second.ask_for_id(context)?;
    second.send_join(9)?;
    context.until("the second one's join is there", |context| {
        let answer = context.demand(4, &heartbeat(4, &who))?;
        Ok((answer.error_code == 27).then_some(()))
    })?;
    ask_all(context, "preparing", &mut first, topic)?;
    first.join(context, "first-joins-again", 9)?;
    second.hear_join(context, "second-joins", 9)?;
    let (one, two) = (first.who.clone(), second.who.clone());
    first.lead(context, "first-leads-two", 5, &[&one, &two])?;
    second.sync(context, "second-follows", 5)?;
    second.beat(context, "second-lives")?;
    second.leave(context, "second-leaves")?;
    first.beat(context, "first-is-told")?;
    first.leave(context, "first-leaves")?;
    ask_all(context, "empty", &mut first, topic)?;
    Ok(())
}

fn rejoining(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "classic-rejoin")?;
    let (mut first, mut second) = two_members(context, "classic-rejoin")?;
    // One that is not the leader and says nothing new gets what it has.
    second.join(context, "follower-again", 9)?;
    second.sync(context, "follower-is-still-assigned", 5)?;
    first.beat(context, "the-leader-hears-nothing-of-it")?;
    // The leader's wish is a new generation.
    first.send_join(9)?;
    let who = second.who.clone();
    context.until("the leader's join is there", |context| {
        Ok((context.demand(4, &heartbeat(4, &who))?.error_code == 27).then_some(()))
    })?;
    second.join(context, "follower-follows", 9)?;
    first.hear_join(context, "leader-again", 9)?;
    // Before anything is assigned, both may ask once more.
    second.join(context, "follower-asks-twice", 9)?;
    first.join(context, "leader-asks-twice", 9)?;
    let (one, two) = (first.who.clone(), second.who.clone());
    first.lead(context, "leader-leads", 5, &[&two, &one])?;
    second.sync(context, "follower-is-assigned", 5)?;
    // With the leader gone, another one leads.
    first.leave(context, "leader-leaves")?;
    second.beat(context, "follower-is-told")?;
    second.join(context, "follower-leads", 9)?;
    second.leave(context, "last-leaves-without-an-assignment")?;
    state_of(context, "state", "classic-rejoin")
}

/// Two members of a Stable group; the first one leads.
fn two_members(context: &mut Context<'_>, group: &str) -> Outcome<(Member, Member)> {
    let mut first = Member::new(context, group, "first")?;
    let mut second = Member::new(context, group, "second")?;
    first.ask_for_id(context)?;
    first.join(context, "setup:first-joins", 9)?;
    second.ask_for_id(context)?;
    second.send_join(9)?;
    let who = first.who.clone();
    context.until("the second one's join is there", |context| {
        Ok((context.demand(4, &heartbeat(4, &who))?.error_code == 27).then_some(()))
    })?;
    first.join(context, "setup:first-joins-again", 9)?;
    second.hear_join(context, "setup:second-joins", 9)?;
    let (one, two) = (first.who.clone(), second.who.clone());
    first.lead(context, "setup:first-leads", 5, &[&one, &two])?;
    second.sync(context, "setup:second-follows", 5)?;
    Ok((first, second))
}

/// Which of their protocols two members get.
fn protocols(context: &mut Context<'_>) -> Outcome {
    let cases: [(&str, &[&str], &[&str]); 5] = [
        ("both-like-a", &["a", "b"], &["a", "b"]),
        ("each-its-own", &["a", "b"], &["b", "a"]),
        ("one-in-common", &["a", "c"], &["b", "c"]),
        ("none-in-common", &["a"], &["b"]),
        ("the-second-knows-more", &["b"], &["a", "b"]),
    ];
    for (step, one, two) in cases {
        let group = format!("classic-protocols-{step}");
        until_coordinated(context, &group)?;
        let mut first = Member::new(context, &group, "first")?;
        let mut second = Member::new(context, &group, "second")?;
        first.ask_for_id(context)?;
        let answer = first.connection.call(7, &join(7, &first.who, "connect", one))?;
        context.record(format!("{step}:alone"), answer.to_json());
        second.ask_for_id_as(context, "connect", two)?;
        second.connection.send(7, &join(7, &second.who, "connect", two))?;
        let generation_1 = first.who.in_generation(1);
        if step != "none-in-common" {
            context.until("the second one's join is there", |context| {
                Ok((context.demand(4, &heartbeat(4, &generation_1))?.error_code == 27).then_some(()))
            })?;
            let answer = first.connection.call(7, &join(7, &first.who, "connect", one))?;
            context.record(format!("{step}:first"), answer.to_json());
        }
        context.hear::<JoinGroupRequest>(format!("{step}:second"), &mut second.connection, 7)?;
        let both = leave(4, &[&first.who, &second.who]);
        context.ask(format!("{step}:both-leave"), &mut first.connection, 4, &both)?;
    }
    Ok(())
}

impl Member {
    fn ask_for_id_as(&mut self, context: &Context<'_>, protocol_type: &str, protocols: &[&str]) -> Outcome {
        let request = join(4, &self.who, protocol_type, protocols);
        let response = self.connection.call(4, &request)?.response().ok_or("no answer to JoinGroup")?;
        self.learn(context, &response);
        Ok(())
    }
}

/// Both join again, and the second waits for what the first, who leads, assigns.
fn follower_waits(context: &mut Context<'_>, first: &mut Member, second: &mut Member) -> Outcome {
    first.send_join(9)?;
    let who = second.who.clone();
    context.until("the leader's join is there", |context| {
        Ok((context.demand(4, &heartbeat(4, &who))?.error_code == 27).then_some(()))
    })?;
    second.join(context, "second-joins", 9)?;
    first.hear_join(context, "first-joins", 9)?;
    second.connection.send(5, &sync(5, &second.who, PROTOCOL, &[]))?;
    Ok(())
}

/// SyncGroup of a follower is answered with the leader's, or when the group has to begin anew.
fn waiting(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "classic-waiting")?;
    let (mut first, mut second) = two_members(context, "classic-waiting")?;
    follower_waits(context, &mut first, &mut second)?;
    let (one, two) = (first.who.clone(), second.who.clone());
    first.lead(context, "first-assigns-to-itself-only", 5, &[&one])?;
    context.hear::<SyncGroupRequest>("second-got-nothing", &mut second.connection, 5)?;
    // The leader leaves before it has said who does what.
    first.send_join(9)?;
    context.until("the leader's join is there", |context| {
        Ok((context.demand(4, &heartbeat(4, &two))?.error_code == 27).then_some(()))
    })?;
    second.join(context, "second-joins-again", 9)?;
    first.hear_join(context, "first-joins-again", 9)?;
    second.connection.send(5, &sync(5, &second.who, PROTOCOL, &[]))?;
    // The wait is there once a heartbeat on another connection has been answered after it: both go to one coordinator.
    context.demand(4, &heartbeat(4, &second.who))?;
    first.leave(context, "first-leaves")?;
    context.hear::<SyncGroupRequest>("second-is-told", &mut second.connection, 5)?;
    second.leave(context, "second-leaves")?;
    Ok(())
}

/// A group is one record of `__consumer_offsets`: what its leader assigns may be more than that topic takes.
fn too_large(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "classic-too-large")?;
    let (mut first, mut second) = two_members(context, "classic-too-large")?;
    follower_waits(context, &mut first, &mut second)?;
    // The wait is there once a heartbeat on another connection has been answered after it: both go to one coordinator.
    context.demand(4, &heartbeat(4, &second.who))?;
    let part = vec![7; 2 * 1024 * 1024];
    let assignment = sync(5, &first.who, PROTOCOL, &[(&first.who.member_id, &part)]);
    context.ask("first-assigns-too-much", &mut first.connection, 5, &assignment)?;
    context.hear::<SyncGroupRequest>("second-is-told", &mut second.connection, 5)?;
    first.beat(context, "first-has-to-join")?;
    state_of(context, "state", "classic-too-large")?;
    // They begin anew.
    second.send_join(9)?;
    first.join(context, "first-joins-again", 9)?;
    second.hear_join(context, "second-joins-again", 9)?;
    let (one, two) = (first.who.clone(), second.who.clone());
    first.lead(context, "first-assigns-less", 5, &[&one, &two])?;
    second.sync(context, "second-follows", 5)?;
    first.leave(context, "first-leaves")?;
    second.leave(context, "second-leaves")?;
    Ok(())
}

fn static_members(context: &mut Context<'_>) -> Outcome {
    let id = context.create_topic("classic-static", 1, &[])?;
    let topic = Topic { name: "classic-static", id };
    for version in [5, 8, 9] {
        let group = format!("classic-static-v{version}");
        until_coordinated(context, &group)?;
        let step = |what: &str| format!("v{version}:{what}");
        let mut first = Member::new(context, &group, "first")?.called("one");
        first.join(context, &step("first-joins"), version)?;
        let who = first.who.clone();
        first.lead(context, &step("first-leads"), 5, &[&who])?;
        // The same instance, started again.
        let mut again = Member::new(context, &group, "first again")?.called("one");
        again.join(context, &step("started-again"), version)?;
        again.sync(context, &step("still-assigned"), 5)?;
        again.beat(context, &step("lives"))?;
        // The one before it.
        for (name, old) in [("with-its-name", who.clone()), ("without", who.as_instance(None))] {
            let connection = &mut first.connection;
            context.ask(step(&format!("zombie-beats:{name}")), connection, 4, &heartbeat(4, &old))?;
            context.ask(step(&format!("zombie-syncs:{name}")), connection, 5, &sync(5, &old, PROTOCOL, &[]))?;
            context.ask(step(&format!("zombie-joins:{name}")), connection, 9, &join(9, &old, TYPE, &["p"]))?;
            let request = commit(9, &old, topic, vec![committed(0, 1)]);
            ask_commit(context, &step(&format!("zombie-commits:{name}")), connection, 9, &request)?;
            context.ask(step(&format!("zombie-leaves:{name}")), connection, 5, &leave(5, &[&old]))?;
        }
        let unknown = again.who.as_instance(Some("two"));
        context.ask(step("unknown-instance"), &mut again.connection, 4, &heartbeat(4, &unknown))?;
        state_of(context, &step("state"), &group)?;
        // With another subscription it is a change for all.
        let mut changed = Member::new(context, &group, "first changed")?.called("one");
        let answer = changed.connection.call(version, &join(version, &changed.who, TYPE, &["p", "q"]))?;
        let shown = answer.to_json();
        if let Some(response) = answer.response() {
            changed.learn(context, &response);
        }
        context.record(step("started-with-more-protocols"), shown);
        context.ask(step("leaves"), &mut changed.connection, 5, &leave(5, &[&changed.who.called("")]))?;
    }
    Ok(())
}

fn static_members_leave(context: &mut Context<'_>) -> Outcome {
    until_coordinated(context, "classic-leave")?;
    let mut first = Member::new(context, "classic-leave", "first")?.called("one");
    let mut second = Member::new(context, "classic-leave", "second")?.called("two");
    first.join(context, "first-joins", 9)?;
    second.send_join(9)?;
    let who = first.who.clone();
    context.until("the second one's join is there", |context| {
        Ok((context.demand(4, &heartbeat(4, &who))?.error_code == 27).then_some(()))
    })?;
    first.send_join(9)?;
    second.hear_join(context, "second-joins", 9)?;
    first.hear_join(context, "first-joins-again", 9)?;
    let nameless = first.who.called("");
    let rows = [
        ("unknown", vec![nameless.as_instance(Some("three")), first.who.called("stranger").as_instance(None)]),
        ("another-id", vec![nameless.called("stranger")]),
        ("known-and-unknown", vec![nameless.as_instance(Some("three")), nameless.clone()]),
        ("gone", vec![nameless.clone()]),
        ("nobody", vec![]),
        ("twice", vec![second.who.clone(), second.who.clone()]),
    ];
    for (step, rows) in rows {
        let mut request = leave(5, &rows.iter().collect::<Vec<_>>());
        request.group_id = StrBytes::from_static_str("classic-leave").into();
        context.ask(step, &mut first.connection, 5, &request)?;
    }
    state_of(context, "state", "classic-leave")
}
