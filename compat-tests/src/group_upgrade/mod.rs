//! `compat group-upgrade`: groups of Java, librdkafka and franz-go change from the classic protocol to that of KIP-848, member
//! by member, while records flow. Each built-in assignor has a group, and all groups take each step together on three nodes.
//!
//! Revocations are slow. The first new member joins during one, and the coordinator is killed during another.
//!
//! No partition may have two owners, and no consumer may die or lose its partitions. Each record must be read, and only a
//! failed commit excuses a second read.

mod ledger;
pub(crate) mod librdkafka;
mod members;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use kafka_protocol::messages::consumer_group_describe_response::DescribedGroup;
use milena_test_nodes::try_until;
use rdkafka::{
    ClientConfig,
    producer::{BaseRecord, DefaultProducerContext, ThreadedProducer},
};

use crate::{
    Outcome,
    cluster::{Config, Program, Tools},
    logged_errors::LoggedErrors,
    print_line,
    scenarios::groups::consumer::describing,
    testbed::{
        keep_if_failed,
        network::Network,
        nodes::{NODES, Nodes, ids},
    },
    verdict::{Counts, check_names, is_named},
};
use ledger::Ledger;
use members::{Library, Members};

const SUITE: &str = "group-upgrade";
const TOPIC: &str = "orders";
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// Two, three and four members get equal shares, so each member gives up a partition when another one joins.
const PARTITIONS: i32 = 12;

/// Only for classic members. The others keep the broker's default, because librdkafka also takes it as their heartbeats' timeout.
const HEARTBEAT_MS: &str = "500";
/// No member is expelled, even on a busy machine.
const SESSION_TIMEOUT_MS: &str = "180000";
const REVOCATION_MS: &str = "2000";
/// Maximum duration of a step. It is shorter than a session, so that a group cannot recover by expelling a member.
const PATIENCE: Duration = Duration::from_mins(2);
/// Maximum pause between two checks of the groups. Each check also sends a record to each partition.
const TICK: Duration = Duration::from_millis(250);
/// The `member_type` of a member with the new protocol.
const CONSUMER_MEMBER: i8 = 1;

const SETTINGS: Config = &[
    // All groups have one coordinator, which moves only when it is killed.
    ("offsets.topic.num.partitions", "1"),
    ("auto.leader.rebalance.enable", "false"),
    ("group.consumer.max.session.timeout.ms", SESSION_TIMEOUT_MS),
    ("group.consumer.session.timeout.ms", SESSION_TIMEOUT_MS),
];

/// True if all groups with a part of `only` in their names keep their promises.
pub(crate) fn run(tools: &Tools, only: Option<&str>) -> Outcome<bool> {
    let mut groups = Vec::new();
    for library in Library::ALL {
        groups.extend(library.assignors().iter().map(|assignor| Group::new(library, assignor)));
    }
    check_names(only, groups.iter().map(|group| group.name.as_str()))?;
    groups.retain(|group| only.is_none_or(|list| is_named(list, &group.name)));
    print_line(&format!("\nrunning {} groups", groups.len()));

    let network = Network::loopback(NODES)?;
    let nodes = Nodes::start(&network, Program::milena(tools), SETTINGS)?;
    let mut fleet = Fleet::start(nodes, groups, tools)?;
    let mut outcome = upgrade(&mut fleet);

    let mut counts = Counts::default();
    for group in &fleet.groups {
        if outcome.is_ok() || group.fault.is_some() {
            counts.add(&format!("{SUITE} {}", group.name), &group.verdict());
        }
    }
    if counts.failed > 0 {
        outcome = outcome.and(Err("a group has failed".into()));
    }
    counts.add(&format!("{SUITE} cluster"), &keep_if_failed(outcome, &mut fleet.nodes, SUITE));
    Ok(counts.finish())
}

