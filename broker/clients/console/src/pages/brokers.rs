//! Nodes with their roles, disks and configs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{OptionFuture, join, join3};
use kafka_protocol::messages::{describe_log_dirs_response::DescribeLogDirsResult, describe_quorum_response};
use maud::{Markup, html};
use milena_client::{Error, ResponseError, activity::Activity, quorum, verification::Scrubbing};

use super::{Outcome, configs, live, rebalance, still};
use crate::{
    kafka::{
        cluster::{Each, Layout, program},
        configs::Owner,
        rights::may_describe_cluster,
    },
    pool::{Broker, State},
    view::{
        self, badge, cell,
        frame::heading,
        text::{Lines, Text, age, byte_rate, bytes, count, moment, time},
    },
    visit::{Visit, link, missing},
};

const CONTACT_LOST_MS: i64 = 10_000;

/// The data about the nodes. The quorum, the log dirs and the activities are loaded only if [`Visit::wants_all`] is true.
pub(super) struct Nodes {
    /// Whether each broker is alive, by id.
    registered: BTreeMap<i32, bool>,
    /// The result of the check before this page.
    checked: BTreeMap<i32, Broker>,
    quorum: Option<describe_quorum_response::PartitionData>,
    /// Whether the broker has reported that the quorum has no leader.
    pub(super) is_quorum_lost: bool,
    log_dirs: Each<Vec<DescribeLogDirsResult>>,
    pub(super) activities: Each<Activity>,
}

impl Nodes {
    pub(super) async fn read(visit: &Visit<'_>, layout: &Layout) -> Self {
        let (pool, wants_all) = (visit.pool(), visit.wants_all());
        let (quorum, log_dirs, activities) = join3(
            OptionFuture::from((wants_all && may_describe_cluster(pool).is_ok()).then(|| pool.read(quorum::describe))),
            OptionFuture::from(wants_all.then(|| layout.log_dirs(pool, None))),
            OptionFuture::from(wants_all.then(|| layout.activities(pool))),
        )
        .await;

        // Older brokers do not list fenced brokers, but the replica lists still contain their ids.
        let checked = pool.brokers();
        let ids = checked.keys().chain(layout.partitions().flat_map(|partition| &partition.replicas)).copied();
        let ids = ids.chain(layout.brokers.keys().copied());
        Self {
            registered: ids.map(|id| (id, layout.brokers.contains_key(&id))).collect(),
            checked,
            is_quorum_lost: matches!(&quorum, Some(Err(error)) if error.is(ResponseError::NotLeaderOrFollower)),
            quorum: quorum.and_then(|response| response.ok()?.topics.pop()?.partitions.pop()),
            log_dirs: log_dirs.unwrap_or_default(),
            activities: activities.unwrap_or_default(),
        }
    }

    /// Returns the ids of the registered brokers.
    pub(super) fn ids(&self) -> impl Iterator<Item = i32> {
        self.registered.keys().copied()
    }

    pub(super) fn down(&self) -> usize {
        self.registered.values().filter(|is_alive| !**is_alive).count()
    }

    /// Counts the brokers that are not fenced, but do not respond to the console.
    pub(super) fn silent(&self) -> usize {
        self.registered.iter().filter(|(id, is_alive)| **is_alive && self.is_silent(**id)).count()
    }

    fn is_silent(&self, id: i32) -> bool {
        self.checked.get(&id).is_some_and(|broker| broker.state == State::Silent)
            || matches!(self.log_dirs.get(&id), Some(Err(error)) if view::status_of(error) == 502)
    }

    /// Renders since when a broker is absent. The quorum's leader knows that better than the console, unless it was
    /// elected afterwards.
    fn absence(&self, id: i32) -> Markup {
        let Some(broker) = self.checked.get(&id).filter(|broker| broker.state != State::Up) else { return html! {} };
        let mut replicas = self.quorum.iter().flat_map(|quorum| quorum.current_voters.iter().chain(&quorum.observers));
        let fetched_ms =
            replicas.find(|replica| replica.replica_id.0 == id).map(|replica| replica.last_fetch_timestamp);
        html! { small { @match fetched_ms.filter(|time| (0..broker.noticed_ms).contains(time)) {
            Some(time) => { "since " (moment(time)) },
            None => { "noticed at " (moment(broker.noticed_ms)) },
        } } }
    }

    pub(super) fn table(&self, visit: &Visit<'_>, layout: &Layout) -> Markup {
        let voters = self.quorum.iter().flat_map(|quorum| &quorum.current_voters).map(|voter| voter.replica_id.0);
        let ids: BTreeSet<i32> = self.registered.keys().copied().chain(voters).collect();
        let rows = html! { @for id in ids { (self.row(visit, layout, id)) } };
        let columns =
            ["Node", "State", "Address", "Quorum", ">Leaders", ">Replicas", ">Data", "Disk", ">In", ">Out", ">Up for"];
        view::table(&columns, rows, view::empty("No brokers", ""))
    }

