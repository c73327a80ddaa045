//! Evaluates the description of a mirror: whether records, groups, configs and ACLs equal those of the source. The
//! commands, the doctor, the console and the metrics use it.
//!
//! A comparison that no broker reports counts as `NotSeen`.

use crate::api::Comparison::{self, Different, Equal, NotSeen};
use crate::api::{Group, Mirror, State, Topic};

const NOT_REPORTED: &str = "no broker has reported a comparison with the source cluster";

/// A kind of data that a mirror copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Records,
    Groups,
    Configs,
    Acls,
}

impl Subject {
    pub const ALL: [Self; 4] = [Self::Records, Self::Groups, Self::Configs, Self::Acls];

    /// The name in messages and labels.
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Groups => "groups",
            Self::Configs => "configs",
            Self::Acls => "ACLs",
        }
    }
}

/// Data that the mirror could not compare between the clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unseen {
    pub subject: Subject,
    /// The topic or the group. `None` stands for all.
    pub name: Option<String>,
    /// Why it was not seen.
    pub reason: String,
}

impl std::fmt::Display for Unseen {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { subject, name, reason } = self;
        match (subject, name) {
            (Subject::Groups, Some(name)) => write!(formatter, "group {name}: {reason}"),
            (_, Some(name)) => write!(formatter, "{} of {name}: {reason}", subject.name()),
            (_, None) => write!(formatter, "{}: {reason}", subject.name()),
        }
    }
}

impl Mirror {
    /// Lists the data that the mirror should copy, but could not compare.
    pub fn unseen(&self) -> Vec<Unseen> {
        let reported = |it: &Option<Comparison>| it.clone().unwrap_or_else(|| NotSeen(NOT_REPORTED.to_owned()));
        let takes_acls =
            self.config.get("mirror.acl.include").and_then(Option::as_deref).is_none_or(|it| !it.trim().is_empty());
        let mut all = Vec::new();
        if !self.topics.is_empty() {
            all.push((Subject::Groups, None, reported(&self.group_list)));
        }
        if takes_acls && self.topics.iter().any(Topic::follows_metadata) {
            all.push((Subject::Acls, None, reported(&self.acls)));
        }
        all.extend(self.groups.iter().map(|group| (Subject::Groups, Some(&group.name), group.offsets())));
        all.extend(self.topics.iter().map(|topic| (Subject::Records, Some(&topic.name), topic.records())));
        for topic in self.topics.iter().filter(|topic| topic.follows_metadata()) {
            let configs = if topic.is_copied() { reported(&topic.configs) } else { held(topic.state) };
            all.push((Subject::Configs, Some(&topic.name), configs));
        }

        let unseen = all.into_iter().filter_map(|(subject, name, comparison)| match comparison {
            NotSeen(reason) => Some(Unseen { subject, name: name.cloned(), reason }),
            Equal | Different(_) => None,
        });
        unseen.collect()
    }
}

impl Topic {
    /// Whether the copy ends where the source does. After the stop: whether the source ends at the stop offsets.
    pub fn records(&self) -> Comparison {
        if matches!(self.state, State::Paused | State::Failed) {
            return held(self.state);
        }
        let copied = self.partitions.iter().filter(|it| self.state != State::Stopped || it.stop_offset.is_some());
        let missing = copied.map(|partition| {
            let progress = partition.progress.as_ref()?;
            if partition.stop_offset.is_some() { progress.late_records } else { progress.lag_records }
        });
        let missing: Vec<Option<i64>> = missing.collect();
        let sum = missing.iter().flatten().copied().fold(0, i64::saturating_add);
        match missing.iter().filter(|it| it.is_none()).count() {
            0 if sum == 0 => Equal,
            0 => Different(format!("the source has {sum} more")),
            unknown => NotSeen(format!("the source's end offset is unknown in {}", partitions(unknown))),
        }
    }

    fn follows_metadata(&self) -> bool {
        self.state != State::Stopped && !self.is_ending
    }
}

