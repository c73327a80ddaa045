//! Everything that a registry's API shows, and the GET requests that read it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use milena_client::registry::{Registry, RegistryError, escaped, referred};
use milena_schema::Json;

use crate::shell::Shell;

/// The scope of the global config and mode.
pub(super) const GLOBAL: &str = "";
/// The scope whose settings all contexts inherit. `/contexts` does not list it.
const ALL_CONTEXTS: &str = ":.__GLOBAL:";
const SUBJECT_NOT_FOUND: i64 = 40401;
pub(super) const REQUESTS_AT_ONCE: usize = 8;
/// Maximum versions of one registry.
const VERSIONS_MAX: usize = 1_000_000;
/// Maximum size of the versions, or of the settings, of one registry.
const BYTES_MAX: usize = 1 << 30;
/// The members that belong to a schema's identity, beside its type.
const PARTS: [&str; 4] = ["schema", "references", "metadata", "ruleSet"];

/// A subject and a version.
pub(super) type SubjectVersion = (String, i32);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) id: i32,
    /// An older registry has none.
    pub(super) guid: Option<String>,
    pub(super) is_deleted: bool,
    /// The object that registers the schema or looks it up.
    pub(super) body: Json,
    pub(super) references: Vec<SubjectVersion>,
}

#[derive(Default)]
pub(super) struct Contents {
    /// All versions, including the soft-deleted ones. A subject outside the default context begins with `:.context:`.
    pub(super) versions: BTreeMap<SubjectVersion, Version>,
    /// The scopes that can have a config and a mode: [`GLOBAL`], each `:.context:`, and each subject.
    pub(super) scopes: BTreeSet<String>,
    pub(super) configs: BTreeMap<String, Json>,
    pub(super) modes: BTreeMap<String, String>,
}

impl Version {
    fn parse(subject: &str, response: &Json, is_deleted: bool) -> Option<Self> {
        response.get("schema")?.as_str()?;
        let format = response.get("schemaType").and_then(Json::as_str).unwrap_or("AVRO");
        let mut members = vec![("schemaType".to_owned(), Json::from(format))];
        members.extend(PARTS.into_iter().filter_map(|key| Some((key.to_owned(), response.get(key)?.clone()))));

        let reference = |it: &Json| -> Option<SubjectVersion> {
            // `:.:` names the default context.
            let name = referred(subject, it.get("subject")?.as_str()?);
            Some((name.strip_prefix(":.:").unwrap_or(&name).to_owned(), it.get("version")?.as_number()?))
        };
        let references = response.get("references").and_then(Json::as_array).unwrap_or_default();
        let references = references.iter().map(reference).collect::<Option<Vec<_>>>()?;
        let guid = response.get("guid").and_then(Json::as_str).map(str::to_owned);
        Some(Self { id: response.get("id")?.as_number()?, guid, is_deleted, body: comparable(members), references })
    }
}

impl Contents {
    /// Reads a registry. It also reads the settings of `further_scopes`, since no request lists subjects without versions.
    pub(super) async fn read(
        registry: &Registry,
        further_scopes: &BTreeSet<String>,
        shell: &mut Shell,
    ) -> Result<Self, RegistryError> {
        let mut contents = Self { scopes: further_scopes.clone(), ..Self::default() };
        let mut subjects = BTreeSet::new();
        add_subjects(registry, "/subjects?deleted=true", &mut subjects).await?;
        let contexts = list(registry, "/contexts", |it| it.as_str().map(str::to_owned)).await?;
        for context in contexts.iter().filter(|context| *context != ".") {
            let prefix = format!(":{context}:");
            add_subjects(
                registry,
                &format!("/subjects?deleted=true&subjectPrefix={}", escaped(&prefix)),
                &mut subjects,
            )
            .await?;
            contents.scopes.extend([prefix, ALL_CONTEXTS.to_owned()]);
        }

        let mut subject_versions = Vec::new();
        let mut lists = stream::iter(&subjects).map(|it| versions_of(registry, it)).buffered(REQUESTS_AT_ONCE);
        while let Some(list) = lists.next().await {
            subject_versions.extend(list?);
            within(subject_versions.len(), VERSIONS_MAX)?;
        }

        let mut bytes = 0;
        let mut versions = stream::iter(&subject_versions)
            .map(|(subject_version, is_deleted)| version(registry, subject_version, *is_deleted))
            .buffered(REQUESTS_AT_ONCE);
        while let Some(found) = versions.next().await {
            let (subject_version, version) = found?;
            bytes += version.body.to_string().len();
            within(bytes, BYTES_MAX)?;
            contents.add(subject_version, version);
            shell.progress(contents.versions.len() as u64, subject_versions.len() as u64, "versions");
        }

        contents.scopes.insert(GLOBAL.to_owned());
        contents.scopes.extend(subjects.iter().cloned());
        contents.read_settings(registry, shell).await?;
        Ok(contents)
    }