/// The steps of all groups. A group that fails takes no further step; an error is a failure of the cluster or of a process.
fn upgrade(fleet: &mut Fleet<'_>) -> Outcome {
    fleet.start_member("old-1", "classic", None)?;
    fleet.start_member("old-2", "classic", Some("second"))?;
    fleet.until("two classic members share the topic", |group| group.ledger.is_shared_by(&["old-1", "old-2"]))?;
    fleet.until_progress()?;

    // The third classic member causes the revocation during which the group is converted.
    fleet.say("hold")?;
    fleet.start_member("old-3", "classic", None)?;
    fleet.until("a classic member revokes", |group| group.ledger.is_revoking("old-1"))?;
    fleet.start_member("new-1", "consumer", None)?;
    fleet.until("the group is converted", |group| group.new_members().contains(&"new-1"))?;
    fleet.say("release")?;
    fleet.until_settled(&["old-1", "old-2", "old-3", "new-1"])?;
    fleet.stop_member("old-1")?;
    fleet.until_settled(&["old-2", "old-3", "new-1"])?;

    // A static member does not leave, so its successor takes its place.
    fleet.stop_member("old-2")?;
    fleet.start_member("new-2", "consumer", Some("second"))?;
    fleet.until_settled(&["old-3", "new-1", "new-2"])?;

    // The next coordinator loads a group with both protocols, and with revocations under way.
    fleet.nodes.until_whole(&[TOPIC, OFFSETS_TOPIC])?;
    fleet.say("hold")?;
    fleet.start_member("new-3", "consumer", Some("third"))?;
    fleet.until("members of both protocols revoke", |group| {
        group.ledger.is_revoking("old-3") && group.ledger.is_revoking("new-1")
    })?;
    let offsets = fleet.nodes.partitions(1, OFFSETS_TOPIC)?;
    let coordinator = usize::try_from(offsets.first().ok_or("there is no coordinator")?.leader_id.0)?;
    fleet.nodes.kill(coordinator)?;
    fleet.say("release")?;
    fleet.until("a revocation ends under the next coordinator", |group| !group.ledger.is_revoking("new-1"))?;
    // A new member of franz-go 1.22 that only sends heartbeats stays with the dead coordinator until that node responds again.
    fleet.nodes.start_together(&[coordinator])?;
    fleet.until_settled(&["old-3", "new-1", "new-2", "new-3"])?;

    let members = ["new-1", "new-2", "new-3"];
    fleet.stop_member("old-3")?;
    fleet.until_settled(&members)?;

    fleet.is_producing = false;
    let end = fleet.end_offset;
    fleet.until("only new members remain, and all records are read", |group| {
        group.has_settled(&members) && group.new_members().len() == members.len() && group.ledger.has_read(end)
    })?;
    ids().try_for_each(|id| LoggedErrors::default().check(&fleet.nodes.node(id).log()))
}

/// The cluster and all its clients.
struct Fleet<'a> {
    processes: BTreeMap<Library, Members>,
    groups: Vec<Group>,
    producer: ThreadedProducer<DefaultProducerContext>,
    is_producing: bool,
    /// The number of records that were sent to each partition.
    end_offset: i64,
    nodes: Nodes<'a>,
}

impl<'a> Fleet<'a> {
    fn start(nodes: Nodes<'a>, groups: Vec<Group>, tools: &Tools) -> Outcome<Self> {
        nodes.create_topic(TOPIC, PARTITIONS)?;
        let bootstrap = nodes.bootstrap();
        let producer =
            ClientConfig::new().set("bootstrap.servers", &bootstrap).set("enable.idempotence", "true").create()?;

        let mut processes = BTreeMap::new();
        for group in &groups {
            if let Entry::Vacant(entry) = processes.entry(group.library) {
                entry.insert(Members::start(group.library, tools, &bootstrap)?);
            }
        }
        Ok(Self { processes, groups, producer, is_producing: true, end_offset: 0, nodes })
    }

    fn start_member(&mut self, member: &str, protocol: &str, instance: Option<&str>) -> Outcome {
        self.say_for_groups(|group| {
            let words = ["start", &group.name, member, protocol, group.assignor];
            words.into_iter().chain(instance).collect::<Vec<_>>().join(" ")
        })
    }

    fn stop_member(&mut self, member: &str) -> Outcome {
        self.say_for_groups(|group| format!("stop {} {member}", group.name))?;
        self.until(&format!("{member} has closed"), |group| group.ledger.has_closed(member))
    }

    fn say(&mut self, command: &str) -> Outcome {
        self.processes.values_mut().try_for_each(|process| process.daemon.say(command))
    }

