//! `cargo xtask charts`: the charts and the results of `docs/performance.md`, made from the JSON of the benchmark.
//!
//! `docs/performance/run.json` keeps the medians and ranges. All the rest follows from that file, and a test checks it.

mod chart;
mod rows;

use std::{collections::BTreeSet, fmt::Display, fs, path::PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    growth,
    report::short,
    warm_up::{self, COMPILERS_PERCENT_MAX, Curve},
};
use crate::{
    Outcome,
    bench::shell::{say, workspace},
};
use rows::{CHARTS, Row, TABLE};

const PAGE: &str = "docs/performance.md";
const COPY: &str = "docs/performance/run.json";
const BEGIN: &str = "<!-- `cargo xtask charts` generates everything from here -->\n";
const END: &str = "<!-- to here -->\n";

/// One or more runs of the benchmark.
#[derive(Default, Deserialize)]
struct Results {
    runs: Vec<Run>,
    figures: Vec<Figure>,
}

#[derive(Deserialize, Serialize)]
struct Run {
    /// The workloads that no later run has replaced.
    workloads: BTreeSet<String>,
    conditions: Value,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    warm_ups: Vec<Curve>,
}

/// One metric of one workload.
#[derive(Deserialize, Serialize)]
struct Figure {
    workload: String,
    metric: String,
    unit: String,
    milena: Option<Cell>,
    /// That of a warm JVM, if there is one.
    kafka: Option<Cell>,
    /// That of a program that only copies the bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    floor: Option<Cell>,
}

#[derive(Clone, Copy, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
enum Cell {
    /// Median, minimum and maximum.
    Measured(f64, f64, f64),
    Overloaded,
}

/// Writes the given runs to `run.json`, if there are any, and generates the charts and the results from that file.
/// If `run.json` is the first of `files`, its other workloads stay.
pub(crate) fn run(files: &[PathBuf]) -> Outcome {
    if !files.is_empty() {
        let mut results = Results::default();
        for file in files {
            let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
            match serde_json::from_str(&text) {
                Ok(copy) => results = copy,
                Err(_) => results.add(&serde_json::from_str(&text)?)?,
            }
        }
        fs::write(workspace().join(COPY), results.json()?)?;
    }

    for (path, text) in generated()? {
        fs::write(workspace().join(&path), text)?;
        say(&path);
    }
    Ok(())
}

/// The path and the text of each file that follows from the copy.
fn generated() -> Outcome<Vec<(String, String)>> {
    let results: Results = serde_json::from_str(&fs::read_to_string(workspace().join(COPY))?)?;
    let page = fs::read_to_string(workspace().join(PAGE))?;
    let (before, rest) = page.split_once(BEGIN).ok_or("the page has no first marker")?;
    let (_, after) = rest.split_once(END).ok_or("the page has no second marker")?;

    let page = [before, BEGIN, &results.markdown(), END, after].concat();
    let charts = CHARTS.iter().map(|it| (format!("docs/performance/{}.svg", it.file), chart::svg(it, &results)));
    Ok(charts.chain([(PAGE.to_owned(), page)]).collect())
}

impl Results {
    /// Adds the JSON of a run. It replaces the workloads that it has. A run with no workload left is dropped.
    fn add(&mut self, run: &Value) -> Outcome {
        let rows = run["results"].as_array().ok_or("this is no JSON of `cargo xtask bench`")?;
        let mut conditions = run["conditions"].clone();
        conditions.as_object_mut().ok_or("the run has no conditions")?.remove("calibrations");
        for key in ["dropped_rounds", "failures"] {
            conditions[key] = run[key].clone();
        }

        let workloads: BTreeSet<String> = rows.iter().map(|row| text(&row["workload"])).collect();
        self.figures.retain(|figure| !workloads.contains(&figure.workload));
        for earlier in &mut self.runs {
            earlier.workloads.retain(|id| !workloads.contains(id));
        }
        self.runs.retain(|earlier| !earlier.workloads.is_empty());

        let warm_ups = Option::deserialize(&run["warm_ups"])?.unwrap_or_default();
        self.runs.push(Run { workloads, conditions, warm_ups });
        self.figures.extend(rows.iter().map(|row| Figure {
            workload: text(&row["workload"]),
            metric: text(&row["metric"]),
            unit: text(&row["unit"]),
            milena: Cell::of(&row["milena"]),
            kafka: Cell::of(&row["kafka_warm"]).or(Cell::of(&row["kafka_fresh"])),
            floor: Cell::of(&row["floor"]),
        }));
        Ok(())
    }

