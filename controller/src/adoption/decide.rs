//! Decides a node's next step from the states of the other nodes. No IO.
//!
//! The voter with the highest (epoch, end) wins, as in an election. Every committed entry is on a majority of the voters,
//! so the winner of a majority has it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::note::{Digest, Direction, MetadataCopy, Note};

/// The last known state of another node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerState {
    /// The node takes part in a migration.
    Note(Box<Note>),
    /// Milena runs there without metadata.
    Empty,
    /// Milena runs there with metadata. The founder of an adopted cluster is the digest of its choice.
    Milena { founder: Digest, is_adopted: bool, leads: bool },
    /// Apache Kafka runs there, and may lead its quorum in this epoch.
    Kafka { leader_epoch: Option<i32> },
    /// The first connection attempt is in progress.
    Connecting,
    /// The node does not respond, for this reason.
    Silent(String),
}

/// The next step of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Wait for these nodes, each with a reason. A negative id stands for an address whose node is unknown.
    Wait(BTreeMap<i32, String>),
    /// This node has won: create the choice from its copy.
    Propose,
    /// Fetch the choice of the node with this id, and check it.
    Check(i32),
    /// Guard the directories and store the choice.
    Mark,
    /// Apply the stored choice.
    Finish,
    /// The cluster has migrated without this node. After an adoption, the id is that of the quorum's leader.
    Follow(Option<i32>),
    Refuse(String),
}

/// The inputs of a node's decision.
pub(super) struct Situation<'a> {
    pub(super) own: &'a Note,
    /// By node id.
    pub(super) heard: &'a BTreeMap<i32, PeerState>,
    pub(super) gone: &'a BTreeSet<i32>,
    /// A Kafka that leads in this epoch or a later one has this node's metadata.
    pub(super) kafka_epoch_min: i32,
}

