//! The saved topics that a restore's options select, and their names in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::restore::restore_id;
use milena_client::restore::NewTopic;

use super::Options;
use crate::error::Error;
use crate::options::patterns;
use crate::output::some;

#[derive(Debug)]
pub(super) struct Selection {
    /// The name of each saved topic in the cluster. The schemas are not among them.
    pub(super) topics: BTreeMap<String, String>,
    /// The name of the schemas topic in the cluster, if the restore takes care of the schemas.
    pub(super) schemas: Option<String>,
}

impl Selection {
    /// `registry` is the topic of the cluster's registry. If the point has a topic of that name, it has the schemas,
    /// even if the backup ran without `--schemas-topic`.
    pub(super) fn new(options: &Options, manifest: &mut Manifest, registry: Option<&String>) -> Result<Self, Error> {
        if let Some(registry) = registry.filter(|name| manifest.topics.contains_key(*name)) {
            manifest.schemas_topic.clone_from(registry);
        }
        let saved = &manifest.schemas_topic;
        let has_schemas = manifest.topics.contains_key(saved);
        if options.schemas && !has_schemas {
            return Err(Error::refused(format_args!("The point has no schemas, because it lacks the topic {saved}.")));
        }

        let mut names = matching(options, manifest)?;
        let is_copied = options.new_name.is_some() && names.contains(saved);
        let is_excluded = options.no_schemas || options.exclude_topics.contains(saved);
        let mut schemas = None;
        if has_schemas && !is_copied && !is_excluded {
            names.remove(saved);
            schemas = Some(registry.unwrap_or(saved).clone());
        }

        let topics = names.iter().map(|name| (name.clone(), options.target_name(name).to_owned()));
        Ok(Self { topics: topics.collect(), schemas })
    }
}

/// The saved topics that `--topics` and `--exclude-topics` select. Only its exact name selects the schemas topic.
pub(super) fn matching(options: &Options, manifest: &Manifest) -> Result<BTreeSet<String>, Error> {
    let mut selected = BTreeSet::new();
    if options.topics.is_empty() {
        selected.extend(manifest.topics.keys().filter(|name| **name != manifest.schemas_topic));
    }
    for (text, names) in options.topics.iter().zip(matches(&options.topics, manifest)?) {
        if names.is_empty() {
            return Err(Error::refused(format_args!("The point has no topic that matches '{text}'.")));
        }
        selected.extend(names);
    }
    for name in matches(&options.exclude_topics, manifest)?.into_iter().flatten() {
        selected.remove(name);
    }
    if options.new_name.is_some() && selected.len() > 1 {
        return Err(Error::refused(format_args!("--as needs one topic, but --topics selects {}.", some(&selected))));
    }
    Ok(selected.into_iter().cloned().collect())
}

/// The saved topics of each pattern.
fn matches<'a>(texts: &[String], manifest: &'a Manifest) -> Result<Vec<Vec<&'a String>>, Error> {
    let mut lists = Vec::new();
    for (text, pattern) in texts.iter().zip(patterns(texts)?) {
        // A name with a dot must not select another topic as well.
        if let Some((name, _)) = manifest.topics.get_key_value(text) {
            lists.push(vec![name]);
        } else {
            let names = manifest.topics.keys().filter(|name| **name != manifest.schemas_topic);
            lists.push(names.filter(|name| pattern.matches(name)).collect());
        }
    }
    Ok(lists)
}

/// A topic of one partition, which is enough to ask for the state of its restore.
pub(super) fn probe(point: Name, saved_name: &str, name: &str) -> NewTopic {
    NewTopic {
        name: name.to_owned(),
        restore_id: restore_id(point, saved_name),
        partitions: 1,
        replication_factor: 1,
        configs: BTreeMap::new(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use milena_backup::manifest::Topic;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        options: Options,
    }

    /// The names in the cluster, and that of the schemas topic.
    fn select(words: &str, registry: Option<&str>) -> String {
        let line = format!("restore --bootstrap-server b:1 {words}");
        let options = Line::parse_from(line.split_whitespace()).options;
        let topics = ["_schemas", "a.b", "a_b", "ids"].map(|name| (name.to_owned(), Topic::default()));
        let mut manifest = Manifest { topics: topics.into(), schemas_topic: "_schemas".into(), ..Manifest::default() };
        let selection = Selection::new(&options, &mut manifest, registry.map(str::to_owned).as_ref()).unwrap();
        format!("{}; {}", some(selection.topics.values()), selection.schemas.unwrap_or_default())
    }

    #[test]
    fn the_schemas_go_with_every_selection_unless_they_are_named() {
        for (words, registry, expected) in [
            ("", None, "a.b, a_b, ids; _schemas"),
            ("--topics a.b", None, "a.b; _schemas"),
            ("--topics a.b --as c", Some("other"), "c; other"),
            ("--topics a.* --exclude-topics a.b", None, "a_b; _schemas"),
            ("--exclude-topics .*s", None, "a.b, a_b; _schemas"),
            ("--topics .* --exclude-topics _schemas", None, "a.b, a_b, ids; "),
            ("--topics ids --no-schemas", None, "ids; "),
            ("--topics _schemas", None, "; _schemas"),
            ("--topics _schemas --as copy", None, "copy; "),
            ("--topics a.b,ids", Some("ids"), "a.b; ids"),
        ] {
            assert_eq!(select(words, registry), expected, "{words}");
        }
    }
}
