//! Judges a group by what its applications saw. One process prints all events of a group, so their order is the real one.
//!
//! A member owns a partition from the beginning of its assignment callback to the end of its revocation callback.

use std::collections::BTreeSet;

use crate::Outcome;

/// The state of one group, as its members have reported it.
pub(super) struct Ledger {
    partitions: Vec<Partition>,
    closed: BTreeSet<String>,
    /// All events but the reads.
    pub(super) history: Vec<String>,
}

#[derive(Clone, Default)]
struct Partition {
    owner: Option<String>,
    /// The owner is inside its revocation callback.
    is_revoking: bool,
    /// The offset after the record that was read last.
    position: i64,
    /// The position at the last successful commit.
    committed: i64,
    /// A commit has failed since the last read, so the next owner may go back to `committed`.
    may_rewind: bool,
}

impl Ledger {
    pub(super) fn new(partitions: usize) -> Self {
        Self { partitions: vec![Partition::default(); partitions], closed: BTreeSet::new(), history: Vec::new() }
    }

    /// Takes the next line, `MEMBER EVENT`, and fails if it breaks a promise. The events are:
    ///
    /// - `assigned`, `revoking`, `revoked` and `lost`, each with partitions;
    /// - `read PARTITION OFFSET`;
    /// - `commit-failed`, `warned` and `died`, each with an error;
    /// - `closed`.
    pub(super) fn note(&mut self, line: &str) -> Outcome {
        let words: Vec<&str> = line.split_whitespace().collect();
        if words.get(1) != Some(&"read") {
            self.history.push(line.to_owned());
        }

        match words[..] {
            [member, "read", index, offset] => self.owned(member, index)?.read(offset.parse()?, index)?,
            [member, "assigned", ref indexes @ ..] => {
                for index in indexes {
                    if let Some(owner) = self.partition(index)?.owner.replace(member.to_owned()) {
                        return Err(format!("partition {index} has two owners: {owner} and {member}").into());
                    }
                }
            }
            [member, "revoking", ref indexes @ ..] => {
                for index in indexes {
                    self.owned(member, index)?.is_revoking = true;
                }
            }
            [member, "commit-failed", ..] => {
                for partition in self.partitions.iter_mut().filter(|it| it.is_revoked_by(member)) {
                    partition.may_rewind = true;
                }
            }
            [member, "revoked", ref indexes @ ..] => {
                for index in indexes {
                    self.owned(member, index)?.release();
                }
            }
            [member, "closed"] => _ = self.closed.insert(member.to_owned()),
            [_, "warned", ..] | [_, "lost"] => {}
            _ => return Err(line.into()),
        }
        Ok(())
    }

    /// Whether each of these members owns an equal share, no partition is left over, and none is being revoked.
    pub(super) fn is_shared_by(&self, members: &[&str]) -> bool {
        let share =
            |member: &str| self.partitions.iter().filter(|it| it.is_owned_by(member) && !it.is_revoking).count();
        members.iter().all(|member| share(member) * members.len() == self.partitions.len())
    }

    pub(super) fn is_revoking(&self, member: &str) -> bool {
        self.partitions.iter().any(|partition| partition.is_revoked_by(member))
    }

    pub(super) fn has_closed(&self, member: &str) -> bool {
        self.closed.contains(member)
    }

    /// Whether all records before this offset were read, in each partition.
    pub(super) fn has_read(&self, end: i64) -> bool {
        self.partitions.iter().all(|partition| partition.position >= end)
    }

    fn partition(&mut self, index: &str) -> Outcome<&mut Partition> {
        self.partitions.get_mut(index.parse::<usize>()?).ok_or_else(|| format!("there is no partition {index}").into())
    }

    fn owned(&mut self, member: &str, index: &str) -> Outcome<&mut Partition> {
        match self.partition(index)? {
            partition if partition.is_owned_by(member) => Ok(partition),
            _ => Err(format!("{member} uses partition {index}, which it does not own").into()),
        }
    }
}