    /// One line for each run and each figure.
    fn json(&self) -> Outcome<String> {
        let runs = self.runs.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        let figures = self.figures.iter().map(serde_json::to_string).collect::<Result<Vec<_>, _>>()?;
        Ok(format!("{{\"runs\":[\n{}\n],\"figures\":[\n{}\n]}}\n", runs.join(",\n"), figures.join(",\n")))
    }

    fn find(&self, row: &Row) -> Option<&Figure> {
        self.figures.iter().find(|figure| figure.is_in(row))
    }

    fn figures_of(&self, workload: &str) -> impl Iterator<Item = &Figure> {
        self.figures.iter().filter(move |figure| figure.workload == workload)
    }

    /// Whether Kafka was warm, and both brokers sustained the load.
    fn is_fair(&self, workload: &str) -> bool {
        let mut cells = self.figures_of(workload).flat_map(|figure| [figure.milena, figure.kafka]);
        self.is_warm(workload) && !cells.any(|cell| matches!(cell, Some(Cell::Overloaded)))
    }

    /// Whether Kafka's warm-up succeeded, and its JIT compilers stayed nearly idle afterwards. W17 to W19 need no warm-up,
    /// the link limits W53, and W30 to W34 lack one.
    fn is_warm(&self, workload: &str) -> bool {
        let run = self.runs.iter().find(|run| run.workloads.contains(workload));
        let curve = run.and_then(|run| warm_up::curve_of(&run.warm_ups, workload));
        let compilers = self.figures_of(workload).find(|figure| figure.metric == "JIT compilers");
        let compilers = compilers.and_then(|figure| figure.kafka?.median());
        if curve.is_none() && compilers.is_none() {
            let needs_none = ["W19", "W53"].iter().any(|id| workload.starts_with(id));
            return needs_none || !growth::ALL.iter().any(|(id, ..)| workload.starts_with(id));
        }
        curve.is_none_or(Curve::is_warm) && compilers.is_none_or(|percent| percent <= COMPILERS_PERCENT_MAX)
    }

    fn is_smoke_run(&self) -> bool {
        self.runs.iter().any(|run| run.conditions["quick"] == true)
    }

    fn markdown(&self) -> String {
        let mut lines = Vec::new();
        if self.is_smoke_run() {
            lines.push("**These figures come from a smoke run and mean nothing.**\n".to_owned());
        }
        let columns = self.head("| id | | | Milena | Kafka | Milena / Kafka |", "|---|---|---|--:|--:|--:|");
        // A table without figures is left out.
        let mut heading = None;
        for row in TABLE {
            if row.workload.is_empty() {
                heading = Some(format!("\n### {}\n\n{columns}", row.label));
            }
            let Some(figure) = self.find(row) else { continue };
            lines.extend(heading.take());
            let [milena, kafka] = [figure.milena, figure.kafka].map(|cell| cell.map(Cell::text).unwrap_or_default());
            let medians = figure.medians().filter(|(_, kafka)| *kafka > 0.0 && self.is_fair(row.workload));
            let ratio = medians.map(|(milena, kafka)| short(milena / kafka));
            let (id, label, unit) = (row.workload, row.label, &figure.unit);
            let otherwise = if figure.kafka.is_some() && !self.is_warm(id) { "not warm" } else { "" };
            let ratio = ratio.as_deref().unwrap_or(otherwise);
            let run = self.run_cell(self.runs.iter().take_while(|run| !run.workloads.contains(id)).count() + 1);
            let metric = &figure.metric;
            lines.push(format!("| {id} | {label} | {metric}, {unit} | {milena} | {kafka} | {ratio} |{run}"));
            lines.extend(figure.floor_row(&run));
        }

        lines.push("\n## Where Kafka wins\n".to_owned());
        let wins: Vec<_> = self.figures.iter().filter_map(Figure::win_of_kafka).collect();
        if wins.is_empty() {
            lines.push("Kafka has the better median in no figure of [the results](performance/run.json).".to_owned());
        } else {
            lines.push(
                "Kafka has the better median in these figures of [the results](performance/run.json):\n".to_owned(),
            );
        }
        lines.extend(wins);
        lines.push("\n## The runs\n".to_owned());
        lines.extend(self.runs.iter().enumerate().map(|(index, run)| describe(index + 1, &run.conditions)));
        lines.join("\n") + "\n\n"
    }

    fn head(&self, names: &str, alignments: &str) -> String {
        format!("{names}{}\n{alignments}{}", self.run_cell("run"), self.run_cell("--:"))
    }

    /// A table's last column names the run, if there are several.
    fn run_cell(&self, text: impl Display) -> String {
        if self.runs.len() > 1 { format!(" {text} |") } else { String::new() }
    }
}

