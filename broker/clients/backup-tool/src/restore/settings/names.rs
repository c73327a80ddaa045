//! Selects groups, and the resources of ACLs. Their names may have any character.

use std::collections::BTreeSet;

use milena_backup::manifest::Manifest;
use milena_client::pattern::Pattern;
use milena_mirror::patterns::check_meant;
use milena_utils::text::printable;

use crate::error::Error;
use crate::output::warn;

/// The groups that have offsets in the point.
pub(in crate::restore) fn saved_groups(manifest: &Manifest) -> BTreeSet<&str> {
    manifest.topics.values().flat_map(|topic| topic.groups.keys()).map(String::as_str).collect()
}

/// The known names that are included and not excluded. An empty list includes all.
pub(in crate::restore) fn select<'a>(
    noun: &str,
    known: &BTreeSet<&'a str>,
    included: &[String],
    excluded: &[String],
) -> Result<BTreeSet<&'a str>, Error> {
    let mut selected = if included.is_empty() { known.clone() } else { BTreeSet::new() };
    for text in included {
        let names = matching(known, text)?;
        if names.is_empty() {
            return Err(Error::refused(format_args!("The point has no {noun} that matches '{text}'.")));
        }
        selected.extend(names);
    }
    for text in excluded {
        let names = matching(known, text)?;
        if names.is_empty() {
            warn(format_args!("Warning: the point has no {noun} that matches '{text}', so that excludes nothing."));
        }
        for name in names {
            selected.remove(name);
        }
    }
    Ok(selected)
}

/// A text that is a known name selects only that name. Any other is a regular expression.
fn matching<'a>(known: &BTreeSet<&'a str>, text: &str) -> Result<Vec<&'a str>, Error> {
    if let Some(name) = known.get(text) {
        return Ok(vec![*name]);
    }
    check_meant(text).map_err(Error::refused)?;
    let pattern = Pattern::new(text.trim())?;
    Ok(known.iter().copied().filter(|name| pattern.matches(name)).collect())
}

/// The text that selects only this known name, and can be printed in a list with commas.
pub(in crate::restore) fn selecting(name: &str) -> String {
    if !name.is_empty() && !name.contains(',') && printable(name) == name {
        return name.to_owned();
    }
    let escaped =
        |it: char| if it.is_ascii_alphanumeric() { it.to_string() } else { format!(r"\x{{{:x}}}", it as u32) };
    format!("({})", name.chars().map(escaped).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_advised_command_selects_only_its_group() {
        let known = BTreeSet::from(["", "a", "a.b", "a,b", "a\nb", "a b", "a(b", "'a'", ".*"]);
        for name in &known {
            let text = selecting(name);
            assert!(!text.contains([',', '\n']), "{text}");
            assert_eq!(select("group", &known, &[text], &[]).unwrap(), BTreeSet::from([*name]));
        }
    }

    #[test]
    fn an_exclusion_wins_and_a_pattern_must_match() {
        let known = BTreeSet::from(["a1", "a2", "b"]);
        assert_eq!(select("group", &known, &["a.*".to_owned()], &[".2".to_owned()]).unwrap(), BTreeSet::from(["a1"]));
        assert!(select("group", &known, &["c".to_owned()], &[]).is_err());
    }
}