    /// Replaces the configs and the modes with the registry's present ones.
    pub(super) async fn read_settings(&mut self, registry: &Registry, shell: &mut Shell) -> Result<(), RegistryError> {
        self.configs.clear();
        self.modes.clear();
        let (mut done, mut bytes) = (0, 0);
        let mut responses =
            stream::iter(&self.scopes).map(|scope| settings(registry, scope)).buffered(REQUESTS_AT_ONCE);
        while let Some(response) = responses.next().await {
            let (scope, config, mode) = response?;
            bytes += config.as_ref().map_or(0, |it| it.to_string().len()) + mode.as_ref().map_or(0, String::len);
            within(bytes, BYTES_MAX)?;
            self.configs.extend(config.map(|config| (scope.to_owned(), config)));
            self.modes.extend(mode.map(|mode| (scope.to_owned(), mode)));
            done += 1;
            shell.progress(done, self.scopes.len() as u64, "configs");
        }
        Ok(())
    }

    fn add(&mut self, subject_version: SubjectVersion, version: Version) {
        self.scopes.extend([context_of(&subject_version.0), subject_version.0.clone()]);
        self.versions.insert(subject_version, version);
    }

    /// The mode that applies to a scope.
    pub(super) fn mode(&self, scope: &str) -> &str {
        let mode =
            self.modes.get(scope).or_else(|| self.modes.get(&context_of(scope))).or_else(|| self.modes.get(GLOBAL));
        mode.map_or("READWRITE", String::as_str)
    }