impl Figure {
    fn is_in(&self, row: &Row) -> bool {
        self.workload == row.workload && (&*self.metric, &*self.unit) == row.metric
    }

    /// Those of Milena and Kafka, if both have one.
    fn medians(&self) -> Option<(f64, f64)> {
        Some((self.milena?.median()?, self.kafka?.median()?))
    }

    /// A row with the floor, and with each broker's median as a multiple of it.
    fn floor_row(&self, run: &str) -> Option<String> {
        let (floor, Self { workload, metric, unit, .. }) = (self.floor?, self);
        let times = |cell: Option<Cell>| Some(short(cell?.median()? / floor.median()?));
        let [milena, kafka] = [self.milena, self.kafka].map(|cell| times(cell).unwrap_or_default());
        let label = format!("[floor](benchmark.md#floors): {} {unit}", floor.text());
        Some(format!("| {workload} | {label} | {metric}, times the floor | {milena} | {kafka} |  |{run}"))
    }

    /// A line of the list, if Kafka is better.
    fn win_of_kafka(&self) -> Option<String> {
        let (milena, kafka) = (self.milena?, self.kafka?);
        let is_win = match (milena.median(), kafka.median()?) {
            _ if rows::is_neutral(&self.metric) => false,
            (None, _) => true,
            (Some(milena), kafka) if rows::is_more_better(&self.metric) => kafka > milena,
            (Some(milena), kafka) => kafka < milena,
        };
        let Self { workload, metric, unit, .. } = self;
        is_win.then(|| format!("* {workload}, {metric}, {unit}: Kafka {}, Milena {}", kafka.text(), milena.text()))
    }
}

impl Cell {
    fn of(summary: &Value) -> Option<Self> {
        if summary["overloaded"] == true {
            return Some(Self::Overloaded);
        }
        let number = |key: &str| short(summary[key].as_f64()?).parse().ok();
        Some(Self::Measured(number("median")?, number("min")?, number("max")?))
    }

    fn median(self) -> Option<f64> {
        match self {
            Self::Measured(median, ..) => Some(median),
            Self::Overloaded => None,
        }
    }

    fn text(self) -> String {
        match self {
            Self::Measured(median, min, max) if min < max => {
                format!("{} [{}..{}]", short(median), short(min), short(max))
            }
            Self::Measured(median, ..) => short(median),
            Self::Overloaded => "overloaded".to_owned(),
        }
    }
}

