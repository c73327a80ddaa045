//! Backups and prunes that take turns on one store, step by step. Each may pause for long, or die.

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::*;

fn name(time_ms: Timestamp) -> Name {
    Name { time_ms, random: 0 }
}

fn point(time_ms: Timestamp, parent: Option<Name>) -> Point {
    Point {
        cluster_id: String::new(),
        is_checkpoint: false,
        started_ms: time_ms,
        time_ms,
        not_atomic: None,
        topics: 0,
        partitions: 0,
        stale_partitions: 0,
        missing_partitions: 0,
        late_partitions: 0,
        lost_offsets: 0,
        manifest: ObjectRef::new(name(time_ms), b""),
        parent,
        oldest_object_ms: time_ms,
        checked_prune: None,
        changes: None,
        copy_request: None,
    }
}

/// A point at each of these times. Each continues the one before it.
fn catalog(times: &[Timestamp]) -> Catalog {
    let mut catalog = Catalog::default();
    for time_ms in times {
        let parent = catalog.points.keys().next_back().copied();
        catalog.points.insert(name(*time_ms), point(*time_ms, parent));
    }
    catalog
}

fn damage(catalog: &mut Catalog, time_ms: Timestamp) {
    catalog.points.remove(&name(time_ms));
    catalog.unreadable.insert((Kind::Point, name(time_ms)), ObjectError::corrupt("test"));
}

#[test]
fn a_restore_never_passes_over_a_corrupt_point() {
    let mut catalog = catalog(&[10, 20, 30]);
    assert_eq!(catalog.at(29).map(|(name, _)| name), Ok(name(20)));
    assert_eq!(catalog.at(9).err(), Some(Refusal::NoPoint));

    damage(&mut catalog, 20);
    assert_eq!(catalog.at(29).err(), Some(Refusal::Unreadable(name(20))));
    assert_eq!(catalog.at(30).map(|(name, _)| name), Ok(name(30)));
}

#[test]
fn a_prune_keeps_the_newest_point_and_stops_at_a_corrupt_one() {
    let mut catalog = catalog(&[10, 20, 30, 40]);
    catalog.points.get_mut(&name(40)).unwrap().is_checkpoint = true;
    let prune = catalog.plan_prune(99, 99, 99).unwrap();
    assert_eq!((prune.kept, prune.cutoff_ms), ([name(30), name(40)].into(), 40));

    damage(&mut catalog, 20);
    assert_eq!(catalog.plan_prune(20, 0, 99).err(), Some(Refusal::Unreadable(name(20))));
    assert!(catalog.plan_prune(21, 0, 99).is_ok());
    damage(&mut catalog, 30);
    assert!(catalog.plan_prune(99, 0, 99).is_err());
}

/// Points with these times, as a writer names them: each name is later than the one before it.
fn with_clock(times: &[Timestamp]) -> (Catalog, Vec<Name>) {
    let mut names: Vec<Timestamp> = Vec::new();
    for time_ms in times {
        names.push(names.last().map_or(*time_ms, |last| (last + 1).max(*time_ms)));
    }
    let mut catalog = catalog(&names);
    catalog.points.values_mut().zip(times).for_each(|(point, time_ms)| point.time_ms = *time_ms);
    (catalog, names.into_iter().map(name).collect())
}

/// One point with an old time made a prune remove all points before it.
#[test]
fn a_prune_removes_a_point_only_if_its_own_time_is_old() {
    // The prune runs at 99, and keeps the points from 50 on.
    for (times, kept) in [
        (&[60, 70, 5, 80][..], &[0, 1, 2, 3][..]),
        (&[10, 60, 5], &[1, 2]),
        (&[10, 5, 60], &[2]),
        (&[1_000, 20, 30, 60], &[0, 3]),
        (&[10, 1_000, 20], &[1, 2]),
    ] {
        let (catalog, names) = with_clock(times);
        let kept: BTreeSet<Name> = kept.iter().map(|index: &usize| names[*index]).collect();
        assert_eq!(catalog.plan_prune(50, 50, 99).unwrap().kept, kept, "{times:?}");
    }
}

#[test]
fn a_wrong_clock_neither_exposes_young_objects_nor_keeps_old_ones() {
    let cutoff_ms = |times: &[Timestamp]| with_clock(times).0.plan_prune(50, 50, 99).unwrap().cutoff_ms;
    assert_eq!(cutoff_ms(&[60, 70, 5, 80]), 50);
    assert_eq!(cutoff_ms(&[1_000, 20, 60]), 1_001);
}

