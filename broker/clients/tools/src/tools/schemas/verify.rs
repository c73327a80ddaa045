//! The differences between the old and the new registry, one line each.
//!
//! Two registries may print one schema differently. So texts count as equal if the new registry finds the id by the old text.

use futures_util::{StreamExt, stream};
use milena_client::registry::{Registry, RegistryError, escaped};
use milena_schema::Json;

use super::contents::{Contents, GLOBAL, REQUESTS_AT_ONCE, SubjectVersion, Version};
use crate::shell::Shell;

/// The versions that only the new registry has.
pub(super) fn additions(old: &Contents, new: &Contents) -> Vec<String> {
    let added = new.versions.keys().filter(|subject_version| !old.versions.contains_key(*subject_version));
    added.map(|subject_version| line(subject_version, "only the new registry has it")).collect()
}

/// Lists the versions and settings of the old registry that are missing or different in the new one. [`look_up`]
/// compares the schema texts.
pub(super) fn differences(old: &Contents, new: &Contents) -> Vec<String> {
    let mut lines = Vec::new();
    for (subject_version, there) in &old.versions {
        let Some(here) = new.versions.get(subject_version) else {
            lines.push(line(subject_version, "it is missing from the new registry"));
            continue;
        };
        if there.id != here.id {
            lines.push(line(subject_version, &both("the id", &there.id.to_string(), &here.id.to_string())));
        }
        if let Some((old, new)) = there.guid.as_ref().zip(here.guid.as_ref()).filter(|(old, new)| old != new) {
            lines.push(line(subject_version, &both("the GUID", old, new)));
        }
        if there.is_deleted != here.is_deleted {
            let which = if there.is_deleted { "old" } else { "new" };
            lines.push(line(subject_version, &format!("it is deleted only in the {which} registry")));
        }
        for key in ["schemaType", "references", "metadata", "ruleSet"] {
            if there.body.get(key) != here.body.get(key) {
                lines.push(line(subject_version, &both(key, &shown(there.body.get(key)), &shown(here.body.get(key)))));
            }
        }
    }

    for scope in &old.scopes {
        let name = if scope == GLOBAL { "global" } else { scope.as_str() };
        let (there, here) = (old.configs.get(scope), new.configs.get(scope));
        if there != here {
            lines.push(format!("{name}: {}", both("the config", &shown(there), &shown(here))));
        }
        // Some registries return the global mode for a subject that has none.
        if old.modes.get(scope) != new.modes.get(scope) && old.mode(scope) != new.mode(scope) {
            lines.push(format!("{name}: {}", both("the mode", old.mode(scope), new.mode(scope))));
        }
    }
    lines
}

/// Looks up the chosen versions that both registries have in the new one: by the old text as a producer does, and by id
/// as a consumer does.
pub(super) async fn look_up(
    target: &Registry,
    old: &Contents,
    new: &Contents,
    is_chosen: fn(&Version, &Version) -> bool,
    shell: &mut Shell,
) -> Result<Vec<String>, RegistryError> {
    let shared = old
        .versions
        .iter()
        .filter_map(|(subject_version, there)| Some((subject_version, there, new.versions.get(subject_version)?)));
    let chosen: Vec<_> = shared.filter(|&(_, there, here)| there.id == here.id && is_chosen(there, here)).collect();
    let (mut lines, mut done) = (Vec::new(), 0);
    let mut responses = stream::iter(&chosen)
        .map(|&(subject_version, there, here)| send_request(target, old, subject_version, there, here))
        .buffered(REQUESTS_AT_ONCE);
    while let Some(response) = responses.next().await {
        lines.extend(response?);
        done += 1;
        shell.progress(done, chosen.len() as u64, "lookups");
    }
    Ok(lines)
}