    fn row(&self, visit: &Visit<'_>, layout: &Layout, id: i32) -> Markup {
        let dirs = self.log_dirs.get(&id).and_then(|dirs| dirs.as_ref().ok());
        let disks = dirs.into_iter().flatten().filter(|dir| dir.total_bytes > 0);
        let fullest = disks.min_by_key(|dir| i128::from(dir.usable_bytes) * 1000 / i128::from(dir.total_bytes));
        let activity = self.activities.get(&id).and_then(|activity| activity.as_ref().ok());
        let sample = activity.and_then(|activity| activity.history.last());
        html! {
            tr id={ "node-" (id) } {
                td {
                    @if layout.brokers.contains_key(&id) {
                        a.name href=(broker_link(id)) { "Node " (id) }
                    } @else {
                        "Node " (id)
                    }
                    @if let Some(name) = program(&self.activities, id) { " " (badge("plain", name)) }
                }
                td { @match self.registered.get(&id) {
                    Some(true) if self.is_silent(id) => (badge("warn", "no response")),
                    Some(true) => (badge("good", "up")),
                    Some(false) => (badge("bad", "down")),
                    None => {
                        (badge("plain", "controller"))
                        @if let Some(time) = self.quorum.as_ref().and_then(|quorum| lost_contact(quorum, id)) {
                            " " (badge("bad", "no contact")) @if time >= 0 { small { "since " (moment(time)) } }
                        }
                    },
                } (self.absence(id)) }
                td {
                    @let node = layout.brokers.get(&id);
                    @if let Some(address) = node.map(|it| &it.address).or(self.checked.get(&id).map(|it| &it.address)) {
                        code { (Text(&address.to_string())) }
                    }
                    @if let Some(rack) = node.and_then(|it| it.rack.as_ref()) { " " (badge("plain", Text(rack))) }
                }
                td { (cell(visit, self.quorum_role(id))) }
                td.number { (count(layout.partitions().filter(|it| it.leader == Some(id)).count())) }
                td.number { (count(layout.partitions().filter(|it| it.replicas.contains(&id)).count())) }
                td.number { (cell(visit, dirs.map(|dirs| bytes(dirs.iter().map(data_bytes).sum())))) }
                td { (cell(visit, fullest.map(disk))) }
                td.number { (cell(visit, sample.map(|sample| byte_rate(sample.bytes_in)))) }
                td.number { (cell(visit, sample.map(|sample| byte_rate(sample.bytes_out)))) }
                td.number { (cell(visit, activity.map(|activity| age(activity.started_ms)))) }
            }
        }
    }

    fn quorum_role(&self, id: i32) -> Option<String> {
        let Some(quorum) = &self.quorum else { return self.is_quorum_lost.then(|| "no majority".to_owned()) };
        let voter = quorum.current_voters.iter().find(|voter| voter.replica_id.0 == id);
        Some(match voter.map(|voter| quorum.high_watermark.saturating_sub(voter.log_end_offset)) {
            _ if quorum.leader_id.0 == id => "leader".to_owned(),
            Some(behind @ 1..) => format!("voter, {} behind", count(behind)),
            Some(_) => "voter".to_owned(),
            None => "observer".to_owned(),
        })
    }
}

/// Returns when the quorum's leader last heard of a voter, if that is long ago. It is negative if the leader never did.
fn lost_contact(quorum: &describe_quorum_response::PartitionData, id: i32) -> Option<i64> {
    let heard_ms = |id| quorum.current_voters.iter().find(|it| it.replica_id.0 == id).map(|it| it.last_fetch_timestamp);
    // The leader reports its current time for itself.
    let now_ms = heard_ms(quorum.leader_id.0)?;
    heard_ms(id).filter(|time| now_ms.saturating_sub(*time) > CONTACT_LOST_MS)
}

pub(super) async fn list(visit: &Visit<'_>) -> Outcome {
    let layout = Layout::read(visit.pool(), None).await?;
    let (nodes, moves) = join(Nodes::read(visit, &layout), rebalance::moves(visit)).await;
    let content = html! {
        (heading(None, "Brokers", html! {
            (view::action(visit, "risky", "Decommission", "./decommission"))
            (view::action(visit, "risky", "Cancel moves", "./cancel-moves"))
            (view::action(visit, "primary", "Rebalance", "./rebalance"))
        }))
        (view::card("", nodes.table(visit, &layout)))
        (view::card("Replica moves in progress", moves))
    };
    Ok(live(visit, "Brokers", content))
}

