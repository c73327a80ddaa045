//! Explains why a search with conditions has found nothing.

use std::collections::BTreeSet;

use maud::{Markup, html};

use crate::{
    kafka::filter::{Census, Conditions},
    view::text::{Text, count, counted},
};

/// Says for each field how many records had it, and shows one of its values.
pub(super) fn explain(title: &str, conditions: &Conditions, Census { records, fields }: &Census) -> Markup {
    let mut named = BTreeSet::new();
    let lines = conditions.names().zip(fields).filter(|(name, _)| named.insert(*name));
    let all = counted(*records as usize, "record");
    html! {
        .empty {
            strong { (title) }
            @for (name, (found, example)) in lines { span {
                @if *found == 0 { "None of " (all) " had" } @else { (count(*found as usize)) " of " (all) " had" }
                " the field " code { (Text(name)) }
                @if let Some(example) = example { ", such as " code { (Text(example)) } }
                "."
            } }
        }
    }
}

/// Encodes the counts as a link parameter, so that the next page adds to them.
pub(super) fn write(Census { records, fields }: &Census) -> String {
    let counts = [records].into_iter().chain(fields.iter().map(|(count, _)| count)).filter(|_| *records > 0);
    counts.map(ToString::to_string).collect::<Vec<_>>().join(".")
}

/// Decodes the output of [`write()`].
pub(super) fn read(text: &str) -> Census {
    let mut counts = text.split('.').map(|count| u64::from(count.parse::<u32>().unwrap_or(0)));
    Census { records: counts.next().unwrap_or(0), fields: counts.map(|count| (count, None)).collect() }
}