/// A line about the commit, the machine and the Kafka of a run, and about the readings that it lacks.
fn describe(number: usize, run: &Value) -> String {
    let [command, commit, date, processor, kernel, librdkafka] =
        ["command", "commit", "date", "processor", "kernel", "librdkafka"].map(|key| text(&run[key]));
    let kilobytes: f64 = text(&run["memory"]).trim_end_matches(" kB").parse().unwrap_or(0.0);
    let (cores, gigabytes, kernel) =
        (&run["cores"], kilobytes / 1024.0 / 1024.0, kernel.split('-').next().unwrap_or(""));
    let machine = format!("{cores} cores ({processor}), {gigabytes:.0} GiB, Linux {kernel}, librdkafka {librdkafka}");
    let kafka =
        run["kafka"].as_str().map(|it| format!(", {}, Apache Kafka {it}", text(&run["java"]))).unwrap_or_default();
    let [dropped, failed] = ["dropped_rounds", "failures"].map(|key| run[key].as_array().map_or(0, Vec::len));
    format!(
        "{number}. `{command}` at commit `{commit}`, {date}: {machine}{kafka}. Dropped rounds: {dropped}. Failed workloads: {failed}."
    )
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_charts_and_the_results_follow_from_the_committed_run() {
        for (path, text) in generated().unwrap() {
            let is_current = fs::read_to_string(workspace().join(&path)).is_ok_and(|found| found == text);
            assert!(is_current, "{path} is outdated: run `cargo xtask charts`");
        }
    }

    #[test]
    fn a_cold_or_overloaded_kafka_gets_no_ratio_and_no_bar() {
        let is_compared = |compilers: &Value| {
            let cell = json!({ "median": 2.0, "min": 2.0, "max": 2.0 });
            let row = |metric, kafka: &Value| json!({ "workload": "W1", "metric": metric, "unit": "s/GB", "milena": cell, "kafka_warm": kafka });
            let mut results = Results::default();
            results.add(&json!({ "conditions": {}, "results": [row("broker CPU", &cell), row("JIT compilers", compilers)] })).unwrap();
            [results.markdown().contains("| 1.00 |"), chart::svg(&CHARTS[0], &results).contains("large batches")]
        };
        assert_eq!(is_compared(&json!({ "median": 3.0, "min": 3.0, "max": 3.0 })), [true; 2]);
        assert_eq!(is_compared(&json!({ "median": 30.0, "min": 30.0, "max": 30.0 })), [false; 2]);
        assert_eq!(is_compared(&json!({ "overloaded": true })), [false; 2]);
    }

    fn cell(value: f64) -> Value {
        json!({ "median": value, "min": value, "max": value })
    }

    /// The results of one run, after their way through `run.json`.
    fn page_of(rows: &[Value], warm_ups: &[Value]) -> String {
        let mut results = Results::default();
        results.add(&json!({ "conditions": {}, "results": rows, "warm_ups": warm_ups })).unwrap();
        serde_json::from_str::<Results>(&results.json().unwrap()).unwrap().markdown()
    }

    #[test]
    fn a_ratio_needs_a_flat_curve_and_a_rate_that_milena_sustains_too() {
        let page = |figures: [f64; 4], cpu: Value| {
            let row = |metric, unit, milena| json!({ "workload": "W90/low", "metric": metric, "unit": unit, "milena": milena, "kafka_warm": cell(4.0) });
            let rows =
                [row("CPU of all brokers", "% of a core", cpu), row("producer to consumer p99", "ms", cell(2.0))];
            page_of(&rows, &[json!({ "workload": "W90", "unit": "x", "figures": figures, "compilers_percent": [0] })])
        };
        assert!(page([5.0; 4], cell(1.0)).contains("| 2.00 | 4.00 | 0.500 |"));
        assert!(page([5.0; 4], json!({ "overloaded": true })).contains("| 2.00 | 4.00 |  |"));

        let cold = page([8.0, 7.0, 6.0, 5.0], cell(1.0));
        assert!(cold.contains("| 2.00 | 4.00 | not warm |"));
    }

    #[test]
    fn a_floor_has_a_row_with_the_multiples_of_both_brokers() {
        let row = json!({ "workload": "W6", "metric": "broker CPU", "unit": "s/GB", "milena": cell(3.0), "kafka_warm": cell(4.0), "floor": cell(2.0) });
        assert!(page_of(&[row], &[]).contains(": 2.00 s/GB | broker CPU, times the floor | 1.50 | 2.00 |"));
    }

    #[test]
    fn one_set_has_the_workloads_of_all_rows() {
        let only = ["whole-page".to_owned()];
        let named = crate::bench::named(&only).unwrap();
        for row in TABLE.iter().filter(|row| !row.workload.is_empty()) {
            let with_sizes = growth::ALL.iter().map(|(id, ..)| *id).find(|id| row.workload.starts_with(id));
            assert!(named.contains(&with_sizes.unwrap_or(row.workload.trim_end_matches("/low"))), "{}", row.workload);
        }
    }

    #[test]
    fn a_run_stays_until_all_its_workloads_are_replaced() {
        let mut results = Results::default();
        for (ids, runs) in [(["W1", "W3"], 1), (["W1", "W4"], 2), (["W3", "W4"], 2)] {
            let rows = ids.map(|id| json!({ "workload": id }));
            results.add(&json!({ "conditions": {}, "results": rows })).unwrap();
            assert_eq!(results.runs.len(), runs);
        }
    }

    #[test]
    fn the_page_counts_dropped_rounds_and_failures() {
        let mut results = Results::default();
        results.add(&json!({ "conditions": {}, "results": [], "dropped_rounds": [0, 3], "failures": ["W1"] })).unwrap();
        assert!(results.markdown().contains("Dropped rounds: 2. Failed workloads: 1."));
    }

    #[test]
    fn kafka_wins_where_its_median_is_better() {
        let wins = |metric: &str, milena: Option<f64>, kafka: Option<f64>| {
            let [milena, kafka] = [milena, kafka]
                .map(|it| it.map_or(json!({ "overloaded": true }), |it| json!({ "median": it, "min": it, "max": it })));
            let row = json!({ "workload": "W1", "metric": metric, "unit": "x", "milena": milena, "kafka_warm": kafka });
            let mut results = Results::default();
            results.add(&json!({ "conditions": {}, "results": [row] })).unwrap();
            results.markdown().contains(&format!("* W1, {metric}"))
        };
        assert!(wins("broker CPU", Some(2.0), Some(1.0)) && !wins("broker CPU", Some(1.0), Some(2.0)));
        assert!(wins("throughput", Some(1.0), Some(2.0)) && !wins("throughput", Some(2.0), Some(1.0)));
        assert!(wins("broker CPU", None, Some(1.0)) && !wins("broker CPU", Some(1.0), None));
        assert!(!wins("client CPU", Some(2.0), Some(1.0)));
    }
}
