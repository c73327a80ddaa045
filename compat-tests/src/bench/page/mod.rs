//! `cargo xtask charts`: generates the charts and the tables of `docs/performance.md` from the JSON of the benchmark.
//!
//! `docs/performance/run.json` keeps the medians and ranges. All the rest follows from that file, and a test checks it.

mod chart;
mod rows;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    report::short,
    warm_up::{self, COMPILERS_PERCENT_MAX, Curve},
};
use crate::{
    Outcome,
    bench::shell::{say, workspace},
};
use rows::{CHARTS, ROWS, Row};

const PAGE: &str = "docs/performance.md";
const COPY: &str = "docs/performance/run.json";
const BEGIN: &str = "<!-- `cargo xtask charts` generates everything from here -->\n";
const END: &str = "<!-- to here -->\n";

/// The cells of a table row: the workload, the metric, three figures and the commit.
type Line = [String; 6];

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
    let mut files: Vec<_> =
        CHARTS.iter().map(|it| (format!("docs/performance/{}.svg", it.file), chart::svg(it, &results))).collect();

    let page = fs::read_to_string(workspace().join(PAGE))?;
    let (before, rest) = page.split_once(BEGIN).ok_or_else(|| format!("{PAGE} has no first marker"))?;
    let (_, after) = rest.split_once(END).ok_or_else(|| format!("{PAGE} has no second marker"))?;
    let (tables, runs) = (results.tables(ROWS), results.list_of_runs());
    files.push((PAGE.to_owned(), [before, BEGIN, &tables, &runs, "\n", END, after].concat()));
    Ok(files)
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

    fn run_of(&self, workload: &str) -> Option<&Run> {
        self.runs.iter().find(|run| run.workloads.contains(workload))
    }

    /// The commit at which a workload was measured.
    fn commit_of(&self, workload: &str) -> String {
        self.run_of(workload).map(|run| text(&run.conditions["commit"])).unwrap_or_default()
    }

    fn figures_of(&self, workload: &str) -> impl Iterator<Item = &Figure> {
        self.figures.iter().filter(move |figure| figure.workload == workload)
    }

    /// Whether Kafka was warm, and both brokers sustained the load.
    fn is_fair(&self, workload: &str) -> bool {
        let mut cells = self.figures_of(workload).flat_map(|figure| [figure.milena, figure.kafka]);
        self.is_warm(workload) && !cells.any(|cell| matches!(cell, Some(Cell::Overloaded)))
    }

    /// Whether Kafka's warm-up succeeded, and its JIT compilers stayed nearly idle afterwards. A workload without a warm-up
    /// needs none.
    fn is_warm(&self, workload: &str) -> bool {
        let curve = self.run_of(workload).and_then(|run| warm_up::curve_of(&run.warm_ups, workload));
        let compilers = self.figures_of(workload).find(|figure| figure.metric == "JIT compilers");
        let compilers = compilers.and_then(|figure| figure.kafka?.median());
        curve.is_none_or(Curve::is_warm) && compilers.is_none_or(|percent| percent <= COMPILERS_PERCENT_MAX)
    }

    fn is_smoke_run(&self) -> bool {
        self.runs.iter().any(|run| run.conditions["quick"] == true)
    }

    /// One table for each heading in `rows`.
    fn tables(&self, rows: &[Row]) -> String {
        let warning =
            if self.is_smoke_run() { "\n**These figures come from a smoke run and mean nothing.**\n" } else { "" };
        let mut tables = vec![warning.to_owned()];
        for section in rows.chunk_by(|_, next| !next.workload.is_empty()) {
            let (mut lines, mut previous) = (Vec::new(), "");
            for row in section {
                lines.extend(self.find(row).map(|figure| {
                    let is_first = std::mem::replace(&mut previous, row.workload) != row.workload;
                    self.line(figure, row.label, is_first)
                }));
            }
            tables.push(table(section[0].label, &lines));
        }
        tables.concat()
    }

    /// The cells of one figure. Only the first line of a workload has its name and its commit.
    fn line(&self, figure: &Figure, label: &str, is_first: bool) -> Line {
        let id = figure.workload.as_str();
        let [milena, kafka] = [figure.milena, figure.kafka].map(|cell| cell.map(Cell::text).unwrap_or_default());
        let medians = figure.medians().filter(|(_, kafka)| *kafka > 0.0 && self.is_fair(id));
        let otherwise = if figure.kafka.is_some() && !self.is_warm(id) { "not warm" } else { "" };
        let ratio = medians.map_or_else(|| otherwise.to_owned(), |(milena, kafka)| short(milena / kafka));

        let (workload, commit) = match (is_first, label) {
            (false, _) => (label.to_owned(), String::new()),
            (true, "") => (format!("`{id}`"), self.commit_of(id)),
            (true, _) => (format!("`{id}`: {label}"), self.commit_of(id)),
        };
        [workload, format!("{}, {}", figure.metric, figure.unit), milena, kafka, ratio, commit]
    }

    /// The runs, grouped by their machine and software.
    fn list_of_runs(&self) -> String {
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for run in &self.runs {
            groups.entry(environment(&run.conditions)).or_default().push(describe(&run.conditions));
        }
        let groups: Vec<_> =
            groups.iter().map(|(machine, runs)| format!("\n{machine}:\n\n{}", runs.concat())).collect();
        format!("\n### The runs\n{}", groups.concat())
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

/// A table in Markdown, or nothing if it has no lines. Empty columns are left out. If all lines have the same commit,
/// a sentence replaces that column.
fn table(heading: &str, lines: &[Line]) -> String {
    let Some([.., commit]) = lines.first() else { return String::new() };
    let has_one_commit = lines.iter().all(|[.., other]| other.is_empty() || other == commit);
    let columns: Vec<_> = (0..if has_one_commit { 5 } else { 6 })
        .filter(|column| lines.iter().any(|line| !line[*column].is_empty()))
        .collect();
    let join = |cells: [&str; 6], separator: &str| {
        columns.iter().map(|column| cells[*column]).collect::<Vec<_>>().join(separator)
    };

    let mut output = vec![format!("\n### {heading}\n")];
    if has_one_commit {
        output.push(format!("Measured at commit `{commit}`.\n"));
    }
    output.push(format!("| {} |", join(["Workload", "Metric", "Milena", "Kafka", "Milena / Kafka", "Commit"], " | ")));
    output.push(format!("|{}|", join(["---", "---", "--:", "--:", "--:", "---"], "|")));
    output.extend(lines.iter().map(|line| format!("| {} |", join(line.each_ref().map(String::as_str), " | "))));
    output.join("\n") + "\n"
}

/// The machine and the software of a run.
fn environment(run: &Value) -> String {
    let [processor, kernel, librdkafka] = ["processor", "kernel", "librdkafka"].map(|key| text(&run[key]));
    let kilobytes: f64 = text(&run["memory"]).trim_end_matches(" kB").parse().unwrap_or(0.0);
    let (cores, gigabytes, kernel) =
        (&run["cores"], kilobytes / 1024.0 / 1024.0, kernel.split('-').next().unwrap_or(""));
    let kafka =
        run["kafka"].as_str().map(|it| format!(", {}, Apache Kafka {it}", text(&run["java"]))).unwrap_or_default();
    let disk = run["file_system"].as_str().map(|it| format!(", {it}")).unwrap_or_default();
    format!("{cores} cores ({processor}), {gigabytes:.0} GiB, Linux {kernel}{disk}, librdkafka {librdkafka}{kafka}")
}

/// A list item with the commit and the command of a run, and the number of its dropped rounds and failures, if any.
fn describe(run: &Value) -> String {
    let [command, commit, date] = ["command", "commit", "date"].map(|key| text(&run[key]));
    let problems = [("dropped_rounds", "Dropped rounds"), ("failures", "Failed workloads")].map(|(key, label)| {
        let list = run[key].as_array().filter(|list| !list.is_empty());
        list.map(|list| format!(" {label}: {}.", list.len())).unwrap_or_default()
    });
    format!("* `{commit}`, {date}: `{command}`.{}\n", problems.concat())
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
            let row = |metric, kafka: &Value| json!({ "workload": "produce", "metric": metric, "unit": "s/GB", "milena": cell, "kafka_warm": kafka });
            let mut results = Results::default();
            results.add(&json!({ "conditions": {}, "results": [row("broker CPU", &cell), row("JIT compilers", compilers)] })).unwrap();
            [results.tables(ROWS).contains("| 1.00 |"), chart::svg(&CHARTS[0], &results).contains("large batches")]
        };
        assert_eq!(is_compared(&json!({ "median": 3.0, "min": 3.0, "max": 3.0 })), [true; 2]);
        assert_eq!(is_compared(&json!({ "median": 30.0, "min": 30.0, "max": 30.0 })), [false; 2]);
        assert_eq!(is_compared(&json!({ "overloaded": true })), [false; 2]);
    }

    fn cell(value: f64) -> Value {
        json!({ "median": value, "min": value, "max": value })
    }

    /// The tables of one run, after it was saved in the format of `run.json` and loaded again.
    fn page_of(rows: &[Value], warm_ups: &[Value]) -> String {
        let mut results = Results::default();
        results.add(&json!({ "conditions": {}, "results": rows, "warm_ups": warm_ups })).unwrap();
        let results: Results = serde_json::from_str(&results.json().unwrap()).unwrap();
        results.tables(ROWS)
    }

    #[test]
    fn a_ratio_needs_a_flat_curve_and_a_rate_that_milena_sustains_too() {
        let page = |figures: [f64; 4], cpu: Value| {
            let row = |metric, unit, milena| json!({ "workload": "cluster/low", "metric": metric, "unit": unit, "milena": milena, "kafka_warm": cell(4.0) });
            let rows = [row("total broker CPU", "% of a core", cpu), row("end-to-end p99", "ms", cell(2.0))];
            page_of(
                &rows,
                &[json!({ "workload": "cluster", "unit": "x", "figures": figures, "compilers_percent": [0] })],
            )
        };
        assert!(page([5.0; 4], cell(1.0)).contains("| 2.00 | 4.00 | 0.500 |"));
        assert!(page([5.0; 4], json!({ "overloaded": true })).contains("| 2.00 | 4.00 |\n"));

        let cold = page([8.0, 7.0, 6.0, 5.0], cell(1.0));
        assert!(cold.contains("| 2.00 | 4.00 | not warm |"));
    }

    fn rows_with_figures() -> impl Iterator<Item = &'static Row> {
        ROWS.iter().filter(|row| !row.workload.is_empty())
    }

    #[test]
    fn no_figure_is_in_two_tables() {
        let mut seen = BTreeSet::new();
        for row in rows_with_figures() {
            assert!(seen.insert((row.workload, row.metric)), "{} {:?}", row.workload, row.metric);
        }
    }

    #[test]
    fn each_figure_names_its_commit() {
        let tables = |commits: [&str; 2]| {
            let mut results = Results::default();
            for (id, commit) in ["produce", "cold-read"].into_iter().zip(commits) {
                let row = json!({ "workload": id, "metric": "broker CPU", "unit": "s/GB", "milena": cell(1.0) });
                results.add(&json!({ "conditions": { "commit": commit }, "results": [row] })).unwrap();
            }
            results.tables(ROWS)
        };
        assert!(tables(["abc", "abc"]).contains("Measured at commit `abc`.\n\n| Workload | Metric | Milena |\n"));
        let mixed = tables(["abc", "def"]);
        assert!(mixed.contains("| 1.00 | abc |\n| `cold-read`") && mixed.ends_with("| 1.00 | def |\n"), "{mixed}");
    }

    #[test]
    fn one_set_has_the_workloads_of_all_rows() {
        let only = ["whole-page".to_owned()];
        let named = crate::bench::named(&only).unwrap();
        for row in rows_with_figures() {
            let mut with_variants =
                crate::bench::standalone::ALL.iter().map(|(id, ..)| *id).chain([crate::bench::perf_tools::ID]);
            let whole = with_variants.find(|id| row.workload.starts_with(id));
            assert!(named.contains(&whole.unwrap_or(row.workload.trim_end_matches("/low"))), "{}", row.workload);
        }
    }

    #[test]
    fn a_run_stays_until_all_its_workloads_are_replaced() {
        let mut results = Results::default();
        for (ids, runs) in [
            (["produce", "small-batches"], 1),
            (["produce", "small-requests"], 2),
            (["small-batches", "small-requests"], 2),
        ] {
            let rows = ids.map(|id| json!({ "workload": id }));
            results.add(&json!({ "conditions": {}, "results": rows })).unwrap();
            assert_eq!(results.runs.len(), runs);
        }
    }

    #[test]
    fn the_page_counts_dropped_rounds_and_failures() {
        let mut results = Results::default();
        results
            .add(&json!({ "conditions": {}, "results": [], "dropped_rounds": [0, 3], "failures": ["produce"] }))
            .unwrap();
        assert!(results.list_of_runs().contains("Dropped rounds: 2. Failed workloads: 1."));
    }

    /// Whether Kafka has the better median, or only Milena is overloaded.
    fn kafka_wins(figure: &Figure) -> bool {
        let more_is_better = ["throughput", "requests", "transactions", "highest rate", "read from the device"];
        // These metrics describe the machine, or only explain other metrics.
        let of_the_machine =
            ["fdatasync on the idle disk", "the device alone", "not in the page cache", "longest pause of the machine"];
        let explanations = ["client CPU", "CPU in overload", "both cores full", "outside the kernel", "syncs"];

        let metric = figure.metric.as_str();
        let (Some(milena), Some(kafka)) = (figure.milena, figure.kafka.and_then(Cell::median)) else { return false };
        let is_better = |milena: f64| if more_is_better.contains(&metric) { kafka > milena } else { kafka < milena };
        !of_the_machine.contains(&metric) && !explanations.contains(&metric) && milena.median().is_none_or(is_better)
    }

    /// That section is written by hand, so a new run can make it wrong.
    #[test]
    fn the_page_names_exactly_the_workloads_in_which_kafka_wins() {
        let read = |path: &str| fs::read_to_string(workspace().join(path)).unwrap();
        let (page, results) = (read(PAGE), serde_json::from_str::<Results>(&read(COPY)).unwrap());
        let section = page.split("\n## ").find(|section| section.starts_with("Where Kafka wins")).unwrap();

        let name = |figure: &Figure| format!("`{}`", figure.workload);
        let listed: BTreeSet<_> = results.figures.iter().map(name).filter(|it| section.contains(it.as_str())).collect();
        let wins: BTreeSet<_> = results.figures.iter().filter(|figure| kafka_wins(figure)).map(name).collect();
        assert_eq!(listed, wins, "update \"Where Kafka wins\" in {PAGE}");
    }

    #[test]
    fn kafka_wins_where_its_median_is_better() {
        let wins = |metric: &str, milena: Option<f64>, kafka: Option<f64>| {
            let [milena, kafka] = [milena, kafka]
                .map(|it| it.map_or(json!({ "overloaded": true }), |it| json!({ "median": it, "min": it, "max": it })));
            let row =
                json!({ "workload": "produce", "metric": metric, "unit": "x", "milena": milena, "kafka_warm": kafka });
            let mut results = Results::default();
            results.add(&json!({ "conditions": {}, "results": [row] })).unwrap();
            kafka_wins(&results.figures[0])
        };
        assert!(wins("broker CPU", Some(2.0), Some(1.0)) && !wins("broker CPU", Some(1.0), Some(2.0)));
        assert!(wins("throughput", Some(1.0), Some(2.0)) && !wins("throughput", Some(2.0), Some(1.0)));
        assert!(wins("broker CPU", None, Some(1.0)) && !wins("broker CPU", Some(1.0), None));
        assert!(!wins("client CPU", Some(2.0), Some(1.0)));
    }
}
