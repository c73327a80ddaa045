//! The results of one direction, as a row of the Markdown table and as JSON.

use serde::Serialize;

use super::{directions::Direction, meter::Window, site::Memory};

pub(super) const HEADER: &str = "| direction | sizes | unit | Milena, µs | Kafka, µs | ratio | growth, Milena | growth, Kafka \
    | memory, Milena | memory, Kafka | drained in |\n|---|--:|---|--:|--:|--:|--:|--:|--:|--:|--:|";

/// The table shows a ratio or a growth above these aims in bold.
const RATIO_MAX: f64 = 0.5;
const GROWTH_MAX: f64 = 2.0;
/// The table marks a cell in which the JIT compilers used more of a core.
const WARM_COMPILERS_PERCENT_MAX: f64 = 25.0;

/// One broker at one size.
#[derive(Serialize)]
struct Cell {
    cpu_microseconds_per_unit: f64,
    units_per_second: f64,
    /// High if a JVM was not warm yet.
    compilers_percent_of_a_core: f64,
    /// Since the start of the direction.
    grown_megabytes: Memory,
}

impl Cell {
    fn cost_text(&self) -> String {
        let cost = self.cpu_microseconds_per_unit;
        let mark = if self.compilers_percent_of_a_core > WARM_COMPILERS_PERCENT_MAX { "†" } else { "" };
        format!("{cost:.*}{mark}", usize::from(cost < 100.0) + usize::from(cost < 10.0))
    }
}

/// One broker in one direction. A failure leaves fewer than three cells, or no time for the backlog.
#[derive(Default, Serialize)]
pub(super) struct Series {
    cells: Vec<Cell>,
    pub(super) drain_seconds: Option<f64>,
    pub(super) failure: Option<String>,
}

impl Series {
    pub(super) fn add(&mut self, window: &Window, grown_megabytes: Memory) {
        self.cells.push(Cell {
            cpu_microseconds_per_unit: window.cpu_seconds * 1e6 / window.units,
            units_per_second: window.units / window.seconds,
            compilers_percent_of_a_core: window.compiler_seconds / window.seconds * 100.0,
            grown_megabytes,
        });
    }

    pub(super) fn highest_rate(&self) -> f64 {
        self.cells.iter().map(|cell| cell.units_per_second).fold(0.0, f64::max)
    }

    fn costs(&self) -> impl Iterator<Item = f64> {
        self.cells.iter().map(|cell| cell.cpu_microseconds_per_unit)
    }

    fn growth(&self) -> Option<f64> {
        Some(self.costs().nth(2)? / self.costs().next()?)
    }

    fn costs_text(&self) -> String {
        let costs = self.cells.iter().map(Cell::cost_text);
        joined(costs.chain(self.failure.iter().filter(|_| self.cells.len() < 3).map(|_| "**failed**".to_owned())))
    }

    fn memory_text(&self, size: usize) -> String {
        let megabytes = self.cells.get(2).map(|cell| cell.grown_megabytes.anonymous);
        joined(megabytes.map(|it| format!("{it:.0} MB ({:.1} KB each)", it * 1e3 / size as f64)))
    }
}

#[derive(Serialize)]
pub(super) struct Row {
    direction: String,
    unit: &'static str,
    sizes: [usize; 3],
    ratios: Vec<f64>,
    growth: Option<f64>,
    milena: Series,
    kafka: Series,
}

impl Row {
    pub(super) fn new(direction: &Direction, sizes: [usize; 3], milena: Series, kafka: Series) -> Self {
        let ratios = milena.costs().zip(kafka.costs()).map(|(milena, kafka)| milena / kafka).collect();
        let (name, growth) = (direction.name.clone(), milena.growth());
        Self { direction: name, unit: direction.unit, sizes, ratios, growth, milena, kafka }
    }

    pub(super) fn markdown(&self) -> String {
        let marked = |figure: f64, max| if figure > max { format!("**{figure:.2}**") } else { format!("{figure:.2}") };
        let columns = [
            self.direction.clone(),
            joined(self.sizes.map(|size| size.to_string())),
            self.unit.to_owned(),
            self.milena.costs_text(),
            self.kafka.costs_text(),
            joined(self.ratios.iter().map(|ratio| marked(*ratio, RATIO_MAX))),
            joined(self.growth.map(|growth| marked(growth, GROWTH_MAX))),
            joined(self.kafka.growth().map(|growth| format!("{growth:.2}"))),
            self.milena.memory_text(self.sizes[2]),
            self.kafka.memory_text(self.sizes[2]),
            self.milena.drain_seconds.map_or("**failed**".to_owned(), |seconds| format!("{seconds:.1} s")),
        ];
        format!("| {} |", columns.join(" | "))
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = String> {
        let both = [("Milena", &self.milena), ("Kafka", &self.kafka)].into_iter();
        both.filter_map(|(name, series)| Some(format!("{}, {name}: {}", self.direction, series.failure.as_ref()?)))
    }
}

fn joined(figures: impl IntoIterator<Item = String>) -> String {
    figures.into_iter().collect::<Vec<_>>().join(" / ")
}
