//! Runs scenarios and compares what was seen: Milena beside what is recorded of Apache Kafka, or beside a running one.
//! Prints in libtest's form, so that one parser counts all tests.

use std::{
    sync::{Mutex, MutexGuard},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    Outcome,
    cluster::{Cluster, Config, Kind, Release, Tools},
    compare::differences,
    context::Context,
    deviations::{Deviations, Normalised, OWN_TOOLS},
    java::SharedJvm,
    logged_errors::LoggedErrors,
    print_line, print_result,
    recording::Recordings,
    scenarios::Scenario,
    verdict::is_named,
};

/// How many of the slowest scenarios are named at the end.
const SLOWEST: usize = 10;

/// What to run.
pub(crate) struct Plan {
    /// Part of the names of the wanted scenarios; `*` stands for anything.
    pub(crate) only: Option<String>,
    /// As `only`, for those that are not wanted.
    pub(crate) skip: Option<String>,
    pub(crate) sides: Sides,
    pub(crate) shape: Shape,
    /// Milena's command line tools run in the place of Kafka's.
    pub(crate) own_tools: bool,
    /// Print what was seen.
    pub(crate) show: bool,
    /// Differences shown per scenario; the rest is counted.
    pub(crate) shown_differences: usize,
    /// Print the brokers' logs after a failure.
    pub(crate) log: bool,
    /// How many scenarios run side by side, each with brokers of its own.
    pub(crate) jobs: usize,
}

/// The cluster that stands for Milena.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    OneNode,
    ThreeNodes,
    Joined,
}

/// Which clusters the scenarios run on, and what for. Which Apache Kafka it is, the scenario says.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sides {
    /// Milena beside the recording of Apache Kafka.
    Recorded,
    /// Milena beside a running Apache Kafka.
    Live,
    KafkaTwice,
    /// Nothing is compared.
    KafkaOnly,
    /// Nothing is compared.
    MilenaOnly,
    /// Apache Kafka, whose answers become the recording.
    Record,
}

impl Sides {
    fn kinds(self, reference: Release, milena: Kind) -> Vec<Kind> {
        let kafka = Kind::Kafka(reference);
        match self {
            Self::Live => vec![kafka, milena],
            Self::KafkaTwice => vec![kafka, kafka],
            Self::KafkaOnly | Self::Record => vec![kafka],
            Self::Recorded | Self::MilenaOnly => vec![milena],
        }
    }
}

/// What scenarios are judged by.
pub(crate) struct Reference {
    pub(crate) deviations: Deviations,
    pub(crate) recordings: Recordings,
}

/// Runs the scenarios of the plan; true if all are well.
pub(crate) fn run(plan: &Plan, tools: &Tools, scenarios: &[Scenario], reference: &Reference) -> bool {
    let chosen: Vec<&Scenario> = scenarios.iter().filter(|scenario| plan.wants(scenario.name)).collect();
    print_line(&format!("\nrunning {} tests", chosen.len()));
    let tests = Tests {
        plan,
        tools,
        reference,
        queue: Mutex::new(groups(&chosen, |one, other| plan.milena(one) == plan.milena(other))),
        idle_jvms: Mutex::default(),
        results: Mutex::default(),
    };
    thread::scope(|scope| {
        for _ in 0..plan.jobs.max(1) {
            scope.spawn(|| tests.work());
        }
    });
    tests.finish(scenarios, chosen.len() == scenarios.len())
}

impl Plan {
    /// The Milena that this scenario runs on.
    fn milena(&self, scenario: &Scenario) -> Kind {
        match self.shape {
            Shape::OneNode => Kind::Milena,
            Shape::ThreeNodes => Kind::ThreeMilenas(scenario.on_three_nodes),
            Shape::Joined => Kind::Joined,
        }
    }

    fn wants(&self, name: &str) -> bool {
        let is_in = |list: &String| is_named(list, name);
        self.only.as_ref().is_none_or(is_in) && !self.skip.as_ref().is_some_and(is_in)
    }
}

/// Scenarios that can share one start of the clusters.
type Group<'a> = Vec<&'a Scenario>;

fn groups<'a>(scenarios: &[&'a Scenario], run_alike: impl Fn(&Scenario, &Scenario) -> bool) -> Vec<Group<'a>> {
    let mut groups: Vec<Group<'a>> = Vec::new();
    for &scenario in scenarios {
        let shared = groups.iter_mut().find(|group| {
            let first = group[0];
            let asks_alike = first.config == scenario.config && first.reference == scenario.reference;
            !first.alone && !scenario.alone && asks_alike && run_alike(first, scenario)
        });
        match shared {
            Some(group) => group.push(scenario),
            None => groups.push(vec![scenario]),
        }
    }
    groups
}

