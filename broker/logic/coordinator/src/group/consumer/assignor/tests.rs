//! Kafka's own results, and what holds for every group.

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample::subsequence;

use super::*;

/// A member that owns what its [`MemberSpec`] borrows.
#[derive(Clone, Debug, Default)]
struct Member {
    instance_id: Option<String>,
    subscription: Arc<BTreeSet<Uuid>>,
    assignment: MemberAssignment,
}

type Members = BTreeMap<Arc<str>, Member>;

fn assign(assignor: Assignor, topics: &BTreeMap<Uuid, i32>, members: &Members) -> GroupAssignment {
    let members = members.iter().map(|(id, member)| {
        let spec = MemberSpec {
            instance_id: member.instance_id.as_deref(),
            subscribed_topic_ids: Arc::clone(&member.subscription),
            assignment: Some(&member.assignment),
        };
        (Arc::clone(id), spec)
    });
    assignor.assign(&GroupSpec { members: members.collect(), topics: topics.clone() }).unwrap()
}

mod golden {
    use super::*;

    fn uuid(number: &str) -> Uuid {
        let number = number.parse().unwrap();
        Uuid::from_u64_pair(if number < 10 { 0 } else { 1 << 63 }, number)
    }

    fn list(text: &str, separator: char) -> impl Iterator<Item = &str> {
        text.split(separator).filter(|item| !item.is_empty())
    }

    /// `id:partition.partition+id:…`
    fn assignment(text: &str) -> MemberAssignment {
        let topics = list(text, '+').map(|topic| topic.split_once(':').unwrap());
        let numbers = |text: &str| list(text, '.').map(|number| number.parse().unwrap()).collect::<BTreeSet<i32>>();
        topics.map(|(id, partitions)| (uuid(id), Vec::from_iter(numbers(partitions)))).collect()
    }

    fn member(text: &str) -> (Arc<str>, Member) {
        let [id, instance_id, subscription, present] = text.split('/').collect::<Vec<_>>()[..] else {
            panic!("{text}")
        };
        let member = Member {
            instance_id: Some(instance_id.to_owned()).filter(|id| !id.is_empty()),
            subscription: Arc::new(list(subscription, '+').map(uuid).collect()),
            assignment: assignment(present),
        };
        (id.into(), member)
    }

    #[test]
    fn assigns_as_kafkas_own_assignors_do() {
        let cases = include_str!("golden/assignments.txt").lines().filter(|line| !line.starts_with('#'));
        for case in cases {
            let [assignor, topics, members, expected] = case.split(' ').collect::<Vec<_>>()[..] else {
                panic!("{case}")
            };
            let topics = topics.split(',').map(|topic| topic.split_once('=').unwrap());
            let topics = topics.map(|(id, partitions)| (uuid(id), partitions.parse().unwrap())).collect();
            let members = members.split(',').map(member).collect();
            let expected = expected.split(',').map(|member| member.split_once('/').unwrap());
            let expected =
                expected.map(|(id, partitions)| (id.into(), assignment(partitions))).collect::<GroupAssignment>();
            assert_eq!(assign(Assignor::named(assignor).unwrap(), &topics, &members), expected, "{case}");
        }
    }
}

/// Five topics, and members that come with any partitions of any of them, also some that others have or that are not there.
fn group(is_homogeneous: bool) -> impl Strategy<Value = (BTreeMap<Uuid, i32>, Members)> {
    let ids = (0..5).map(|topic| Uuid::from_u128(7 << topic)).collect::<Vec<_>>();
    let subscription = subsequence(ids.clone(), 0..=5).prop_map(|ids| Arc::new(BTreeSet::from_iter(ids)));
    let partitions = btree_set(-1..20, 1..6).prop_map(Vec::<i32>::from_iter);
    let assignment =
        btree_map(proptest::sample::select(ids.clone()), partitions, 0..4).prop_map(MemberAssignment::from_iter);
    let instance_id = proptest::option::of("[a-z]{2}");
    let member = (instance_id, subscription.clone(), assignment);
    let member =
        member.prop_map(|(instance_id, subscription, assignment)| Member { instance_id, subscription, assignment });
    (vec(0..20, 5), btree_map("[a-z]{1,3}".prop_map(Arc::from), member, 1..12), subscription).prop_map(
        move |(partitions, mut members, subscription)| {
            for member in members.values_mut().filter(|_| is_homogeneous) {
                member.subscription = Arc::clone(&subscription);
            }
            (ids.iter().copied().zip(partitions).collect(), members)
        },
    )
}

fn size(assignment: &MemberAssignment) -> usize {
    assignment.values().map(Vec::len).sum()
}

