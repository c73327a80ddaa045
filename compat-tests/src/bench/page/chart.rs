//! A bar chart in SVG: a pair of bars for each row, and each pair on its own scale.
//!
//! The chart has its own background, so it is readable on any page. It follows the reader's colour scheme.

use super::{Results, rows::Chart, short};

const WIDTH: usize = 760;
const MARGIN: usize = 20;
const HEAD: usize = 56;
const ROW_HEIGHT: usize = 44;
const BAR_LEFT: usize = 340;
const BAR_WIDTH_MAX: f64 = 270.0;
const NAMES: [&str; 2] = ["Milena", "Kafka"];
const COLOURS: [&str; 2] = ["#14a38b", "#9aa4b2"];
const STYLE: &str = "text{fill:#1f2328}.card{fill:#fff;stroke:#d1d9e0}.note{fill:#59636e}\
    @media(prefers-color-scheme:dark){text{fill:#e6edf3}.card{fill:#151b23;stroke:#3d444d}.note{fill:#9198a1}}";

pub(super) fn svg(chart: &Chart, results: &Results) -> String {
    let rows = chart.rows.iter().filter(|row| results.is_fair(row.workload));
    let rows: Vec<_> = rows.filter_map(|row| Some((row.label, results.find(row)?))).collect();
    let height = HEAD + rows.len() * ROW_HEIGHT + 6;
    let title = if results.is_smoke_run() { "A smoke run: these figures mean nothing" } else { chart.title };

    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img" font-family="system-ui,Helvetica,Arial,sans-serif" font-size="13">"#
        ),
        format!("<title>{title}</title><style>{STYLE}</style>"),
        format!(r#"<rect class="card" x=".5" y=".5" width="{}" height="{}" rx="8"/>"#, WIDTH - 1, height - 1),
        format!(r#"<text x="{MARGIN}" y="32" font-size="16" font-weight="600">{title}</text>"#),
    ];
    for (index, (name, colour)) in NAMES.into_iter().zip(COLOURS).enumerate() {
        let x = WIDTH - 165 + index * 82;
        lines.push(format!(r#"<rect x="{x}" y="21" width="12" height="12" rx="3" fill="{colour}"/>"#));
        lines.push(format!(r#"<text x="{}" y="32">{name}</text>"#, x + 18));
    }

    for (index, (label, figure)) in rows.into_iter().enumerate() {
        let (top, cells) = (HEAD + index * ROW_HEIGHT, [figure.milena, figure.kafka].map(|cell| cell?.median()));
        let longest = cells.iter().flatten().copied().fold(1e-9, f64::max);
        lines.push(format!(r#"<text x="{MARGIN}" y="{}">{label}</text>"#, top + 11));
        let source = format!("{}, commit {}", figure.workload, results.commit_of(&figure.workload));
        lines.push(format!(r#"<text class="note" x="{MARGIN}" y="{}" font-size="11">{source}</text>"#, top + 26));
        for (index, (cell, colour)) in cells.into_iter().zip(COLOURS).enumerate() {
            lines.extend(cell.map(|cell| bar(cell, longest, top + index * 16, colour, &figure.unit)));
        }
    }
    lines.join("\n") + "\n</svg>\n"
}

/// A bar with its value.
fn bar(median: f64, longest: f64, top: usize, colour: &str, unit: &str) -> String {
    let (width, text) = ((median / longest * BAR_WIDTH_MAX).max(2.0), format!("{} {unit}", short(median)));
    format!(
        r#"<rect x="{BAR_LEFT}" y="{top}" width="{width:.0}" height="13" rx="2" fill="{colour}"/><text class="note" x="{:.0}" y="{}" font-size="12">{text}</text>"#,
        BAR_LEFT as f64 + width + 6.0,
        top + 11
    )
}
