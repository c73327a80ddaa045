//! Plans the requests that copy the contents of the old registry to the new one.
//!
//! A plan depends only on the contents of both, so a second run continues an interrupted one. It deletes no schema
//! permanently.

use std::collections::{BTreeMap, BTreeSet};

use milena_schema::{Json, REFERENCES_MAX};

use super::{
    contents::{Contents, GLOBAL, SubjectVersion, Version, context_of, setting_path, versions_path},
    verify::line,
};

const IMPORT: &str = "IMPORT";

/// A request to the new registry.
pub(super) struct Step {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: Option<Json>,
}

/// The subjects that are aliases. The API shows the versions of another subject instead of their own.
pub(super) fn aliases(old: &Contents) -> Vec<String> {
    let is_alias = |config: &Json| config.get("alias").and_then(Json::as_str).is_some_and(|it| !it.is_empty());
    old.configs.iter().filter(|(_, config)| is_alias(config)).map(|(subject, _)| subject.clone()).collect()
}

/// The versions of the new registry that contradict the old one.
pub(super) fn conflicts(old: &Contents, new: &Contents) -> Vec<String> {
    let bodies: BTreeMap<_, _> =
        old.versions.iter().map(|(subject_version, it)| ((context_of(&subject_version.0), it.id), &it.body)).collect();
    let conflict = |(subject_version, here): (&SubjectVersion, &Version)| {
        let is_taken =
            || bodies.get(&(context_of(&subject_version.0), here.id)).is_some_and(|body| **body != here.body);
        let problem = match old.versions.get(subject_version) {
            Some(there) if there.id != here.id => format!("it has the id {}, not {}", here.id, there.id),
            Some(there) if here.is_deleted && !there.is_deleted => "it is deleted only in the new registry".to_owned(),
            None if is_taken() => format!("its id {} belongs to a different schema in the old registry", here.id),
            _ => return None,
        };
        Some(line(subject_version, &problem))
    };
    new.versions.iter().filter_map(conflict).collect()
}

/// Imports the missing versions, and deletes those that are soft-deleted. The new registry is left in IMPORT mode.
pub(super) fn versions(old: &Contents, new: &Contents) -> Vec<Step> {
    let referenced: BTreeSet<&SubjectVersion> = old.versions.values().flat_map(|version| &version.references).collect();
    let (mut changes, mut last_deletions, mut subjects) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (subject_version, there) in references_first(old) {
        let (here, path) = (new.versions.get(subject_version), versions_path(&subject_version.0));
        if here.is_some_and(|here| here.is_deleted == there.is_deleted) {
            continue;
        }
        subjects.insert(subject_version.0.as_str());

        if here.is_none() {
            let mut members = there.body.as_object().unwrap_or_default().to_vec();
            let numbers = [("id", there.id), ("version", subject_version.1)];
            members.extend(numbers.map(|(key, number)| (key.to_owned(), Json::from(i64::from(number)))));
            members.extend(there.guid.as_deref().map(|guid| ("guid".to_owned(), guid.into())));
            changes.push(Step { method: "POST", path: path.clone(), body: Some(Json::Object(members)) });
        }
        if there.is_deleted {
            // Delete at once, because a later version may have the same schema. Only a referenced version is deleted at the end.
            let steps = if referenced.contains(subject_version) { &mut last_deletions } else { &mut changes };
            steps.push(Step { method: "DELETE", path: format!("{path}/{}", subject_version.1), body: None });
        }
    }
    let opening = open(&mut new.modes.clone(), subjects);
    opening.into_iter().chain(changes).chain(last_deletions.into_iter().rev()).collect()
}

/// Sets the configs and then the modes of the old registry. The global mode comes last.
pub(super) fn settings(old: &Contents, new: &Contents) -> Vec<Step> {
    let differing = old.scopes.iter().filter(|scope| old.configs.get(*scope) != new.configs.get(*scope));
    let differing: BTreeSet<&str> = differing.map(String::as_str).collect();
    let mut modes = new.modes.clone();
    let mut steps = open(&mut modes, differing.clone());

    for scope in differing {
        // A PUT keeps the members that it does not name.
        if scope != GLOBAL && new.configs.contains_key(scope) {
            steps.push(Step { method: "DELETE", path: setting_path("config", scope), body: None });
        }
        if let Some(members) = old.configs.get(scope).and_then(Json::as_object) {
            let members = members.iter().map(|(key, value)| {
                (if key == "compatibilityLevel" { "compatibility".to_owned() } else { key.clone() }, value.clone())
            });
            let body = Some(Json::Object(members.collect()));
            steps.push(Step { method: "PUT", path: setting_path("config", scope), body });
        }
    }

    for scope in old.scopes.iter().rev() {
        let wanted = if scope == GLOBAL { Some(old.mode(GLOBAL)) } else { old.modes.get(scope).map(String::as_str) };
        if wanted != modes.get(scope).map(String::as_str) {
            steps.push(set_mode(scope, wanted));
        }
    }
    steps
}

