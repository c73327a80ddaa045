//! The assignor `sticky`: balances the number of stateful tasks, and then that of all tasks. It leaves a task where its
//! state is as far as that allows.
//!
//! A process never gets a task twice. Source: `StickyTaskAssignor`, which breaks ties by the order of its hash tables; here
//! the first process and the first member win.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_protocol::messages::streams_group::{Assignment, TaskIds, TaskOffset};

use crate::group::modern::grouped;
use crate::group::record::streams::{Current, HeldTasks};

/// The assignor's name, as StreamsGroupDescribe tells it.
pub(super) const NAME: &str = "sticky";

/// The index of a subtopology, and a partition.
type Task = (usize, i32);

/// What the assignor knows of a subtopology.
#[derive(Clone, Copy, Debug)]
pub(super) struct SubtopologySpec<'a> {
    pub(super) id: &'a Arc<str>,
    pub(super) tasks: i32,
    pub(super) is_stateful: bool,
}

/// What the assignor knows of a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberSpec<'a> {
    pub(super) process_id: &'a str,
    /// The tasks that it has now.
    pub(super) current: Option<&'a Current>,
    /// The tasks that it has local state for.
    pub(super) offsets: &'a [TaskOffset],
}

/// The tasks of each member, in the order of `members`. `subtopologies` are sorted by their ids.
pub(super) fn assign(
    subtopologies: &[SubtopologySpec<'_>],
    members: &[MemberSpec<'_>],
    standbys: usize,
) -> Vec<Assignment> {
    let parts = subtopologies.iter().enumerate();
    let mut tasks: Vec<Task> = parts.flat_map(|(index, part)| (0..part.tasks).map(move |it| (index, it))).collect();
    tasks.sort_by_key(|(subtopology, partition)| (*partition, *subtopology));
    let (stateful, stateless): (Vec<Task>, Vec<Task>) =
        tasks.iter().partition(|task| subtopologies[task.0].is_stateful);

    let previous = Previous::of(subtopologies, members);
    let mut loads = Loads::new(members, stateful.len(), stateless.len(), standbys);
    // Stateful tasks come first: their quota is compared with a member's whole load.
    loads.assign_active(stateful.clone(), Role::StatefulActive, &previous);
    loads.assign_active(stateless, Role::StatelessActive, &previous);
    loads.assign_standby(stateful, standbys, &previous);

    let task_ids = |tasks: BTreeSet<Task>| {
        let named = |(index, partitions): (usize, _)| TaskIds {
            subtopology_id: Arc::clone(subtopologies[index].id),
            partitions,
        };
        grouped(tasks).map(named).collect()
    };
    let assignment = |member: Member| Assignment {
        active_tasks: task_ids(member.active),
        standby_tasks: task_ids(member.standby),
        warmup_tasks: Vec::new(),
    };
    loads.members.into_iter().map(assignment).collect()
}

/// The members that have each task.
struct Previous {
    active: BTreeMap<Task, usize>,
    /// Members with a standby come before those that only have local state. Among each, higher offsets come first.
    standby: BTreeMap<Task, Vec<usize>>,
}

impl Previous {
    fn of(subtopologies: &[SubtopologySpec<'_>], members: &[MemberSpec<'_>]) -> Self {
        let index_of = |id: &Arc<str>| subtopologies.binary_search_by(|part| part.id.cmp(id)).ok();
        let each = |tasks: &HeldTasks| {
            let index = index_of(&tasks.subtopology_id);
            tasks.partitions.iter().filter_map(|partition| Some((index?, *partition))).collect::<Vec<Task>>()
        };

        let (mut active, mut ranked) = (BTreeMap::new(), Vec::new());
        for (member, spec) in members.iter().enumerate() {
            let offset = |it: &TaskOffset| Some(((index_of(&it.subtopology_id)?, it.partition), it.offset));
            let mut offsets: BTreeMap<Task, i64> = spec.offsets.iter().filter_map(offset).collect();
            if let Some(current) = spec.current {
                for task in current.active_tasks.iter().flat_map(each) {
                    active.insert(task, member);
                }
                for task in current.standby_tasks.iter().flat_map(each) {
                    ranked.push((task, Reverse((true, offsets.remove(&task).unwrap_or(0))), member));
                }
            }
            ranked.extend(offsets.into_iter().map(|(task, offset)| (task, Reverse((false, offset)), member)));
        }
        ranked.sort_unstable();
        Self { active, standby: grouped(ranked.into_iter().map(|(task, _, member)| (task, member))).collect() }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    StatefulActive,
    StatelessActive,
    Standby,
}

#[derive(Default)]
struct Member {
    process: usize,
    active: BTreeSet<Task>,
    standby: BTreeSet<Task>,
}

impl Member {
    fn load(&self) -> usize {
        self.active.len() + self.standby.len()
    }
}

#[derive(Default)]
struct Process {
    tasks: BTreeSet<Task>,
    stateless_tasks: usize,
    /// Its members by their load.
    members: BTreeSet<(usize, usize)>,
}

impl Process {
    fn load(&self) -> u64 {
        self.per_member(self.tasks.len())
    }

    /// Of two processes with equal loads, the one with more stateful tasks gets the next stateless task.
    fn rank(&self) -> (u64, u64) {
        (self.load(), self.per_member(self.stateless_tasks))
    }

    /// The bits of numbers that are not negative sort as the numbers do.
    fn per_member(&self, tasks: usize) -> u64 {
        (tasks as f64 / self.members.len() as f64).to_bits()
    }
}

/// The tasks that are left for the members that are not full.
struct Quota {
    tasks: usize,
    members: usize,
}

impl Quota {
    fn per_member(&self) -> usize {
        if self.members == 0 { 0 } else { self.tasks.div_ceil(self.members) }
    }

    /// A member has reached `load`.
    fn note(&mut self, load: usize) {
        if load == self.per_member() {
            self.members -= 1;
            self.tasks -= load;
        }
    }
}

/// The assignment so far.
struct Loads {
    members: Vec<Member>,
    processes: Vec<Process>,
    /// The processes by their rank.
    by_load: BTreeSet<((u64, u64), usize)>,
    stateful_quota: Quota,
    active_quota: Quota,
    total_quota: Quota,
}

impl Loads {
    fn new(specs: &[MemberSpec<'_>], stateful: usize, stateless: usize, standbys: usize) -> Self {
        let (mut indexes, mut members, mut processes) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (index, spec) in specs.iter().enumerate() {
            let process = *indexes.entry(spec.process_id).or_insert(processes.len());
            if process == processes.len() {
                processes.push(Process::default());
            }
            processes[process].members.insert((0, index));
            members.push(Member { process, ..Member::default() });
        }
        let quota = |tasks| Quota { tasks, members: specs.len() };
        Self {
            by_load: processes.iter().map(Process::rank).zip(0..).collect(),
            members,
            processes,
            stateful_quota: quota(stateful),
            active_quota: quota(stateful + stateless),
            total_quota: quota(stateful.saturating_mul(standbys).saturating_add(stateful + stateless)),
        }
    }

    /// A task goes to its previous owner, else to a member with its state, else to the process with the least load.
    fn assign_active(&mut self, mut tasks: Vec<Task>, role: Role, previous: &Previous) {
        tasks.retain(|task| !self.offer(*task, role, previous.active.get(task).copied()));
        tasks.retain(|task| !self.offer(*task, role, self.previous_standby(*task, role, previous)));

        tasks.sort_unstable();
        for task in tasks {
            self.add_to_least_loaded(task, role);
        }
    }

    fn assign_standby(&mut self, tasks: Vec<Task>, standbys: usize, previous: &Previous) {
        let mut unplaced = BTreeMap::new();
        for task in tasks.into_iter().rev() {
            let mut wanted = standbys;
            while wanted > 0
                && (self.offer(task, Role::Standby, previous.active.get(&task).copied())
                    || self.offer(task, Role::Standby, self.previous_standby(task, Role::Standby, previous)))
            {
                wanted -= 1;
            }
            unplaced.insert(task, wanted.min(self.processes.len()));
        }

        for (task, wanted) in unplaced.into_iter().rev() {
            for _ in 0..wanted {
                self.add_to_least_loaded(task, Role::Standby);
            }
        }
    }

    /// The first member that has state of the task and can take it. A later one wins if both it and its process have
    /// less load.
    fn previous_standby(&self, task: Task, role: Role, previous: &Previous) -> Option<usize> {
        let members = previous.standby.get(&task)?.iter().copied();
        let free = members.filter(|member| self.can_take(task, role, *member));
        free.reduce(|best, member| {
            let has_less_load = self.process_of(member).load() < self.process_of(best).load()
                && self.members[member].load() < self.members[best].load();
            if has_less_load { member } else { best }
        })
    }

    /// Gives the task to the member if that can take it. Returns whether it did.
    fn offer(&mut self, task: Task, role: Role, member: Option<usize>) -> bool {
        let member = member.filter(|member| self.can_take(task, role, *member));
        member.map(|member| self.add(task, role, member)).is_some()
    }

    /// Whether the member is below its quota, and its process lacks the task.
    fn can_take(&self, task: Task, role: Role, member: usize) -> bool {
        let quota = match role {
            Role::StatefulActive => &self.stateful_quota,
            Role::StatelessActive => &self.active_quota,
            Role::Standby => &self.total_quota,
        };
        self.members[member].load() < quota.per_member() && !self.process_of(member).tasks.contains(&task)
    }

    fn add_to_least_loaded(&mut self, task: Task, role: Role) {
        let process =
            self.by_load.iter().map(|(_, index)| &self.processes[*index]).find(|it| !it.tasks.contains(&task));
        if let Some(&(_, member)) = process.and_then(|process| process.members.first()) {
            self.add(task, role, member);
        }
    }

    fn add(&mut self, task: Task, role: Role, index: usize) {
        let member = &mut self.members[index];
        let process = &mut self.processes[member.process];
        self.by_load.remove(&(process.rank(), member.process));
        process.members.remove(&(member.load(), index));

        process.tasks.insert(task);
        if role == Role::Standby {
            member.standby.insert(task);
        } else {
            member.active.insert(task);
            self.active_quota.note(member.load());
        }
        match role {
            Role::StatefulActive => self.stateful_quota.note(member.load()),
            Role::StatelessActive => process.stateless_tasks += 1,
            Role::Standby => {}
        }
        self.total_quota.note(member.load());

        process.members.insert((member.load(), index));
        self.by_load.insert((process.rank(), member.process));
    }

    fn process_of(&self, member: usize) -> &Process {
        &self.processes[self.members[member].process]
    }
}