/// `--at` took a point that was made after that time, by a clock that was behind.
#[test]
fn a_time_selects_no_later_point_without_a_contradiction() {
    // The restore runs at 99. Each case has the position of the chosen point, and of the one that contradicts it.
    for (times, at, chosen, contradiction) in [
        (&[60, 70, 5, 80][..], 70, 1, None),
        (&[60, 70, 5], 75, 1, None),
        (&[60, 70, 5], Timestamp::MAX, 2, None),
        (&[60, 70, 5, 80], 30, 2, Some(0)),
        (&[10, 70, 20, 30], 25, 2, Some(1)),
        (&[1_000, 20, 30], 25, 1, None),
        (&[1_000, 20, 30], Timestamp::MAX, 2, None),
    ] {
        let (catalog, names) = with_clock(times);
        assert_eq!(catalog.at(at).map(|(name, _)| name), Ok(names[chosen]), "{times:?} at {at}");
        let contradiction = contradiction.map(|index: usize| names[index]);
        assert_eq!(catalog.contradiction(names[chosen], at, 99), contradiction, "{times:?} at {at}");
    }
}

#[test]
fn a_clock_that_goes_back_is_found() {
    let (catalog, names) = with_clock(&[60, 60, 70, 5, 6, 80]);
    assert_eq!(catalog.clock_steps(), [(names[3], 70)].into());
}

/// `--copy-again` read its ends before a running backup did, and wrote its point after it. Both had the same clock,
/// but it was reported as wrong, and `--at` refused.
#[test]
fn two_backups_at_once_are_no_wrong_clock() {
    let time_ms = 2 * WRITING_MS_MAX;
    for (behind_ms, parent, is_wrong) in [(17, 0, false), (17, 1, true), (WRITING_MS_MAX + 1, 0, true)] {
        let (mut catalog, names) = with_clock(&[1, time_ms, time_ms - behind_ms]);
        catalog.points.get_mut(&names[2]).unwrap().parent = Some(names[parent]);
        assert_eq!(catalog.clock_steps().contains_key(&names[2]), is_wrong, "{behind_ms} ms, parent {parent}");
        let contradiction = catalog.contradiction(names[2], time_ms - 1, time_ms);
        assert_eq!(contradiction.is_some(), is_wrong, "{behind_ms} ms, parent {parent}");
    }
}

#[test]
fn points_that_lack_topics_or_partitions_do_not_replace_the_last_whole_one() {
    let mut catalog = catalog(&[10, 20, 30, 40]);
    for time_ms in [10, 20] {
        catalog.points.get_mut(&name(time_ms)).unwrap().topics = 1;
    }
    assert_eq!(catalog.plan_prune(99, 99, 99).unwrap().kept, [name(20), name(40)].into());
    catalog.points.get_mut(&name(20)).unwrap().missing_partitions = 1;
    assert_eq!(catalog.plan_prune(99, 99, 99).unwrap().kept, [name(10), name(20), name(40)].into());
}

#[test]
fn a_point_is_missing_unless_a_prune_has_removed_it() {
    let mut catalog = catalog(&[10, 20, 30]);
    let prune = catalog.plan_prune(20, 0, 99).unwrap();
    catalog.points.remove(&name(10));
    assert_eq!(catalog.missing_points(), [name(10)].into());

    catalog.prunes.insert(name(31), prune);
    assert_eq!(catalog.missing_points(), [].into());
    catalog.points.remove(&name(30));
    assert_eq!(catalog.missing_points(), [name(30)].into());
}

#[derive(Default)]
struct Store {
    catalog: Catalog,
    chunks: BTreeSet<Name>,
    claims: BTreeSet<Name>,
    /// The chunks that each point needs.
    needs: BTreeMap<Name, Vec<Name>>,
}

#[derive(Default)]
struct Backup {
    parent: Option<Name>,
    checked_prune: Option<Name>,
    needs: Vec<Name>,
    new_chunks: Vec<Name>,
    has_loaded: bool,
}

