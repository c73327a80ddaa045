//! The JSON files of reassignments, and proposals for new ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display},
};

use milena_client::{TopicPartition, reassignments::Assignment};
use serde_json::{Value, from_value};

use crate::{
    json_file::{Entry, JsonFile},
    shell::End,
};

/// In `log_dirs`: the broker chooses.
const ANY_DIR: &str = "any";

/// A partition on one broker.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica {
    pub(super) broker: i32,
    pub(super) partition: TopicPartition,
}

impl Display for Replica {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}", self.partition, self.broker)
    }
}

/// The current or the desired brokers and log dirs of replicas.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) assignment: Assignment,
    pub(super) dirs: BTreeMap<Replica, String>,
}

impl Plan {
    pub(super) fn read(file: &JsonFile) -> Result<Self, End> {
        file.check_version()?;
        let entries = file.partitions()?;
        if let Some(twice) = duplicates(entries.iter().map(|(partition, _)| partition), ",") {
            return Err(End::failed(format!("Partition reassignment contains duplicate topic partitions: {twice}")));
        }
        let mut plan = Self::default();
        for (partition, entry) in entries {
            let brokers: Vec<i32> = entry.field("replicas", "a list of numbers", |it| from_value(it.clone()).ok())?;
            let dirs: Option<Vec<String>> =
                entry.field("log_dirs", "a list of strings", |it| from_value(it.clone()).ok())?;
            if let Some(dirs) = dirs.as_ref().filter(|dirs| dirs.len() != brokers.len()) {
                return Err(End::failed(format!(
                    "Size of replicas list {brokers:?} is different from size of log dirs list [{}] for partition {partition}",
                    dirs.join(", ")
                )));
            }
            let chosen = replicas(&partition, &brokers).zip(dirs.unwrap_or_default());
            plan.dirs.extend(chosen.filter(|(_, dir)| dir != ANY_DIR));
            plan.assignment.insert(partition, brokers);
        }
        Ok(plan)
    }

    /// Refuses a plan that cannot be executed.
    pub(super) fn check(&self) -> Result<(), End> {
        let repeated = self.assignment.iter().filter_map(|(partition, brokers)| {
            Some(format!("{partition} contains multiple entries for {}", duplicates(brokers, ",")?))
        });
        match &*joined(repeated, ". ") {
            _ if self.assignment.is_empty() => Err(End::failed("Partition reassignment list cannot be empty")),
            _ if self.assignment.values().any(Vec::is_empty) => {
                Err(End::failed("Partition replica list cannot be empty"))
            }
            "" => Ok(()),
            repeated => {
                Err(End::failed(format!("Partition replica lists may not contain duplicate entries: {repeated}")))
            }
        }
    }

    pub(super) fn topics(&self) -> BTreeSet<&str> {
        self.assignment.keys().map(|partition| &*partition.topic).collect()
    }

    pub(super) fn brokers(&self) -> BTreeSet<i32> {
        self.assignment.values().flatten().copied().collect()
    }
}

/// One line of JSON, with the keys in Kafka's order.
impl Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.assignment.iter().map(|(partition, brokers)| {
            let dirs: Value =
                replicas(partition, brokers).map(|it| self.dirs.get(&it).map_or(ANY_DIR, String::as_str)).collect();
            let (topic, index, brokers) = (Value::from(&*partition.topic), partition.partition, joined(brokers, ","));
            format!(r#"{{"topic":{topic},"partition":{index},"replicas":[{brokers}],"log_dirs":{dirs}}}"#)
        });
        write!(formatter, r#"{{"version":1,"partitions":[{}]}}"#, joined(entries, ","))
    }
}

pub(super) fn replicas(partition: &TopicPartition, brokers: &[i32]) -> impl Iterator<Item = Replica> {
    brokers.iter().map(|broker| Replica { broker: *broker, partition: partition.clone() })
}