impl Situation<'_> {
    pub(super) fn step(&self) -> Step {
        if let Some(step) = self.heard.iter().find_map(|(id, heard)| self.after_the_move(*id, heard)) {
            return step;
        }
        let (own, me) = (self.own, self.own.node.id);
        let Some((winner, copy)) = self.winner() else {
            let absent = self.absent(self.heard.keys().copied());
            return if absent.is_empty() { Step::Refuse(too_few(&[], 1)) } else { Step::Wait(absent) };
        };

        // Only voters get the notes of every node. The other nodes follow the voters.
        let voters = copy.voter_ids();
        let mut awaited = voters.clone();
        if voters.contains(&me) {
            awaited.extend(copy.brokers.iter().copied().chain(self.notes().map(|note| note.node.id)));
        }
        let absent = self.absent(awaited.iter().copied());
        if !absent.is_empty() {
            return Step::Wait(absent);
        }
        if let Some(reason) = self.lacks_majority(copy) {
            // These nodes have reverted an adoption that this node had finished. They have Kafka's metadata.
            let given_up = self
                .notes()
                .filter(|note| note.is_done)
                .map(|note| (note.node.id, "it has been released to Apache Kafka".to_owned()));
            let given_up: BTreeMap<i32, String> = given_up.collect();
            return if given_up.is_empty() { Step::Refuse(reason) } else { Step::Wait(given_up) };
        }

        let chosen = winner.checked.filter(|(source, _)| *source == winner.node.id);
        let Some((_, digest)) = chosen else {
            let waiting = [(
                winner.node.id,
                "it has the newest metadata, but has not offered it to the other nodes yet".to_owned(),
            )];
            return if winner.node.id == me { Step::Propose } else { Step::Wait(waiting.into()) };
        };
        if own.checked != chosen {
            return Step::Check(winner.node.id);
        }

        let behind = |has_reached: &dyn Fn(&Note) -> bool, reason: &str| -> BTreeMap<i32, String> {
            let others = self.notes().filter(|note| note.node.id != me && !note.is_done && !has_reached(note));
            others.filter(|note| awaited.contains(&note.node.id)).map(|it| (it.node.id, reason.to_owned())).collect()
        };
        let unmarked = behind(
            &|note| note.marked == Some(digest),
            "it has not yet marked its log dirs so that Apache Kafka cannot start on them",
        );
        if !voters.contains(&me) {
            let may_mark = own.marked != Some(digest) && winner.marked == Some(digest);
            let waiting = [(winner.node.id, "it is waiting for other nodes".to_owned())];
            return if may_mark { Step::Mark } else { Step::Wait(waiting.into()) };
        }
        if own.marked != Some(digest) {
            let unchecked = behind(&|note| note.checked == chosen, "it has not passed its migration checks yet");
            return if unchecked.is_empty() { Step::Mark } else { Step::Wait(unchecked) };
        }
        if unmarked.is_empty() { Step::Finish } else { Step::Wait(unmarked) }
    }

    /// The next step, if node `id` shows that the migration has happened.
    ///
    /// A node without the choice follows only a leader or a finished release. Any other node may have missed a later move.
    fn after_the_move(&self, id: i32, heard: &PeerState) -> Option<Step> {
        let is_mine = |digest: Digest| self.own.marked == Some(digest);
        match (self.own.direction, heard) {
            (direction, PeerState::Note(note)) if note.is_done && note.direction == direction => match note.marked? {
                digest if is_mine(digest) => Some(Step::Finish),
                _ => (direction == Direction::Release).then_some(Step::Follow(None)),
            },
            (Direction::Adoption, PeerState::Milena { founder, .. }) if is_mine(*founder) => Some(Step::Finish),
            (Direction::Adoption, PeerState::Milena { leads: true, is_adopted: true, .. }) => {
                Some(Step::Follow(Some(id)))
            }
            (Direction::Adoption, PeerState::Milena { leads: true, .. }) => Some(Step::Refuse(NOT_ADOPTED.to_owned())),
            (Direction::Release, PeerState::Kafka { leader_epoch }) => {
                (*leader_epoch >= Some(self.kafka_epoch_min)).then_some(Step::Follow(None))
            }
            _ => None,
        }
    }

    /// The notes of this migration, including this node's own. Nodes that are listed as gone are left out.
    fn notes(&self) -> impl Iterator<Item = &Note> {
        let others = self.heard.values().filter_map(|heard| match heard {
            PeerState::Note(note) if note.direction == self.own.direction => Some(&**note),
            _ => None,
        });
        others.chain([self.own]).filter(|note| !self.gone.contains(&note.node.id))
    }

    fn candidates(&self) -> impl Iterator<Item = (&Note, &MetadataCopy)> {
        self.notes().filter_map(|note| Some((note, note.copy.as_ref().filter(|copy| copy.votes)?)))
    }

    fn winner(&self) -> Option<(&Note, &MetadataCopy)> {
        self.candidates().max_by_key(|(note, copy)| (copy.epoch, copy.end, Reverse(note.node.id)))
    }

    /// Those of `nodes` that do not take part, with the reasons.
    fn absent(&self, nodes: impl Iterator<Item = i32>) -> BTreeMap<i32, String> {
        let reason = |id: i32| match (self.heard.get(&id), self.own.direction) {
            _ if id == self.own.node.id => None,
            (Some(PeerState::Connecting), _) => Some("no response yet".to_owned()),
            (Some(PeerState::Kafka { .. }), Direction::Adoption)
            | (Some(PeerState::Milena { .. }), Direction::Release)
                if self.gone.contains(&id) =>
            {
                Some("it is listed as gone (adoption.gone.nodes or --gone), but is still running".to_owned())
            }
            _ if self.gone.contains(&id) => None,
            (Some(PeerState::Note(note)), direction) if note.direction == direction => None,
            (Some(PeerState::Empty), Direction::Adoption) => None,
            (Some(PeerState::Note(_)), _) => Some("it is migrating in the opposite direction".to_owned()),
            (Some(PeerState::Milena { .. }), Direction::Adoption) => {
                Some("Milena is running there, but is not the quorum leader".to_owned())
            }
            (Some(PeerState::Milena { .. } | PeerState::Empty), _) => Some("Milena is still running there".to_owned()),
            (Some(PeerState::Kafka { .. }), _) => Some("Apache Kafka is running there".to_owned()),
            (Some(PeerState::Silent(reason)), _) => Some(reason.clone()),
            (None, _) => Some("it has not connected".to_owned()),
        };
        nodes.filter_map(|id| Some((id, reason(id)?))).collect()
    }

    /// Why the available copies may lack a committed entry.
    fn lacks_majority(&self, winner: &MetadataCopy) -> Option<String> {
        let counts =
            |(note, copy): &(&Note, &MetadataCopy)| winner.has_voter(note.node) && (copy.end > 0 || winner.end == 0);
        let counted: BTreeSet<i32> = self.candidates().filter(counts).map(|(note, _)| note.node.id).collect();
        let voters = winner.voter_ids().len();
        let needed = if winner.is_changing || winner.end == 0 { voters } else { voters / 2 + 1 };
        (counted.len() < needed).then(|| too_few(&Vec::from_iter(counted), needed))
    }
}