impl Backup {
    fn step(&mut self, store: &mut Store, now: Timestamp, random: &mut SmallRng) {
        if !self.has_loaded {
            if !self.parent.is_some_and(|parent| store.catalog.intact().any(|(name, _)| name == parent)) {
                self.parent = store.catalog.intact().next_back().map(|(name, _)| name);
                self.needs = self.parent.map(|parent| store.needs[&parent].clone()).unwrap_or_default();
            }
            self.checked_prune = store.catalog.prune().map(|(name, _)| name);
            self.has_loaded = true;
        } else if random.random() {
            store.chunks.insert(name(now));
            self.new_chunks.push(name(now));
        } else {
            let oldest_object_ms = self.new_chunks.first().map_or(now, |chunk| chunk.time_ms);
            self.needs.retain(|_| random.random_ratio(3, 4));
            self.needs.append(&mut self.new_chunks);
            let checked_prune = self.checked_prune;
            store
                .catalog
                .points
                .insert(name(now), Point { oldest_object_ms, checked_prune, ..point(now, self.parent) });
            store.needs.insert(name(now), self.needs.clone());
            self.parent = Some(name(now));
            self.has_loaded = false;
        }
    }
}

enum Step {
    Write(Name, Prune),
    Claim(Name),
    CheckRecords(BTreeSet<Name>),
    CheckHighest(Name),
    Remove(Kind, Name),
}

/// The steps of a prune, last first.
fn plan(store: &Store, now: Timestamp, random: &mut SmallRng) -> Vec<Step> {
    let Ok(prune) = store.catalog.plan_prune(now - random.random_range(0..20), now - random.random_range(0..20), now)
    else {
        return Vec::new();
    };
    let needed: BTreeSet<&Name> = prune.kept.iter().flat_map(|name| &store.needs[name]).collect();
    let chunks = store.chunks.iter().filter(|name| name.time_ms < prune.cutoff_ms && !needed.contains(name));
    let points = store.catalog.points.keys().filter(|name| !prune.kept.contains(name));

    let mut steps: Vec<Step> = chunks.map(|name| Step::Remove(Kind::Chunk, *name)).collect();
    steps.extend(points.map(|name| Step::Remove(Kind::Point, *name)));
    let known = store.catalog.prune_names();
    steps.extend(store.claims.iter().chain([&name(now)]).map(|name| Step::Remove(Kind::Claim, *name)));
    steps.extend(known.iter().map(|name| Step::Remove(Kind::Prune, *name)));
    steps.extend([
        Step::CheckHighest(name(now)),
        Step::Write(name(now), prune),
        Step::CheckRecords(known),
        Step::Claim(name(now)),
    ]);
    steps
}

#[test]
fn every_listed_point_has_its_chunks_whatever_runs_meanwhile() {
    let (mut hidden, mut removed) = (0, 0);
    for seed in 0..150 {
        let random = &mut SmallRng::seed_from_u64(seed);
        let mut store = Store::default();
        let mut backups = [Backup::default(), Backup::default()];
        let mut prunes = [Vec::new(), Vec::new()];
        for now in 1..300 {
            // The second backup and the second prune are slow.
            let actor = usize::from(random.random_ratio(1, 8));
            match (random.random_range(0..40), &mut prunes[actor]) {
                (0, _) => backups[actor] = Backup::default(),
                (1, steps) => steps.clear(),
                (2..16, _) => backups[actor].step(&mut store, now, random),
                (_, steps) => match steps.pop() {
                    None => *steps = plan(&store, now, random),
                    Some(Step::Write(name, prune)) => drop(store.catalog.prunes.insert(name, prune)),
                    Some(Step::Claim(name)) => _ = store.claims.insert(name),
                    Some(Step::CheckRecords(known)) if store.catalog.prune_names() != known => steps.clear(),
                    Some(Step::CheckHighest(own))
                        if store.catalog.prunes.keys().chain(&store.claims).any(|it| *it > own) =>
                    {
                        steps.clear();
                    }
                    Some(Step::CheckRecords(_) | Step::CheckHighest(_)) => {}
                    Some(Step::Remove(Kind::Claim, name)) => _ = store.claims.remove(&name),
                    Some(Step::Remove(Kind::Prune, name)) => drop(store.catalog.prunes.remove(&name)),
                    Some(Step::Remove(Kind::Point, name)) => drop(store.catalog.points.remove(&name)),
                    Some(Step::Remove(_, name)) => removed += usize::from(store.chunks.remove(&name)),
                },
            }

            let listed: Vec<Name> = store.catalog.listed().map(|(name, _)| name).collect();
            assert!(
                listed.iter().flat_map(|name| &store.needs[name]).all(|it| store.chunks.contains(it)),
                "seed {seed}"
            );
            assert_eq!(listed.is_empty(), store.needs.is_empty(), "seed {seed} at {now}");
            hidden += usize::from(store.catalog.points.contains_key(&name(now)) && !listed.contains(&name(now)));
        }
    }
    assert!(hidden > 20 && removed > 1_000, "{hidden} points were hidden, and {removed} chunks removed");
}