/// The topics in the file of `--topics-to-move-json-file`.
pub(super) fn topics_to_move(file: &JsonFile) -> Result<BTreeSet<&str>, End> {
    file.check_version()?;
    let topics: Vec<&str> = file.entries("topics")?.iter().map(Entry::topic).collect::<Result<_, _>>()?;
    match duplicates(&topics, ", ") {
        Some(twice) => Err(End::failed(format!("List of topics to reassign contains duplicate entries: [{twice}]"))),
        None => Ok(topics.into_iter().collect()),
    }
}

/// Spreads the partitions over these brokers, each given with its rack. The brokers lead in turn. A follower goes to the
/// rack with the fewest replicas of its partition, and there to the broker with the fewest followers.
pub(super) fn propose(current: &Assignment, brokers: &[(i32, Option<&str>)]) -> Result<Assignment, End> {
    let count = brokers.len();
    if let Some(factor) = current.values().map(|replicas| replicas.len().max(1)).find(|factor| *factor > count) {
        return Err(End::failed(format!(
            "The target replication factor of {factor} cannot be reached because only {count} broker(s) are registered or \
             some brokers have all their log directories cordoned."
        )));
    }
    let mut followers = vec![0; count];
    let proposal = current.iter().enumerate().map(|(turn, (partition, replicas))| {
        let mut chosen = vec![turn % count];
        while chosen.len() < replicas.len() {
            let in_rack = |broker: usize| chosen.iter().filter(|other| brokers[**other].1 == brokers[broker].1).count();
            // The start shifts with each round, so that a leader does not always have the same followers.
            let free = (0..count).map(|step| (turn + turn / count + step) % count).filter(|it| !chosen.contains(it));
            let follower = free.min_by_key(|it| (in_rack(*it), followers[*it])).expect("there are enough brokers");
            followers[follower] += 1;
            chosen.push(follower);
        }
        (partition.clone(), chosen.into_iter().map(|broker| brokers[broker].0).collect())
    });
    Ok(proposal.collect())
}

/// The items that occur more than once, if any do.
pub(super) fn duplicates<T: Ord + Copy + Display>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
) -> Option<String> {
    let mut seen = BTreeSet::new();
    let twice: BTreeSet<T> = items.into_iter().filter(|item| !seen.insert(*item)).collect();
    (!twice.is_empty()).then(|| joined(twice, separator))
}

pub(super) fn joined(items: impl IntoIterator<Item: Display>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// The plural ending of a noun for this count.
pub(super) fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_uses_all_racks_and_loads_brokers_evenly() {
        let current = (0..12).map(|index| (TopicPartition::new("t", index), vec![8, 9])).collect();
        let brokers = [(1, Some("a")), (2, Some("a")), (3, Some("b")), (4, Some("b"))];
        let proposal = propose(&current, &brokers).unwrap();
        assert!(proposal.values().all(|replicas| (replicas[0] < 3) != (replicas[1] < 3)));
        for (id, _) in brokers {
            assert_eq!(
                [0, 1].map(|position| proposal.values().filter(|replicas| replicas[position] == id).count()),
                [3, 3]
            );
        }
        assert!(propose(&current, &brokers[..1]).is_err());
    }

    #[test]
    fn a_plan_is_written_as_it_is_read() {
        let text =
            r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","/d"]}]}"#;
        assert_eq!(Plan::read(&JsonFile::parse("", text).unwrap()).unwrap().to_string(), text);
    }

    #[test]
    fn files_are_read_as_kafka_reads_them() {
        crate::accepted::check("reassignment", |text| {
            let plan = Plan::read(&JsonFile::parse("", text).ok()?).ok()?;
            let replicas = plan.assignment.iter().map(|(partition, brokers)| format!("{partition} {brokers:?}"));
            Some(replicas.chain(plan.dirs.iter().map(|(replica, dir)| format!("{replica} {dir}"))).collect())
        });
        crate::accepted::check("topics-to-move", |text| {
            Some(topics_to_move(&JsonFile::parse("", text).ok()?).ok()?.into_iter().map(str::to_owned).collect())
        });
    }
}