    /// Makes contents of lines `SUBJECT VERSION ID TEXT`. The word `deleted`, or a subject whose version 1 is referenced, may follow.
    #[cfg(test)]
    pub(super) fn of(lines: &[&str]) -> Self {
        let mut contents = Self::default();
        contents.modes.insert(GLOBAL.to_owned(), "READWRITE".to_owned());
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let referenced = words[4..].iter().filter(|word| **word != "deleted");
            let references: Vec<_> = referenced.map(|it| format!(r#"{{"subject":"{it}","version":1}}"#)).collect();
            let response =
                format!(r#"{{"id":{},"schema":"{}","references":[{}]}}"#, words[2], words[3], references.join(","));
            let version =
                Version::parse(words[0], &Json::parse(&response).unwrap(), words.contains(&"deleted")).unwrap();
            contents.add((words[0].to_owned(), words[1].parse().unwrap()), version);
        }
        contents
    }
}

/// `:.context:`, or [`GLOBAL`] for the default context.
pub(super) fn context_of(subject: &str) -> String {
    referred(subject, "")
}

/// The path of a scope's `config` or `mode`.
pub(super) fn setting_path(setting: &str, scope: &str) -> String {
    if scope == GLOBAL { format!("/{setting}") } else { format!("/{setting}/{}", escaped(scope)) }
}

pub(super) fn versions_path(subject: &str) -> String {
    format!("/subjects/{}/versions", escaped(subject))
}

/// Sorts an object, and drops the empty members, which only some registries send.
fn comparable(mut members: Vec<(String, Json)>) -> Json {
    members.retain(|(_, value)| *value != Json::Null && value.as_array().is_none_or(|items| !items.is_empty()));
    let mut object = Json::Object(members);
    object.sort();
    object
}

/// Adds the subjects of all pages. A registry without pagination repeats its response, which also ends the list.
async fn add_subjects(registry: &Registry, path: &str, subjects: &mut BTreeSet<String>) -> Result<(), RegistryError> {
    let mut listed = BTreeSet::new();
    loop {
        let offset = listed.len();
        let page = if offset == 0 { path.to_owned() } else { format!("{path}&offset={offset}") };
        // A 404 is an error here: a wrong URL must not look like an empty registry.
        let response = registry.call("GET", &page, None).await.map_err(|error| about(&page, error))?;
        listed.extend(items(&page, &response, |it| it.as_str().map(str::to_owned))?);
        within(listed.iter().chain(subjects.iter()).map(String::len).sum(), BYTES_MAX)?;
        if listed.len() == offset {
            subjects.append(&mut listed);
            return Ok(());
        }
    }
}

/// The versions of a subject, and whether each is deleted.
async fn versions_of(registry: &Registry, subject: &str) -> Result<Vec<(SubjectVersion, bool)>, RegistryError> {
    let path = versions_path(subject);
    let live = BTreeSet::from_iter(list(registry, &path, Json::as_number::<i32>).await?);
    let path = format!("{path}?deleted=true");
    // Another 404 must not hide the subject. A proxy that decodes `%2F` causes one.
    let all = match registry.call("GET", &path, None).await {
        Ok(response) => items(&path, &response, Json::as_number::<i32>)?,
        Err(error) if error.error_code == Some(SUBJECT_NOT_FOUND) => Vec::new(),
        Err(error) => return Err(about(&path, error)),
    };
    Ok(all.into_iter().map(|number| ((subject.to_owned(), number), !live.contains(&number))).collect())
}

async fn version(
    registry: &Registry,
    subject_version: &SubjectVersion,
    is_deleted: bool,
) -> Result<(SubjectVersion, Version), RegistryError> {
    let path = format!("{}/{}?deleted=true", versions_path(&subject_version.0), subject_version.1);
    let response = registry.call("GET", &path, None).await.map_err(|error| about(&path, error))?;
    Ok((
        subject_version.clone(),
        Version::parse(&subject_version.0, &response, is_deleted).ok_or_else(|| malformed(&path))?,
    ))
}

/// The scope with its own config and mode.
async fn settings<'a>(
    registry: &Registry,
    scope: &'a str,
) -> Result<(&'a str, Option<Json>, Option<String>), RegistryError> {
    let config = get(registry, &setting_path("config", scope)).await?;
    let mode = get(registry, &setting_path("mode", scope)).await?;
    let config = config.and_then(|it| Some(comparable(it.as_object()?.to_vec())));
    Ok((scope, config, mode.and_then(|it| Some(it.get("mode")?.as_str()?.to_owned()))))
}

/// A 404 counts as an empty list.
async fn list<T>(registry: &Registry, path: &str, item: fn(&Json) -> Option<T>) -> Result<Vec<T>, RegistryError> {
    get(registry, path).await?.map_or(Ok(Vec::new()), |response| items(path, &response, item))
}

fn items<T>(path: &str, response: &Json, item: fn(&Json) -> Option<T>) -> Result<Vec<T>, RegistryError> {
    response.as_array().and_then(|all| all.iter().map(item).collect::<Option<Vec<T>>>()).ok_or_else(|| malformed(path))
}

/// Returns `None` for a 404.
async fn get(registry: &Registry, path: &str) -> Result<Option<Json>, RegistryError> {
    match registry.call("GET", path, None).await {
        Ok(response) => Ok(Some(response)),
        Err(error) if error.status == Some(404) => Ok(None),
        Err(error) => Err(about(path, error)),
    }
}

fn about(path: &str, error: RegistryError) -> RegistryError {
    RegistryError { message: format!("GET {path}: {}", error.message), ..error }
}

fn malformed(path: &str) -> RegistryError {
    RegistryError { status: None, error_code: None, message: format!("GET {path}: the response is malformed") }
}

fn within(amount: usize, limit: usize) -> Result<(), RegistryError> {
    if amount <= limit {
        return Ok(());
    }
    let message = format!("the registry has more than {VERSIONS_MAX} versions or {BYTES_MAX} bytes");
    Err(RegistryError { status: None, error_code: None, message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registries_may_spell_an_answer_differently() {
        let parse = |text: &str| Version::parse(":.c:a", &Json::parse(text).unwrap(), false);
        let short = parse(r#"{"id":1,"schema":"x"}"#).unwrap();
        let long = r#"{"schemaType":"AVRO","references":[],"metadata":null,"guid":"g","ts":5,"schema":"x","id":1}"#;
        assert_eq!(parse(long), Some(Version { guid: Some("g".to_owned()), ..short }));
        assert_eq!([parse(r#"{"id":1}"#), parse(r#"{"schema":"x"}"#), parse("[]")], [None, None, None]);

        let referring = parse(r#"{"id":1,"schema":"x","references":[{"subject":"b","version":2}]}"#).unwrap();
        assert_eq!(referring.references, [(":.c:b".to_owned(), 2)]);
    }
}
