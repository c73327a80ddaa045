//! Decides where a model's run has faults: at every possible step in turn, or at random steps.

use std::fmt::Debug;
use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::prelude::*;
use proptest::test_runner::TestRunner;

/// One fault of a plan.
#[derive(Clone, Copy, Debug)]
struct Fault {
    /// The steps without a fault between the previous fault and this one.
    steps_before: usize,
    /// An index into the faults that the step offers, modulo their number.
    index: usize,
}

/// The faults of one run. The model asks it at each step at which something can go wrong.
#[derive(Debug)]
pub(crate) struct Schedule {
    /// The remaining faults, with the next one last.
    remaining: Vec<Fault>,
    /// The number of faults that each step has offered since the last fault.
    offered: Vec<usize>,
    is_calm: bool,
    is_traced: bool,
}

impl Schedule {
    /// One of `faults`, or `None` for the normal course.
    pub(crate) fn fault<T: Clone + Debug>(&mut self, faults: &[T]) -> Option<T> {
        if self.is_calm || faults.is_empty() {
            return None;
        }
        let Some(due) = self.remaining.pop_if(|next| next.steps_before == self.offered.len()) else {
            self.offered.push(faults.len());
            return None;
        };
        self.offered.clear();
        let fault = faults[due.index % faults.len()].clone();
        self.trace(|| format!("FAULT {fault:?}"));
        Some(fault)
    }

    /// Runs steps without faults, for example to set up a group, or to let it converge.
    pub(crate) fn calmly<T>(&mut self, steps: impl FnOnce(&mut Self) -> T) -> T {
        let was_calm = std::mem::replace(&mut self.is_calm, true);
        let result = steps(self);
        self.is_calm = was_calm;
        result
    }

    /// Adds a line to the output of a failed run.
    pub(crate) fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_traced {
            eprintln!("{}", line());
        }
    }
}

/// Runs the model without a fault, and with every combination of at most `faults_max` faults.
pub(crate) fn enumerate(faults_max: usize, model: impl Fn(&mut Schedule)) {
    let mut plans = vec![Vec::new()];
    while let Some(plan) = plans.pop() {
        let run = || run(&plan, false, &model);
        let Ok(offered) = catch_unwind(AssertUnwindSafe(run)) else { fail(&plan, &model) };
        if plan.len() == faults_max {
            continue;
        }
        for (steps_before, count) in offered.into_iter().enumerate() {
            plans.extend((0..count).map(|index| [&plan[..], &[Fault { steps_before, index }]].concat()));
        }
    }
}

/// Runs the model with random plans of up to twelve faults. `PROPTEST_CASES` replaces `runs`.
pub(crate) fn sample(runs: u32, model: impl Fn(&mut Schedule)) {
    let config = proptest::test_runner::contextualize_config(ProptestConfig::with_cases(runs));
    let config = ProptestConfig { failure_persistence: None, ..config };
    let fault = (0..40_usize, 0..840_usize).prop_map(|(steps_before, index)| Fault { steps_before, index });
    let result = TestRunner::new(config).run(&prop::collection::vec(fault, 2..=12), |plan| {
        run(&plan, false, &model);
        Ok(())
    });
    match result {
        Ok(()) => {}
        Err(proptest::test_runner::TestError::Fail(_, plan)) => fail(&plan, &model),
        Err(error) => panic!("{error}"),
    }
}

/// Returns the number of faults that each step has offered after the plan's last fault.
fn run(plan: &[Fault], is_traced: bool, model: &impl Fn(&mut Schedule)) -> Vec<usize> {
    let remaining = plan.iter().rev().copied().collect();
    let mut schedule = Schedule { remaining, offered: Vec::new(), is_calm: false, is_traced };
    model(&mut schedule);
    schedule.offered
}

/// Repeats a failed run with its trace.
fn fail(plan: &[Fault], model: &impl Fn(&mut Schedule)) -> ! {
    run(plan, true, model);
    panic!("the model is not deterministic: {plan:?} failed only once");
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn enumerates_each_combination_of_faults_once() {
        let runs = RefCell::new(Vec::new());
        enumerate(2, |schedule| {
            assert_eq!(schedule.calmly(|schedule| schedule.fault(&['x'])), None);
            let steps = [&['a', 'b'][..], &['c'], &['d']].map(|faults| schedule.fault(faults).unwrap_or('-'));
            runs.borrow_mut().push(String::from_iter(steps));
        });
        let mut runs = runs.into_inner();
        runs.sort();
        assert_eq!(runs, ["---", "--d", "-c-", "-cd", "a--", "a-d", "ac-", "b--", "b-d", "bc-"]);
    }
}