struct Tests<'a> {
    plan: &'a Plan,
    tools: &'a Tools,
    reference: &'a Reference,
    /// What no worker has begun.
    queue: Mutex<Vec<Group<'a>>>,
    /// Those that scenarios have started and no scenario has now.
    idle_jvms: Mutex<Vec<SharedJvm>>,
    results: Mutex<Results>,
}

#[derive(Default)]
struct Results {
    passed: usize,
    failed: usize,
    took: Vec<(Duration, &'static str)>,
}

/// One of the clusters while a worker uses it.
struct Side {
    kind: Kind,
    cluster: Box<dyn Cluster>,
    errors: LoggedErrors,
}

impl Side {
    fn start(kind: Kind, tools: &Tools, config: Config) -> Outcome<Self> {
        let mut cluster = kind.create(tools, config)?;
        cluster.start()?;
        Ok(Self { kind, cluster, errors: LoggedErrors::default() })
    }

    /// The ERROR lines that Milena has logged since the last scenario, except those that a scenario has declared.
    fn unexpected_errors(&mut self, scenario: &Scenario) -> Vec<String> {
        if matches!(self.kind, Kind::Kafka(_)) {
            return Vec::new();
        }
        self.errors.declare(scenario.errors);
        self.errors.unexpected(&self.cluster.log())
    }

    /// What was seen, and why the scenario ended before its end, if it did.
    fn run(&mut self, tests: &Tests<'_>, scenario: &Scenario) -> (Value, Option<String>) {
        let mut jvm = lock(&tests.idle_jvms).pop();
        let mut context = Context::new(&mut *self.cluster, tests.tools, &mut jvm);
        context.own_tools = tests.plan.own_tools;
        let ended = (scenario.run)(&mut context);
        let trouble = ended.err().map(|error| format!("{}: {error}", self.kind.name()));
        let seen = context.into_seen();
        if trouble.is_none() {
            lock(&tests.idle_jvms).extend(jvm);
        }
        (seen, trouble)
    }
}

impl Tests<'_> {
    /// Takes groups and runs their scenarios, until none is left. Several workers may share a large group.
    fn work(&self) {
        while let Some((group, first)) = self.next_group() {
            match self.start_sides(first) {
                Ok(mut sides) => {
                    let mut next = Some(first);
                    while let Some(scenario) = next {
                        self.run_scenario(&mut sides, scenario);
                        next = lock(&self.queue)[group].pop();
                    }
                }
                Err(error) => self.report(first.name, Duration::ZERO, &[error]),
            }
        }
    }

    /// The smallest group that is left, and its last scenario: what takes long stands alone or at the end of a group, and
    /// is not to be begun last.
    fn next_group(&self) -> Option<(usize, &Scenario)> {
        let mut queue = lock(&self.queue);
        let left = (0..queue.len()).filter(|&group| !queue[group].is_empty());
        let group = left.min_by_key(|&group| queue[group].len())?;
        Some((group, queue[group].pop()?))
    }

    fn start_sides(&self, scenario: &Scenario) -> Result<Vec<Side>, String> {
        let start = |kind: Kind| {
            Side::start(kind, self.tools, scenario.config)
                .map_err(|error| format!("{} does not start: {error}", kind.name()))
        };
        thread::scope(|scope| {
            let kinds = self.plan.sides.kinds(scenario.reference, self.plan.milena(scenario));
            let starts: Vec<_> = kinds.into_iter().map(|kind| scope.spawn(move || start(kind))).collect();
            starts
                .into_iter()
                .map(|start| start.join().unwrap_or_else(|_| Err("panic at the start".to_owned())))
                .collect()
        })
    }

    fn run_scenario(&self, sides: &mut [Side], scenario: &Scenario) {
        let began = Instant::now();
        let results: Vec<(Value, Option<String>)> = thread::scope(|scope| {
            let runs: Vec<_> = sides.iter_mut().map(|side| scope.spawn(move || side.run(self, scenario))).collect();
            let panicked = |_| (Value::Null, Some("the scenario panicked".to_owned()));
            runs.into_iter().map(|run| run.join().unwrap_or_else(panicked)).collect()
        });
        let took = began.elapsed();
        let (seen, trouble): (Vec<Value>, Vec<Option<String>>) = results.into_iter().unzip();
        let mut trouble: Vec<String> = trouble.into_iter().flatten().collect();
        let seen = seen.into_iter().map(|value| self.reference.deviations.normalise(scenario.name, value)).collect();
        match self.judge(scenario, seen, trouble.is_empty()) {
            Ok(found) => trouble.extend(found),
            Err(error) => trouble.push(error.to_string()),
        }
        trouble.extend(sides.iter_mut().flat_map(|side| side.unexpected_errors(scenario)));
        if !trouble.is_empty() && self.plan.log {
            for side in sides {
                print_line(&format!("---- log of {}\n{}", side.kind.name(), side.cluster.log()));
            }
        }
        self.report(scenario.name, took, &trouble);
    }