/// The members with what they were given; those in `leaving` are gone.
fn next(members: &Members, assignment: GroupAssignment, leaving: &[bool]) -> Members {
    let members = members.iter().zip(assignment).zip(leaving.iter().chain(std::iter::repeat(&false)));
    let staying = members.filter(|(_, is_leaving)| !**is_leaving);
    staying
        .map(|(((id, member), (_, assignment)), _)| (Arc::clone(id), Member { assignment, ..member.clone() }))
        .collect()
}

proptest! {
    #[test]
    fn every_partition_of_a_subscribed_topic_has_one_owner_that_subscribes_to_it(
        (topics, members) in prop_oneof![group(true), group(false)],
        assignor in prop_oneof![Just(Assignor::Uniform), Just(Assignor::Range)],
    ) {
        let assignment = assign(assignor, &topics, &members);
        prop_assert!(assignment.keys().eq(members.keys()));
        let mut assigned = Vec::new();
        for (member, topics) in members.values().zip(assignment.values()) {
            prop_assert!(topics.keys().all(|topic| member.subscription.contains(topic)));
            assigned.extend(topics.iter().flat_map(|(topic, partitions)| partitions.iter().map(|p| (*topic, *p))));
        }
        assigned.sort_unstable();
        let subscribed = members.values().flat_map(|member| member.subscription.iter()).collect::<BTreeSet<_>>();
        let partitions = subscribed.into_iter().flat_map(|topic| (0..topics[topic]).map(|p| (*topic, p)));
        prop_assert_eq!(assigned, partitions.collect::<Vec<_>>());
    }

    #[test]
    fn members_with_one_subscription_have_as_many_partitions_or_one_more((topics, members) in group(true)) {
        let assignment = assign(Assignor::Uniform, &topics, &members);
        let sizes = assignment.values().map(size).collect::<BTreeSet<_>>();
        prop_assert!(sizes.last().unwrap() - sizes.first().unwrap() <= 1, "{:?}", sizes);
    }

    #[test]
    fn no_partition_can_move_to_a_subscriber_that_has_fewer_and_improve_the_balance((topics, members) in group(false)) {
        let assignment = assign(Assignor::Uniform, &topics, &members);
        for (topic, owner) in assignment.values().flat_map(|owner| owner.keys().map(move |topic| (topic, owner))) {
            for (_, other) in members.values().zip(assignment.values()).filter(|(other, _)| other.subscription.contains(topic)) {
                prop_assert!(size(owner) <= size(other) + 1, "{:?}", assignment);
            }
        }
    }

    #[test]
    fn a_member_gives_partitions_or_gets_some_but_never_both((topics, members) in group(true), leaving in vec(any::<bool>(), 11)) {
        let before = next(&members, assign(Assignor::Uniform, &topics, &members), &leaving);
        for (member, after) in before.values().zip(assign(Assignor::Uniform, &topics, &before).values()) {
            let loses = |from: &MemberAssignment, to: &MemberAssignment| {
                from.iter().any(|(topic, partitions)| {
                    to.get(topic).is_none_or(|others| partitions.iter().any(|partition| !others.contains(partition)))
                })
            };
            prop_assert!(!(loses(&member.assignment, after) && loses(after, &member.assignment)));
        }
    }

    #[test]
    fn a_group_that_did_not_change_keeps_its_assignment(
        (topics, members) in prop_oneof![group(true), group(false)],
        assignor in prop_oneof![Just(Assignor::Uniform), Just(Assignor::Range)],
    ) {
        let first = assign(assignor, &topics, &members);
        prop_assert_eq!(assign(assignor, &topics, &next(&members, first.clone(), &[])), first);
    }
}

#[test]
fn static_members_keep_their_ranges_when_they_come_back_under_another_id() {
    let topic = Uuid::from_u128(7);
    let member = |instance_id: &str| Member {
        instance_id: Some(instance_id.into()),
        subscription: Arc::new(BTreeSet::from([topic])),
        ..Member::default()
    };
    let ranges_of = |first: &str, second: &str| {
        let members = BTreeMap::from([(first.into(), member("one")), (second.into(), member("two"))]);
        let assignment = assign(Assignor::Range, &BTreeMap::from([(topic, 5)]), &members);
        [&assignment[first], &assignment[second]].map(Clone::clone)
    };
    assert_eq!(ranges_of("a", "b"), ranges_of("z", "b"));
}

#[test]
fn a_topic_that_the_spec_does_not_count_is_an_error() {
    let topic = Uuid::from_u128(7);
    let member = MemberSpec { subscribed_topic_ids: Arc::new(BTreeSet::from([topic])), ..MemberSpec::default() };
    let group = GroupSpec { members: BTreeMap::from([("a".into(), member)]), ..GroupSpec::default() };
    for assignor in [Assignor::Uniform, Assignor::Range] {
        assert_eq!(assignor.assign(&group), Err(AssignorError::UnknownTopic(topic)));
    }
}
