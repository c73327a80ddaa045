//! A seed decides everything.

use milena_sim_partition::{run, trace};

#[test]
fn the_same_seed_gives_the_same_bytes() {
    for seed in 0..3 {
        let (lines, outcome) = trace(seed, None);
        assert!(lines.len() > 100_000, "seed {seed}: {} bytes", lines.len());
        let (again, outcome_again) = trace(seed, None);
        let differs = lines.lines().zip(again.lines()).find(|(line, again)| line != again);
        assert_eq!((differs, lines.len()), (None, again.len()), "seed {seed}");
        assert_eq!(outcome, outcome_again, "seed {seed}");
    }
}

#[test]
fn every_fourth_seed_heals_segments() {
    let outcomes: Vec<_> = (1..40).step_by(4).map(|seed| run(seed, None).unwrap()).collect();
    assert!(outcomes.iter().any(|it| it.healings > 0), "{outcomes:?}");
}