async fn send_request(
    target: &Registry,
    old: &Contents,
    subject_version: &SubjectVersion,
    there: &Version,
    here: &Version,
) -> Result<Option<String>, RegistryError> {
    let subject = escaped(&subject_version.0);
    let (text_path, id_path) = (
        format!("/subjects/{subject}?deleted={}", there.is_deleted),
        format!("/schemas/ids/{}?subject={subject}", there.id),
    );
    let responses =
        (target.call("POST", &text_path, Some(&there.body)).await, target.call("GET", &id_path, None).await);
    let problem = match responses {
        (Ok(by_text), Ok(by_id)) => judge(old, &subject_version.0, there, here, &by_text, &by_id),
        (Err(error), _) | (_, Err(error)) if !matches!(error.status, Some(404 | 422)) => return Err(error),
        (Err(error), _) => Some(format!("the new registry does not find this schema by its text: {error}")),
        (_, Err(error)) => Some(format!("the new registry does not find this schema by its id: {error}")),
    };
    Ok(problem.map(|problem| line(subject_version, &problem)))
}

fn judge(
    old: &Contents,
    subject: &str,
    there: &Version,
    here: &Version,
    by_text: &Json,
    by_id: &Json,
) -> Option<String> {
    let number = |key: &str| by_text.get(key).and_then(Json::as_number::<i32>);
    // A subject can have one text under two ids, and a lookup finds only one of them.
    let twin = number("version").and_then(|version| old.versions.get(&(subject.to_owned(), version)));
    let is_twin = there.body == here.body && twin.is_some_and(|twin| twin.body == there.body);
    if number("id") != Some(there.id) && !is_twin {
        return Some(format!(
            "a lookup by schema text in the new registry returns the id {}, not {}",
            shown(by_text.get("id")),
            there.id
        ));
    }
    (by_id.get("schema") != here.body.get("schema"))
        .then(|| format!("the id {} belongs to a different schema in the new registry", there.id))
}

/// A line about a version.
pub(super) fn line((subject, version): &SubjectVersion, problem: &str) -> String {
    format!("{subject}, version {version}: {problem}")
}

fn both(what: &str, old: &str, new: &str) -> String {
    format!("{what} is {old} in the old registry, and {new} in the new one")
}

fn shown(value: Option<&Json>) -> String {
    value.map_or_else(|| "absent".to_owned(), Json::to_string)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_difference_has_a_line() {
        let mut old = Contents::of(&["a 1 1 x", "a 2 2 y deleted", "b 1 3 z a", "c 1 4 w"]);
        assert_eq!(differences(&old, &old), Vec::<String>::new());

        let mut new = Contents::of(&["a 1 5 x", "a 2 2 y", "b 1 3 z", "d 1 6 v"]);
        old.configs.insert("a".to_owned(), Json::Object(Vec::new()));
        old.modes.insert("a".to_owned(), "READWRITE".to_owned());
        new.modes.insert("b".to_owned(), "IMPORT".to_owned());
        let expected = [
            "a, version 1: the id is 1 in the old registry, and 5 in the new one",
            "a, version 2: it is deleted only in the old registry",
            r#"b, version 1: references is [{"subject":"a","version":1}] in the old registry, and absent in the new one"#,
            "c, version 1: it is missing from the new registry",
            "a: the config is {} in the old registry, and absent in the new one",
            "b: the mode is READWRITE in the old registry, and IMPORT in the new one",
        ];
        assert_eq!(differences(&old, &new), expected);
        assert_eq!(additions(&old, &new), ["d, version 1: only the new registry has it"]);
    }

    #[test]
    fn a_text_must_find_its_id_or_that_of_a_twin() {
        let old = Contents::of(&["a 1 1 x", "a 2 2 x", "a 3 3 y"]);
        let first = &old.versions[&("a".to_owned(), 1)];
        let is_accepted = |found: i32, text: &str| {
            let by_text = Json::parse(&format!(r#"{{"id":{found},"version":{found}}}"#)).unwrap();
            let by_id = Json::Object(vec![("schema".to_owned(), text.into())]);
            judge(&old, "a", first, first, &by_text, &by_id).is_none()
        };
        assert!(is_accepted(1, "x") && is_accepted(2, "x"));
        assert!(!is_accepted(3, "x") && !is_accepted(1, "y"));
    }
}
