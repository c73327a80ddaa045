//! Draws what the nodes used after each wave.

use super::usage::{MEASURES, Usage};

const WIDTH: u64 = 800;
/// Of the plot of one measure.
const HEIGHT: u64 = 120;
/// Above each plot.
const CAPTION: u64 = 40;
/// Of nodes 1, 2 and 3.
const COLOURS: [&str; 3] = ["blue", "green", "orange"];

/// One plot for each measure, with a line for each node.
pub(super) fn svg(waves: &[Vec<Usage>]) -> String {
    let height = MEASURES.len() as u64 * (HEIGHT + CAPTION);
    let plots: String = (0..MEASURES.len()).map(|measure| plot(waves, measure)).collect();
    format!("<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}'>\n{plots}</svg>\n")
}

fn plot(waves: &[Vec<Usage>], measure: usize) -> String {
    let top = measure as u64 * (HEIGHT + CAPTION) + CAPTION;
    let most = waves.iter().flatten().map(|used| used.0[measure]).fold(1, u64::max);
    let (name, count) = (MEASURES[measure].0, waves.len());
    let mut parts = vec![
        format!(
            "<text y='{}'>0 to {most} {name} after each of {count} waves; nodes: {}</text>",
            top - 8,
            COLOURS.join(", ")
        ),
        format!("<rect y='{top}' width='{WIDTH}' height='{HEIGHT}' fill='whitesmoke'/>"),
    ];

    for (node, colour) in COLOURS.iter().enumerate() {
        let point = |(wave, used): (usize, &Vec<Usage>)| {
            let x = wave as u64 * WIDTH / (count.max(2) as u64 - 1);
            format!("{x},{}", top + HEIGHT - used[node].0[measure] * HEIGHT / most)
        };
        let points: Vec<_> = waves.iter().enumerate().map(point).collect();
        parts.push(format!("<polyline points='{}' fill='none' stroke='{colour}'/>", points.join(" ")));
    }
    parts.join("\n") + "\n"
}