const NOT_ADOPTED: &str = "the controllers belong to a cluster that was created by Milena, not migrated from the Kafka \
    data in this node's log dirs. Correct the controller addresses. To join that cluster instead, set log.dirs to new \
    directories";

fn too_few(counted: &[i32], needed: usize) -> String {
    format!(
        "only the voters {counted:?} have a valid copy of the metadata, but at least {needed} must have one. Restore \
         the metadata log dir of another voter"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{adoption::note::tests::copy, node::NodeId};

    const CHOICE: Digest = 7;

    fn note(id: u64, copy: Option<MetadataCopy>) -> Note {
        let (direction, node) = (Direction::Adoption, NodeId::from(id));
        Note { direction, node, copy, facts: [].into(), checked: None, marked: None, is_done: false }
    }

    fn step_beside(own: &Note, notes: &[Note], more: &[(i32, PeerState)], gone: &[i32]) -> Step {
        let others = notes.iter().filter(|note| note.node != own.node);
        let heard = others.map(|note| (note.node.id, PeerState::Note(note.clone().into()))).chain(more.iter().cloned());
        Situation { own, heard: &heard.collect(), gone: &gone.iter().copied().collect(), kafka_epoch_min: 100 }.step()
    }

    fn steps(notes: &[Note], gone: &[i32]) -> Vec<Step> {
        notes.iter().map(|own| step_beside(own, notes, &[], gone)).collect()
    }

    fn proposer(notes: &[Note], gone: &[i32]) -> Option<i32> {
        let mut proposers = notes.iter().zip(steps(notes, gone)).filter(|(_, step)| *step == Step::Propose);
        proposers.next().map(|(note, _)| note.node.id).filter(|_| proposers.next().is_none())
    }

    fn voters(ends: &[(i32, i64)]) -> Vec<Note> {
        (1..).zip(ends).map(|(id, (epoch, end))| note(id, Some(copy(*epoch, *end)))).collect()
    }

    fn waits_for(step: &Step) -> Vec<i32> {
        let Step::Wait(nodes) = step else { panic!("{step:?}") };
        nodes.keys().copied().collect()
    }

    #[test]
    fn the_highest_epoch_wins_and_then_the_longest_log() {
        assert_eq!(proposer(&voters(&[(2, 10), (2, 30), (2, 20)]), &[]), Some(2));
        assert_eq!(proposer(&voters(&[(2, 90), (2, 30), (3, 31)]), &[]), Some(3));
        assert_eq!(proposer(&voters(&[(2, 30), (2, 30), (2, 30)]), &[]), Some(1));

        let mut with_broker = voters(&[(2, 10), (2, 10), (2, 10)]);
        with_broker.push(note(4, Some(MetadataCopy { votes: false, ..copy(9, 99) })));
        assert_eq!(proposer(&with_broker, &[]), Some(1));
    }

    #[test]
    fn every_voter_and_every_unfenced_broker_is_awaited_unless_it_is_gone() {
        let mut notes = voters(&[(2, 10), (2, 30)]);
        notes[1].copy.as_mut().unwrap().brokers.insert(4);
        assert_eq!(waits_for(&steps(&notes, &[])[1]), [3, 4]);
        assert_eq!(
            waits_for(&step_beside(&notes[1], &notes, &[(3, PeerState::Kafka { leader_epoch: None })], &[4])),
            [3]
        );
        assert_eq!(proposer(&notes, &[3, 4]), Some(2));

        let runs = [(3, PeerState::Kafka { leader_epoch: None })];
        assert_eq!(waits_for(&step_beside(&notes[1], &notes, &runs, &[3, 4])), [3], "a node that runs is not gone");
    }

    #[test]
    fn empty_damaged_and_replaced_disks_make_no_majority() {
        let replaced = NodeId { id: 2, directory_id: uuid::Uuid::from_u128(1) };
        let mut dynamic = copy(2, 30);
        dynamic.voters.remove(&NodeId::from(2));
        dynamic.voters.insert(replaced, crate::Endpoints::default());
        for notes in [
            voters(&[(2, 30), (0, 0)]),
            vec![note(1, Some(copy(2, 30))), note(2, None)],
            vec![note(1, Some(dynamic)), note(2, Some(copy(1, 5)))],
            vec![note(1, Some(MetadataCopy { is_changing: true, ..copy(2, 30) })), note(2, Some(copy(2, 30)))],
            voters(&[(0, 0), (0, 0)]),
        ] {
            assert!(steps(&notes, &[3]).iter().all(|step| matches!(step, Step::Refuse(_))), "{notes:?}");
        }
        let two = voters(&[(2, 30), (2, 20)]);
        assert_eq!(step_beside(&two[0], &two, &[(3, PeerState::Empty)], &[]), Step::Propose);
    }

    #[test]
    fn no_node_marks_before_all_have_checked_and_none_finishes_before_all_have_marked() {
        let mut notes = voters(&[(2, 30), (2, 20), (2, 20)]);
        notes.push(note(4, None));
        notes[0].checked = Some((1, CHOICE));
        for next in 1..4 {
            assert_eq!(steps(&notes, &[])[next], Step::Check(1));
            assert!(!steps(&notes, &[]).contains(&Step::Mark));
            notes[next].checked = Some((1, CHOICE));
        }
        for next in 0..4 {
            assert_eq!(steps(&notes, &[])[next], Step::Mark);
            assert!(!steps(&notes, &[]).contains(&Step::Finish));
            notes[next].marked = Some(CHOICE);
        }
        assert_eq!(steps(&notes, &[])[..3], [Step::Finish, Step::Finish, Step::Finish]);
        assert_eq!(waits_for(&steps(&notes, &[])[3]), [1]);
        notes[1].is_done = true;
        assert_eq!(steps(&notes, &[])[3], Step::Finish);
    }

    #[test]
    fn a_choice_is_made_again_when_a_voter_returns_with_a_longer_log() {
        let mut notes = voters(&[(2, 30), (2, 20), (3, 40)]);
        for note in &mut notes[..2] {
            (note.checked, note.marked) = (Some((1, CHOICE)), Some(CHOICE));
        }
        assert_eq!(proposer(&notes, &[]), Some(3));
        notes[2].checked = Some((3, CHOICE + 1));
        assert_eq!(steps(&notes, &[])[..2], [Step::Check(3), Step::Check(3)]);
    }

    #[test]
    fn a_late_node_follows_only_the_leader_of_an_adopted_cluster() {
        let milena = |is_adopted, leads| [(2, PeerState::Milena { founder: CHOICE, is_adopted, leads })];
        let late = note(1, Some(copy(2, 30)));
        assert_eq!(step_beside(&late, &[], &milena(true, true), &[]), Step::Follow(Some(2)));
        assert_eq!(waits_for(&step_beside(&late, &[], &milena(true, false), &[])), [2, 3]);
        assert!(matches!(step_beside(&late, &[], &milena(false, true), &[]), Step::Refuse(_)));
        assert_eq!(step_beside(&Note { marked: Some(CHOICE), ..late }, &[], &milena(true, false), &[]), Step::Finish);
    }

    #[test]
    fn a_release_waits_for_kafka_beside_a_majority_that_gave_the_adoption_up() {
        let releasing = |note: Note| Note { direction: Direction::Release, ..note };
        let others = [2, 3].map(|id| releasing(Note { is_done: true, ..note(id, None) }));
        assert_eq!(waits_for(&step_beside(&releasing(note(1, Some(copy(3, 1)))), &others, &[], &[])), [2, 3]);
    }

    #[test]
    fn a_late_release_follows_only_a_kafka_that_leads_with_released_metadata() {
        let late = Note { direction: Direction::Release, ..note(1, Some(copy(2, 30))) };
        let step = |leader_epoch| step_beside(&late, &[], &[(2, PeerState::Kafka { leader_epoch })], &[]);
        assert_eq!(step(Some(100)), Step::Follow(None));
        assert_eq!((waits_for(&step(Some(99))), waits_for(&step(None))), (vec![2, 3], vec![2, 3]));
    }
}