    /// What is wrong with what was seen; of a scenario that came to its end, if `complete`.
    fn judge(&self, scenario: &Scenario, seen: Vec<Normalised>, complete: bool) -> Outcome<Vec<String>> {
        let Reference { deviations, recordings } = self.reference;
        if self.plan.show {
            for seen in &seen {
                print_line(&format!("{:#}", seen.value));
            }
        }
        let (kafka, milena) = match (self.plan.sides, &seen[..]) {
            (Sides::Record, [kafka]) if complete => {
                self.record(scenario, kafka)?;
                return Ok(Vec::new());
            }
            (Sides::Recorded, [milena]) => (&recordings.answers(scenario, deviations)?, &milena.value),
            (_, [kafka, milena]) => (&kafka.value, &milena.value),
            _ => return Ok(Vec::new()),
        };
        let own = self.plan.own_tools.then(|| format!("{OWN_TOOLS}{}", scenario.name));
        let names = || own.as_deref().into_iter().chain([scenario.name]);
        let meant = |path: &[String]| names().any(|name| deviations.is_meant(name, path));
        let wrong = differences(kafka, milena).into_iter().filter(|difference| !meant(&difference.path));
        Ok(wrong.map(|difference| difference.report("Kafka", "Milena")).collect())
    }

    /// Replaces the recording and shows what has changed in it.
    fn record(&self, scenario: &Scenario, answers: &Normalised) -> Outcome {
        let Reference { deviations, recordings } = self.reference;
        let again = deviations.normalise(scenario.name, answers.value.clone()).value;
        if let Some(difference) = differences(&answers.value, &again).first() {
            let difference = difference.report("once", "twice");
            return Err(format!("normalising twice is not the same as once: {difference}").into());
        }
        match recordings.previous(scenario)? {
            None => print_line(&format!("{}: recorded for the first time", scenario.name)),
            Some(previous) => {
                for difference in differences(&previous, &answers.value) {
                    print_line(&format!("{}: {}", scenario.name, difference.report("before", "now")));
                }
            }
        }
        recordings.write(scenario, answers)
    }

    fn report(&self, name: &'static str, took: Duration, trouble: &[String]) {
        let place = match (self.plan.shape, self.plan.own_tools) {
            (Shape::ThreeNodes, _) => "compat on three nodes:",
            (Shape::Joined, _) => "compat on a joined broker:",
            (_, true) => "compat with Milena's tools:",
            _ => "compat",
        };
        let mut results = lock(&self.results);
        results.took.push((took, name));
        if trouble.is_empty() {
            results.passed += 1;
            print_line(&format!("test {place} {name} ... ok <{:.1}s>", took.as_secs_f64()));
            return;
        }
        results.failed += 1;
        let shown = self.plan.shown_differences;
        let mut lines = vec![format!("test {place} {name} ... FAILED")];
        lines.extend(trouble.iter().take(shown).map(|line| format!("    {line}")));
        if trouble.len() > shown {
            lines.push(format!("    … and {} more", trouble.len() - shown));
        }
        print_line(&lines.join("\n"));
    }

    fn finish(self, scenarios: &[Scenario], all_ran: bool) -> bool {
        let Reference { deviations, recordings } = self.reference;
        let all_ran = all_ran && self.plan.shape == Shape::OneNode;
        // Milena's tools on both sides do not differ from each other.
        if all_ran && (self.plan.sides == Sides::Recorded || self.plan.sides == Sides::Live && !self.plan.own_tools) {
            let unused = deviations.unused(self.plan.own_tools);
            self.report("deviations/no-line-is-unused", Duration::ZERO, &unused);
        }
        if all_ran && self.plan.sides == Sides::Recorded && !self.plan.own_tools {
            let orphans = recordings.orphans(scenarios).unwrap_or_else(|error| vec![error.to_string()]);
            self.report("recorded/no-file-is-unused", Duration::ZERO, &orphans);
        }
        let mut results = self.results.into_inner().expect("no worker panics");
        results.took.sort_by(|a, b| b.cmp(a));
        print_line("\nthe slowest:");
        for (took, name) in results.took.iter().take(SLOWEST) {
            print_line(&format!("{:>7.1} s  {name}", took.as_secs_f64()));
        }
        print_result(results.passed, results.failed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no worker panics with a lock")
}
