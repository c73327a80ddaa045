//! Renders values over time as SVG charts that stretch to fill their box.

use std::fmt::Write;

use maud::{Markup, html};

use super::text::{clock, moment};

/// Width and height of the drawing in SVG units.
const SIZE: f64 = 1000.0;
const TIPS_MAX: usize = 60;

/// A named line. Each point is a time in milliseconds since 1970 and a value, oldest first.
pub(crate) struct Series<'a>(pub(crate) &'a str, pub(crate) Vec<(i64, f64)>);

/// Renders a card with one or two lines, their last values, and an axis that starts at 0. A last value that is
/// older than `now_ms` has its time.
pub(crate) fn chart(title: &str, series: &[Series<'_>], unit: fn(f64) -> String, now_ms: i64) -> Markup {
    let points = || series.iter().flat_map(|series| &series.1);
    let first = points().map(|point| point.0).min().unwrap_or_default();
    let last = points().map(|point| point.0).max().unwrap_or_default();
    let top = round_up(points().map(|point| point.1).fold(0.0, f64::max));
    let x = |time: i64| (time as f64 - first as f64) / (last as f64 - first as f64) * SIZE;
    let path = |points: &[(i64, f64)]| {
        points.iter().fold(String::new(), |mut path, (time, value)| {
            _ = write!(path, "{:.0},{:.0} ", x(*time), SIZE - value / top * SIZE);
            path
        })
    };

    let tips = series.first().map_or(&[][..], |series| &series.1);
    let step = tips.len().div_ceil(TIPS_MAX).max(1);
    let tip = |time: i64| {
        let at = |Series(name, points): &Series<'_>| {
            points.iter().find(|point| point.0 == time).map(|point| format!("\n{name}: {}", unit(point.1)))
        };
        clock(time) + " UTC" + &series.iter().filter_map(at).collect::<String>()
    };

    html! {
        section.card.chart {
            header {
                h2 { (title) }
                @for (Series(name, points), class) in series.iter().zip(["one", "two"]) {
                    @if let Some((time, value)) = points.last() { span.legend.(class) {
                        (name) " " b { (unit(*value)) } @if *time < now_ms { " at " (moment(*time)) }
                    } }
                }
            }
            @if last > first {
                .plot {
                    .scale { span { (unit(top)) } span { (unit(top / 2.0)) } span { "0" } }
                    svg viewBox="0 0 1000 1000" preserveAspectRatio="none" role="img" aria-label=(title) {
                        path.grid d="M0 0H1000M0 500H1000M0 1000H1000" {}
                        @for (Series(_, points), class) in series.iter().zip(["one", "two"]) {
                            @if let [(start, _), .., (end, _)] = points[..] {
                                @let line = path(points);
                                path.area.(class) d=(format!("M{:.0},1000 {line}{:.0},1000Z", x(start), x(end))) {}
                                path.line.(class) d=(format!("M{line}")) {}
                            }
                        }
                        @for (time, _) in tips.iter().step_by(step) {
                            @let at = format!("{:.0}", x(*time));
                            line.tip x1=(at) x2=(at) y1="0" y2="1000" { title { (tip(*time)) } }
                        }
                    }
                    .times {
                        time title=(first) { (clock(first)) }
                        span { (moment(last)) }
                    }
                }
            } @else {
                p.empty { "No samples yet." }
            }
        }
    }
}

/// Rounds the maximum of an axis up to a round number whose half is also round.
fn round_up(highest: f64) -> f64 {
    if highest <= 0.0 {
        return 2.0;
    }
    let power = 10_f64.powf(highest.log10().floor());
    [1.0, 2.0, 3.0, 4.0, 6.0, 8.0].into_iter().find(|step| step * power >= highest).unwrap_or(10.0) * power
}