impl Group {
    /// Whether the group has the source's offsets here. Each text continues a sentence about the group.
    pub fn offsets(&self) -> Comparison {
        let age = format!("{:.1} s ago", self.age_ms as f64 / 1000.0);
        if self.is_unseen {
            return NotSeen(format!("was last seen at the source {age}"));
        }

        let mut differences = Vec::new();
        if self.has_members {
            differences.push("has members here, so its offsets are not copied from the source cluster".to_owned());
        } else {
            if self.partitions_behind > 0 {
                differences.push(format!("is behind the source in {}", partitions(self.partitions_behind)));
            }
            if self.partitions_ahead > 0 {
                let count = partitions(self.partitions_ahead);
                differences.push(format!(
                    "is ahead of the source in {count}: it has consumed on this cluster, or was reset at the source"
                ));
            }
        }
        if self.partitions_not_copied > 0 {
            let (count, topics) = (partitions(self.partitions_not_copied), self.topics_not_copied.join(", "));
            let topics = if topics.is_empty() { topics } else { format!(" ({topics})") };
            let others = if differences.is_empty() {
                format!("; its other offsets matched the source {age}")
            } else {
                String::new()
            };
            differences.push(format!("gets no offset in {count} that the mirror does not copy{topics}{others}"));
        }
        if differences.is_empty() { Equal } else { Different(differences.join("; it ")) }
    }
}

fn held(state: State) -> Comparison {
    NotSeen(format!("the topic is {}", state.name()))
}

fn partitions(count: usize) -> String {
    format!("{count} partition{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{Partition, Progress};

    fn seen() -> Mirror {
        let progress = Some(Progress { lag_records: Some(0), ..Progress::default() });
        let partitions = vec![Partition { progress, ..Partition::default() }];
        let topic = Topic { name: "t".to_owned(), partitions, configs: Some(Equal), ..Topic::default() };
        let groups = vec![Group { name: "g".to_owned(), ..Group::default() }];
        Mirror { topics: vec![topic], groups, group_list: Some(Equal), acls: Some(Equal), ..Mirror::default() }
    }

    fn unseen(change: impl FnOnce(&mut Mirror)) -> Vec<String> {
        let mut mirror = seen();
        change(&mut mirror);
        mirror.unseen().iter().map(|it| it.to_string().split(':').next().unwrap().to_owned()).collect()
    }

    #[test]
    fn what_no_broker_reports_is_not_seen() {
        assert!(unseen(|_| {}).is_empty());
        assert_eq!(unseen(|it| it.acls = None), ["ACLs"]);
        assert_eq!(unseen(|it| it.group_list = None), ["groups"]);
        assert_eq!(unseen(|it| it.groups[0].is_unseen = true), ["group g"]);
        assert_eq!(unseen(|it| it.topics[0].configs = None), ["configs of t"]);
        assert_eq!(unseen(|it| it.topics[0].partitions[0].progress = None), ["records of t"]);
        assert_eq!(unseen(|it| it.topics[0].state = State::Paused), ["records of t", "configs of t"]);
    }

    #[test]
    fn what_the_mirror_does_not_copy_is_not_missed() {
        let without_acls = |it: &mut Mirror| {
            it.acls = None;
            it.config.insert("mirror.acl.include".to_owned(), Some(String::new()));
        };
        let ending = |it: &mut Mirror| (it.acls, it.topics[0].configs, it.topics[0].is_ending) = (None, None, true);
        assert!(unseen(without_acls).is_empty() && unseen(ending).is_empty());
    }

    #[test]
    fn a_group_shows_all_its_differences() {
        let topics_not_copied = vec!["refunds".to_owned()];
        let group = Group {
            partitions_behind: 1,
            partitions_ahead: 2,
            partitions_not_copied: 3,
            topics_not_copied,
            ..Group::default()
        };
        let Different(text) = group.offsets() else { panic!("it differs") };
        for part in [
            "behind the source in 1",
            "ahead of the source in 2",
            "3 partitions that the mirror does not copy (refunds)",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}