    fn say_for_groups(&mut self, command: impl Fn(&Group) -> String) -> Outcome {
        for group in self.groups.iter().filter(|group| group.fault.is_none()) {
            self.processes.get_mut(&group.library).ok_or("a group has no process")?.daemon.say(&command(group))?;
        }
        Ok(())
    }

    fn until_settled(&mut self, members: &[&str]) -> Outcome {
        self.until(&format!("{} share the topic", members.join(", ")), |group| group.has_settled(members))?;
        self.until_progress()
    }

    fn until_progress(&mut self) -> Outcome {
        let end = self.end_offset + 2;
        self.until("new records are read", |group| group.ledger.has_read(end))
    }

    /// Waits until each group has arrived or failed. A group that does neither in time has failed.
    fn until(&mut self, what: &str, has_arrived: impl Fn(&Group) -> bool) -> Outcome {
        let is_late = |group: &Group| group.fault.is_none() && !has_arrived(group);
        let waited = try_until(PATIENCE, TICK, || match self.tick() {
            Ok(()) if self.groups.iter().any(is_late) => Err(()),
            outcome => Ok(outcome),
        });

        for group in self.groups.iter_mut().filter(|group| waited.is_err() && is_late(group)) {
            let (described, errors) = (&group.described, self.processes[&group.library].daemon.errors());
            group.fault = Some(format!("waited in vain: {what}\n    the broker describes {described:?}\n{errors}"));
        }
        waited.unwrap_or(Ok(()))
    }

    /// Sends a record to each partition, and updates the groups.
    fn tick(&mut self) -> Outcome {
        if self.is_producing {
            for partition in 0..PARTITIONS {
                let record = BaseRecord::<(), _>::to(TOPIC).partition(partition).payload("order");
                self.producer.send(record).map_err(|(error, _)| error)?;
            }
            self.end_offset += 1;
        }

        // Only the coordinator describes a group, and only after its conversion.
        let request = describing(&self.groups.iter().map(|group| group.name.as_str()).collect::<Vec<_>>());
        let responses = ids().filter_map(|id| self.nodes.ask(id, 1, &request).ok());
        let described: Vec<_> = responses.flat_map(|it| it.groups).filter(|row| row.error_code == 0).collect();
        let lines: Vec<String> = self.processes.values_mut().flat_map(Members::take_lines).collect();

        for group in self.groups.iter_mut().filter(|group| group.fault.is_none()) {
            group.described = described.iter().find(|row| row.group_id.as_str() == group.name).cloned();
            let mut events = lines.iter().filter_map(|line| line.strip_prefix(&group.name)?.strip_prefix(' '));
            group.fault = events.try_for_each(|event| group.ledger.note(event)).err().map(|error| error.to_string());
        }
        Ok(())
    }
}

/// One case of the test.
struct Group {
    name: String,
    library: Library,
    assignor: &'static str,
    ledger: Ledger,
    /// The latest description of the consumer group.
    described: Option<DescribedGroup>,
    fault: Option<String>,
}

impl Group {
    fn new(library: Library, assignor: &'static str) -> Self {
        let (name, ledger) = (format!("{}-{assignor}", library.name()), Ledger::new(PARTITIONS as usize));
        Self { name, library, assignor, ledger, described: None, fault: None }
    }

    /// The members that the broker describes with the new protocol.
    fn new_members(&self) -> Vec<&str> {
        let members = self.described.iter().flat_map(|group| &group.members);
        members.filter(|member| member.member_type == CONSUMER_MEMBER).map(|member| member.client_id.as_str()).collect()
    }

    /// Whether the broker and the applications agree that the group is stable with these members.
    fn has_settled(&self, members: &[&str]) -> bool {
        let is_stable =
            |group: &DescribedGroup| &*group.group_state == "Stable" && group.members.len() == members.len();
        self.described.as_ref().is_some_and(is_stable) && self.ledger.is_shared_by(members)
    }

    /// Prints the failed commits, because each one excuses repeated records. A failure shows all events.
    fn verdict(&self) -> Outcome {
        let history = &self.ledger.history;
        if let Some(fault) = &self.fault {
            return Err(format!("{fault}\n        {}", history.join("\n        ")).into());
        }
        for event in history.iter().filter(|event| event.contains(" commit-failed ")) {
            print_line(&format!("    {} {event}", self.name));
        }
        Ok(())
    }
}
