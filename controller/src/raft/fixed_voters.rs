//! Changes the voters of a static quorum to those in `controller.quorum.voters`, once a majority of the current voters
//! has the same list. Dead voters count toward the total, so a minority never changes the quorum. Pure.

use std::collections::BTreeSet;

use crate::{node::NodeId, peers::profile::Profile};

/// The leader's next action on the voters.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Propose these voters.
    Change(BTreeSet<NodeId>),
    /// Transfer the leadership to one of these voters: the leader's configuration lacks their addresses, or the leader
    /// is to be removed.
    HandOver(BTreeSet<i32>),
}

/// The next step of `leader`, if there is one. `caught_up` are the members that run and have the log.
pub(crate) fn next_step(
    leader: NodeId,
    voters: &BTreeSet<NodeId>,
    caught_up: &BTreeSet<NodeId>,
    profile: impl Fn(i32) -> Option<Profile>,
) -> Option<Step> {
    let ids = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.id).collect::<BTreeSet<i32>>();
    let lists: Vec<BTreeSet<i32>> = voters.iter().filter_map(|voter| Some(profile(voter.id)?.voters)).collect();
    let is_agreed = |list: &&BTreeSet<i32>| lists.iter().filter(|other| other == list).count() > voters.len() / 2;
    let list = lists.iter().find(is_agreed).filter(|list| !list.is_empty() && **list != ids(voters))?;

    let agrees = |id: &i32| list.contains(id) && profile(*id).is_some_and(|it| it.is_controller && it.voters == *list);
    if !agrees(&leader.id) {
        return Some(Step::HandOver(ids(voters).into_iter().filter(agrees).collect()));
    }

    let mut next = voters.clone();
    for node in caught_up.iter().filter(|node| agrees(&node.id)) {
        if !ids(&next).contains(&node.id) {
            next.insert(*node);
        }
    }
    // An old voter leaves only when all new ones vote: until then it may be the one that keeps the majority.
    if list.is_subset(&ids(&next)) {
        next.retain(|voter| list.contains(&voter.id));
    }
    // The change also needs a majority of the new voters. Without one the quorum would stall.
    let can_commit = next.intersection(caught_up).count() > next.len() / 2;
    (next != *voters && can_commit).then_some(Step::Change(next))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId::from).collect()
    }

    /// The step of leader 1. Each of `files` is a node with the list in its file.
    fn step(voters: &[u64], caught_up: &[u64], files: &[(i32, &[i32])]) -> Option<Step> {
        let profile = |id| {
            let (_, list) = files.iter().find(|(node, _)| *node == id)?;
            Some(Profile {
                is_controller: list.contains(&id),
                voters: list.iter().copied().collect(),
                ..Profile::default()
            })
        };
        next_step(NodeId::from(1), &nodes(voters), &nodes(caught_up), profile)
    }

    const OLD: &[i32] = &[1, 2, 3];
    const NEW: &[i32] = &[1, 2, 4];

    #[test]
    fn a_dead_voter_is_replaced_once_its_successor_has_the_log() {
        let files = [(1, NEW), (2, NEW), (4, NEW)];
        assert_eq!(step(&[1, 2, 3], &[1, 2], &files), None);
        assert_eq!(step(&[1, 2, 3], &[1, 2, 4], &files), Some(Step::Change(nodes(&[1, 2, 4]))));
        assert_eq!(step(&[1, 2, 4], &[1, 2, 4], &files), None);
    }

    #[test]
    fn a_minority_changes_nothing_and_the_dead_are_counted() {
        assert_eq!(step(&[1, 2, 3], &[1, 2, 4], &[(1, NEW), (2, OLD), (4, NEW)]), None);
        assert_eq!(step(&[1, 2, 3], &[1], &[(1, &[1])]), None);
        assert_eq!(
            step(&[1, 2, 3], &[1, 2, 3], &[(1, &[1]), (2, &[]), (3, &[])]),
            None,
            "files without a list say nothing"
        );
    }

    #[test]
    fn a_list_is_shortened_only_to_voters_that_can_commit() {
        assert_eq!(step(&[1, 2, 3], &[1, 2], &[(1, &[1]), (2, &[1])]), Some(Step::Change(nodes(&[1]))));
        assert_eq!(step(&[1, 2, 3], &[1, 2], &[(1, &[1, 3]), (2, &[1, 3])]), None, "3 is down");
    }

    #[test]
    fn a_quorum_grows_by_each_node_that_is_ready() {
        let files = [(1, OLD), (2, OLD), (3, OLD)];
        assert_eq!(step(&[1], &[1, 3], &files), Some(Step::Change(nodes(&[1, 3]))));
        assert_eq!(step(&[1], &[1, 2], &[(1, OLD), (2, &[1])]), None, "2 is still only a broker");
    }

    #[test]
    fn a_leader_with_another_list_or_without_a_place_in_it_hands_over() {
        let list: &[i32] = &[2, 3, 4];
        for own in [OLD, list] {
            let files = [(1, own), (2, list), (3, list)];
            assert_eq!(step(&[1, 2, 3], &[1, 2, 3], &files), Some(Step::HandOver([2, 3].into())));
        }
    }
}