/// Sets IMPORT globally, on the context of each scope, and on each scope that has its own mode. Records the changes in `modes`.
fn open(modes: &mut BTreeMap<String, String>, scopes: BTreeSet<&str>) -> Vec<Step> {
    let mut steps = Vec::new();
    for scope in scopes {
        let own = modes.contains_key(scope).then(|| scope.to_owned());
        for scope in [GLOBAL.to_owned(), context_of(scope)].into_iter().chain(own) {
            if modes.insert(scope.clone(), IMPORT.to_owned()).as_deref() != Some(IMPORT) {
                steps.push(set_mode(&scope, Some(IMPORT)));
            }
        }
    }
    steps
}

fn set_mode(scope: &str, mode: Option<&str>) -> Step {
    let path = setting_path("mode", scope);
    let Some(mode) = mode else { return Step { method: "DELETE", path, body: None } };
    // Without `force`, only an empty registry accepts IMPORT.
    let body = Some(Json::Object(vec![("mode".to_owned(), mode.into())]));
    Step { method: "PUT", path: format!("{path}?force=true"), body }
}

/// All versions, each after those that it refers to.
/// Versions with cyclic references come last, and the new registry refuses them.
fn references_first(old: &Contents) -> Vec<(&SubjectVersion, &Version)> {
    let mut waiting: BTreeMap<&SubjectVersion, &Version> = old.versions.iter().collect();
    let mut ordered = Vec::new();
    for _ in 0..=REFERENCES_MAX {
        let count = ordered.len();
        for (subject_version, version) in waiting.clone() {
            if !version.references.iter().any(|reference| waiting.contains_key(reference)) {
                waiting.remove(subject_version);
                ordered.push((subject_version, version));
            }
        }
        if ordered.len() == count {
            break;
        }
    }
    ordered.extend(waiting);
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(steps: &[Step]) -> Vec<String> {
        let detail = |step: &Step| {
            let body = step.body.as_ref()?;
            ["mode", "id", "compatibility"].into_iter().find_map(|key| body.get(key)).map(|value| format!(" {value}"))
        };
        let lines =
            steps.iter().map(|step| format!("{} {}{}", step.method, step.path, detail(step).unwrap_or_default()));
        lines.map(|line| line.replace("?force=true", "").replace('"', "")).collect()
    }

    #[test]
    fn references_are_imported_first_and_deleted_last() {
        let old = Contents::of(&["a 1 7 x b deleted", "b 1 5 y c deleted", "c 1 3 z deleted", ":.k:d 4 1 w"]);
        let expected = [
            "PUT /mode IMPORT",
            "PUT /mode/%3A.k%3A IMPORT",
            "POST /subjects/%3A.k%3Ad/versions 1",
            "POST /subjects/c/versions 3",
            "POST /subjects/b/versions 5",
            "POST /subjects/a/versions 7",
            "DELETE /subjects/a/versions/1",
            "DELETE /subjects/b/versions/1",
            "DELETE /subjects/c/versions/1",
        ];
        assert_eq!(shown(&versions(&old, &Contents::of(&[]))), expected);
        assert!(versions(&old, &old).is_empty() && settings(&old, &old).is_empty());
        assert_eq!(references_first(&Contents::of(&["a 1 1 x b", "b 1 2 y a"])).len(), 2);
    }

    #[test]
    fn a_reference_may_name_the_default_context() {
        let old = Contents::of(&[":.k:a 1 1 x :.:b", "b 1 2 y"]);
        assert_eq!(references_first(&old).iter().map(|(_, version)| version.id).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn a_subject_that_is_an_alias_is_found() {
        let mut old = Contents::of(&["a 1 1 x", "b 1 1 x"]);
        for (subject, config) in [("a", r#"{"alias":"b"}"#), ("b", r#"{"alias":""}"#)] {
            old.configs.insert(subject.to_owned(), Json::parse(config).unwrap());
        }
        assert_eq!(aliases(&old), ["a"]);
    }

    #[test]
    fn a_second_run_finishes_the_copy_and_restores_the_modes() {
        let mut old = Contents::of(&["a 1 1 x deleted", "a 2 2 y"]);
        old.configs.insert("a".to_owned(), Json::parse(r#"{"compatibilityLevel":"FULL"}"#).unwrap());
        let mut new = Contents::of(&["a 1 1 x"]);
        new.modes =
            [(GLOBAL, IMPORT), ("a", "READONLY")].map(|(scope, mode)| (scope.to_owned(), mode.to_owned())).into();

        let expected = ["PUT /mode/a IMPORT", "DELETE /subjects/a/versions/1", "POST /subjects/a/versions 2"];
        assert_eq!(shown(&versions(&old, &new)), expected);
        let expected = ["PUT /mode/a IMPORT", "PUT /config/a FULL", "DELETE /mode/a", "PUT /mode READWRITE"];
        assert_eq!(shown(&settings(&old, &new)), expected);
    }

    #[test]
    fn an_id_or_a_version_that_is_taken_is_a_conflict() {
        let old = Contents::of(&["a 1 1 x", "a 2 2 y"]);
        let count = |line: &str| conflicts(&old, &Contents::of(&[line])).len();
        assert_eq!(["a 1 1 x", "b 1 1 x", "b 1 3 z", ":.k:b 1 1 z"].map(count), [0; 4]);
        assert_eq!(["a 1 3 x", "a 1 1 x deleted", "b 1 2 z"].map(count), [1; 3]);
    }
}