pub(super) async fn show(visit: &Visit<'_>) -> Outcome {
    let pool = visit.pool();
    let mut layout = Layout::read(pool, Some(&[])).await?;
    let id = visit.text("id").parse().ok().filter(|id| layout.brokers.contains_key(id));
    let id: i32 = id.ok_or_else(|| missing("No broker with this id is running."))?;
    layout.brokers.retain(|other, _| *other == id);

    let title = format!("Node {id}");
    let address = html! { code { (Text(&layout.brokers[&id].address.to_string())) } };
    let top = html! {
        (heading(Some(("./brokers", "Brokers")), &title, address))
        (view::tabs(visit, &broker_link(id), &[("", "Log dirs"), ("configs", "Configs")]))
    };
    if visit.text("tab") == "configs" {
        let configs = configs::list(visit, Owner::Broker(id)).await;
        return Ok(still(visit, &title, html! { (top) (configs) }));
    }
    let (mut dirs, mut activities) = join(layout.log_dirs(pool, None), layout.activities(pool)).await;
    let dirs = dirs.remove(&id).unwrap_or_else(|| Ok(Vec::new()));
    let scrubbing = activities.remove(&id).and_then(Result::ok).unwrap_or_default().scrubbing;
    let dirs = dirs.map_or_else(|error| view::card("", view::failure(&error)), |dirs| log_dirs(&dirs));
    Ok(live(visit, &title, html! { (top) (corruption(&scrubbing)) (dirs) }))
}

/// Renders the corruption that is not repaired yet, and the last repairs. It is empty if the broker has neither.
fn corruption(Scrubbing { corrupt, repairs, .. }: &Scrubbing) -> Markup {
    let rows = html! {
        @for it in corrupt { tr {
            td { (Text(&it.topic)) } td.number { (it.partition) }
            td { (badge("bad", "not repaired")) } td { (Text(&it.reason)) }
        } }
        @for it in repairs.iter().rev() { tr {
            td { (Text(&it.topic)) } td.number { (it.partition) } td { (time(it.time_ms)) } td { (Text(&it.reason)) }
        } }
    };
    html! { @if !corrupt.is_empty() || !repairs.is_empty() {
        (view::card("Corruption", view::table(&["Topic", ">Partition", "Repaired", "Cause"], rows, Markup::default())))
    } }
}

fn log_dirs(dirs: &[DescribeLogDirsResult]) -> Markup {
    let dir_rows = html! {
        @for dir in dirs { tr {
            td { code { (Text(&dir.log_dir)) } }
            td { @match ResponseError::try_from_code(dir.error_code) {
                None => (badge("good", "online")),
                Some(code) => { (badge("bad", "offline")) " " (Lines(&Error::new(code, None).message)) },
            } }
            td.number { (count(dir.topics.iter().map(|topic| topic.partitions.len()).sum::<usize>())) }
            td.number { (bytes(data_bytes(dir))) }
            td.number { @if dir.total_bytes > 0 { (bytes(dir.usable_bytes as f64)) } }
            td { @if dir.total_bytes > 0 { (disk(dir)) } }
        } }
    };

    let topics = dirs.iter().flat_map(|dir| dir.topics.iter().map(move |topic| (dir, topic)));
    let mut replicas: Vec<_> =
        topics.flat_map(|(dir, topic)| topic.partitions.iter().map(move |replica| (dir, topic, replica))).collect();
    replicas.sort_by_key(|(.., replica)| std::cmp::Reverse(replica.partition_size));
    let (largest, more) = view::first(&replicas);
    let replica_rows = html! {
        @for (dir, topic, replica) in largest { tr {
            td { a.name href=(link("topic", &[("name", &topic.name)])) { (Text(&topic.name)) } }
            td.number { (replica.partition_index) }
            td.number { (bytes(replica.partition_size as f64)) }
            td { code { (Text(&dir.log_dir)) } @if replica.is_future_key { " " (badge("warn", "being copied")) } }
        } }
    };

    let no_dirs = view::empty("No log dirs", "The broker reported no log dirs.");
    let replicas =
        view::table(&["Topic", ">Partition", ">Size", "Log dir"], replica_rows, view::empty("No replicas", ""));
    html! {
        (view::card("", view::table(&["Path", "State", ">Replicas", ">Data", ">Free", "Disk"], dir_rows, no_dirs)))
        (view::card("Largest replicas", html! { (replicas) (more) }))
    }
}

fn data_bytes(dir: &DescribeLogDirsResult) -> f64 {
    dir.topics.iter().flat_map(|topic| &topic.partitions).map(|replica| replica.partition_size as f64).sum()
}

fn disk(dir: &DescribeLogDirsResult) -> Markup {
    view::gauge(dir.total_bytes.saturating_sub(dir.usable_bytes), dir.total_bytes)
}

fn broker_link(id: i32) -> String {
    link("broker", &[("id", &id.to_string())])
}

#[cfg(test)]
mod tests {
    use describe_quorum_response::{PartitionData, ReplicaState};

    use super::*;

    /// A dead controller without the role of a broker looked like a living one.
    #[test]
    fn a_voter_is_marked_if_the_leader_has_not_heard_of_it() {
        let voter =
            |(id, time): (i32, i64)| ReplicaState::default().with_replica_id(id.into()).with_last_fetch_timestamp(time);
        let voters = [(1, 60_000), (2, 59_000), (3, 15_000), (4, -1)].map(voter);
        let quorum = PartitionData::default().with_leader_id(1.into()).with_current_voters(voters.into());

        assert_eq!([1, 2, 3, 4].map(|id| lost_contact(&quorum, id)), [None, None, Some(15_000), Some(-1)]);
    }
}