impl Partition {
    fn is_owned_by(&self, member: &str) -> bool {
        self.owner.as_deref() == Some(member)
    }

    fn is_revoked_by(&self, member: &str) -> bool {
        self.is_revoking && self.is_owned_by(member)
    }

    fn read(&mut self, offset: i64, index: &str) -> Outcome {
        let earliest = if self.may_rewind { self.committed } else { self.position };
        if offset < earliest {
            return Err(format!("record {offset} of partition {index} is read twice").into());
        }
        if offset > self.position {
            return Err(format!("record {} of partition {index} is skipped", self.position).into());
        }
        self.position = offset + 1;
        self.may_rewind = false;
        Ok(())
    }

    fn release(&mut self) {
        self.owner = None;
        self.is_revoking = false;
        if !self.may_rewind {
            self.committed = self.position;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Member a owns both partitions, and has read a record of each.
    fn after(lines: &str) -> Outcome<Ledger> {
        let mut ledger = Ledger::new(2);
        let mut lines = ["a assigned 0 1", "a read 0 0", "a read 1 0"].into_iter().chain(lines.split(", "));
        lines.try_for_each(|line| ledger.note(line))?;
        Ok(ledger)
    }

    fn check(lines: &str, fault: &str) {
        assert_eq!(after(lines).err().map(|error| error.to_string()).as_deref(), Some(fault));
    }

    #[test]
    fn a_member_owns_a_partition_until_its_revocation_callback_ends() {
        assert!(after("a revoking 1, a revoked 1, b assigned 1, b read 1 1").is_ok());
        check("b assigned 1", "partition 1 has two owners: a and b");
        check("a revoking 1, b assigned 1", "partition 1 has two owners: a and b");
        check("a revoking 1, a revoked 1, a read 1 1", "a uses partition 1, which it does not own");
        check("b assigned 2", "there is no partition 2");
    }

    #[test]
    fn a_fatal_error_or_a_lost_partition_is_a_fault() {
        assert!(after("a warned the broker is down, b lost").is_ok());
        check("b died GROUP_ID_NOT_FOUND", "b died GROUP_ID_NOT_FOUND");
        check("a lost 0 1", "a lost 0 1");
    }

    #[test]
    fn only_a_failed_commit_excuses_a_second_read() {
        let failed = "a revoking 1, a commit-failed timeout, a revoked 1, b assigned 1, b read 1 0";
        assert!(after(failed).is_ok());
        check(&format!("{failed}, b read 1 0"), "record 0 of partition 1 is read twice");
        check(&format!("{failed}, a read 0 0"), "record 0 of partition 0 is read twice");

        let committed = "a revoking 1, a revoked 1, b assigned 1";
        check(&format!("{committed}, b read 1 0"), "record 0 of partition 1 is read twice");
        check(
            &format!("{committed}, b revoking 1, b commit-failed timeout, b revoked 1, a assigned 1, a read 1 0"),
            "record 0 of partition 1 is read twice",
        );
    }

    #[test]
    fn a_record_that_was_not_read_is_noticed() {
        check("a read 0 2", "record 1 of partition 0 is skipped");
        let ledger = after("a read 0 1").unwrap();
        assert!(ledger.has_read(1) && !ledger.has_read(2));
    }

    #[test]
    fn a_group_has_not_settled_while_a_partition_moves_or_has_no_owner() {
        let is_shared_by = |lines, members: &[&str]| after(lines).unwrap().is_shared_by(members);
        assert!(is_shared_by("a revoking 1, a revoked 1, b assigned 1", &["a", "b"]));
        assert!(!is_shared_by("b assigned", &["a", "b"]));
        assert!(!is_shared_by("a revoking 1", &["a"]));
        assert!(!is_shared_by("a revoking 1, a revoked 1", &["a"]));
    }
}
