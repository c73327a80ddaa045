//! The value of a series, and the attributes that Kafka's MBean would have for it.

use crate::histogram::Counts;

/// The reported quantiles, each with its label and Kafka's attribute name.
pub(crate) const QUANTILES: [(f64, &str, &str); 6] = [
    (0.5, "0.50", "50thPercentile"),
    (0.75, "0.75", "75thPercentile"),
    (0.95, "0.95", "95thPercentile"),
    (0.98, "0.98", "98thPercentile"),
    (0.99, "0.99", "99thPercentile"),
    (0.999, "0.999", "999thPercentile"),
];

/// The value of a series in one scrape.
#[derive(Debug, Clone, Copy)]
pub enum Value<'a> {
    /// A gauge or a plain counter.
    Number(f64),
    /// A counter with rates.
    Meter(Rates),
    /// The counts of all durations, and those of the last minute.
    Durations(&'a Counts, &'a Counts),
    /// A state. Prometheus gets it as a label.
    Text(&'a str),
}

/// A count and its rates per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rates {
    /// The total count.
    pub count: u64,
    /// The rate in the last interval.
    pub last: f64,
    /// The mean rate since the meter was created.
    pub mean: f64,
    /// The average rates over one, five and fifteen minutes.
    pub averages: [f64; 3],
}

macro_rules! from_numbers {
    ($($number:ty),*) => {$(
        impl From<$number> for Value<'_> {
            fn from(number: $number) -> Self {
                Self::Number(number as f64)
            }
        }
    )*};
}

from_numbers!(i32, i64, u64, usize, f64);

impl From<bool> for Value<'_> {
    fn from(is_true: bool) -> Self {
        Self::Number(u8::from(is_true).into())
    }
}

impl From<Rates> for Value<'_> {
    fn from(rates: Rates) -> Self {
        Self::Meter(rates)
    }
}

impl<'a> Value<'a> {
    /// Calls `visit` with the name and the value of each attribute. A number or a text has one attribute, named `own`.
    pub(crate) fn attributes(self, own: &str, mut visit: impl FnMut(&str, Value<'a>)) {
        match self {
            Self::Number(_) | Self::Text(_) => visit(own, self),
            Self::Meter(Rates { count, mean, averages, .. }) => {
                visit("Count", count.into());
                visit("MeanRate", mean.into());
                for (name, rate) in ["OneMinuteRate", "FiveMinuteRate", "FifteenMinuteRate"].into_iter().zip(averages) {
                    visit(name, rate.into());
                }
            }
            Self::Durations(total, recent) => {
                visit("Count", total.count().into());
                visit("Mean", (total.seconds() * 1e3 / total.count().max(1) as f64).into());
                for (share, _, name) in QUANTILES {
                    visit(name, recent.quantile_ms(share).unwrap_or(0.0).into());
                }
            }
        }
    }
}
