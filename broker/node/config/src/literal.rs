//! Finds values that have a special meaning for a shell, Windows or an editor, but that are taken literally. Kafka's
//! keys only get a warning, because Kafka accepts them.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    path::{Path, PathBuf},
};

use milena_jvm::properties::check_literal;
use milena_metadata::config_def::ConfigType;

use super::{
    broker_keys::broker_key,
    origins::{Origins, remedy_for_literal},
};

const DIRECTORIES: [&str; 3] = ["log.dir", "log.dirs", "metadata.log.dir"];

/// Returns one warning for each key whose value the user probably meant differently. For directories, the warning shows
/// the resulting path.
pub(super) fn warnings(set: &BTreeMap<String, String>, origins: &Origins) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, value) in set {
        let location = origins.location(key);
        if DIRECTORIES.contains(&key.as_str()) {
            let odd: Vec<(String, String)> = value
                .split(',')
                .filter_map(|dir| Some((absolute(Path::new(dir.trim())), remedy(dir.trim_matches(' '))?)))
                .collect();
            if let Some((_, remedy)) = odd.first() {
                let paths: Vec<&str> = odd.iter().map(|(path, _)| path.as_str()).collect();
                warnings.push(format!(
                    "{key}{location} is taken literally, as in Kafka: the directory is {}; {remedy}",
                    paths.join(" and ")
                ));
            }
        } else if broker_key(key).is_some_and(|key| key.definition.kind != ConfigType::Password)
            && let Some(text) = misread(value)
        {
            warnings.push(format!("{key}{location} is {value}, since {}", escapes(&text)));
        }
    }
    warnings
}

/// Returns a message for each misread path in the keys that Kafka does not have. The directory of a store has
/// [its own rule](super::RemoteConfig::check_directory).
pub(super) fn own_paths(set: &BTreeMap<String, String>, has_store: bool) -> Vec<String> {
    let is_path = |key: &str| {
        let is_of_store = key.ends_with("fetch.chunk.cache.path") || key.ends_with("storage.gcs.credentials.path");
        (has_store && is_of_store) || (key.starts_with("console.") && key.ends_with("store.location"))
    };
    let paths = set.iter().filter(|(key, _)| is_path(key));
    paths.filter_map(|(key, value)| Some(format!("In {key}, {}", check_literal(value).err()?))).collect()
}

/// Returns the remedy for a directory that is probably not meant literally.
fn remedy(dir: &str) -> Option<String> {
    if let Some(text) = misread(dir) {
        return Some(escapes(&text));
    }
    let has_drive = dir.as_bytes().get(1) == Some(&b':') && dir.as_bytes()[0].is_ascii_alphabetic();
    let remedy = if let Some(remedy) = remedy_for_literal(dir) {
        remedy
    } else if dir.starts_with('~') {
        "write the home directory in full"
    } else if dir.contains('$') {
        "replace the variable with its value"
    } else if dir.contains(';') {
        "separate directories with commas"
    } else if dir.starts_with("file:") {
        "write the path alone, without file: as a prefix"
    } else if has_drive || dir.contains('\\') {
        "write a path that is valid on this machine, with / between the directories"
    } else {
        return None;
    };
    Some(remedy.to_owned())
}

fn escapes(text: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        if let Some(char) = char::from_u32(unit.into()).filter(char::is_ascii) {
            escaped.push(char);
        } else {
            let _ = write!(escaped, "\\u{unit:04x}");
        }
    }
    format!("Kafka reads the file as ISO-8859-1; write {escaped} for {text}")
}

/// The text that an editor shows, if the value is UTF-8 that was read as ISO-8859-1.
fn misread(value: &str) -> Option<String> {
    let bytes: Vec<u8> = value.chars().map(|char| u8::try_from(u32::from(char)).ok()).collect::<Option<_>>()?;
    String::from_utf8(bytes).ok().filter(|text| !text.is_ascii())
}

/// Returns the absolute path, with control characters escaped.
pub(super) fn absolute(dir: &Path) -> String {
    let path = std::path::absolute(dir).unwrap_or_else(|_| PathBuf::from(dir));
    let mut shown = String::new();
    for char in path.display().to_string().chars() {
        if char.is_control() { shown.extend(char.escape_unicode()) } else { shown.push(char) }
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(dirs: &str, expected: Option<&str>) {
        let set = [("log.dirs".to_owned(), dirs.to_owned())].into();
        let expected: Vec<String> = expected
            .map(|expected| format!("log.dirs is taken literally, as in Kafka: the directory is {expected}"))
            .into_iter()
            .collect();
        assert_eq!(warnings(&set, &Origins::default()), expected, "{dirs}");
    }

    #[test]
    fn a_directory_that_is_not_meant_as_it_stands_is_shown() {
        for plain in ["/a,/b-c_d.e/f g", "/~/a", "/a\u{e9}", "/a\u{ce74}", "relative"] {
            check(plain, None);
        }
        check("/a;/b", Some("/a;/b; separate directories with commas"));
        check(
            "/a$B,/c,/d/\u{ec}\u{95}\u{84}",
            Some("/a$B and /d/\u{ec}\\u{95}\\u{84}; replace the variable with its value"),
        );
    }

    #[test]
    fn only_our_own_paths_are_refused() {
        let keys =
            ["console.oidc.ssl.truststore.location", "rsm.config.fetch.chunk.cache.path", "ssl.keystore.location"];
        let set = keys.map(|key| (key.to_owned(), "~/a".to_owned())).into();
        let expected = |key| format!("In {key}, ~ is not expanded: write the home directory in full");
        assert_eq!(own_paths(&set, true), [expected(keys[0]), expected(keys[1])]);
        assert_eq!(own_paths(&set, false), [expected(keys[0])]);
    }

    #[test]
    fn the_cure_fits_the_cause() {
        for (dir, expected) in [
            ("~/kafka-logs", "home directory"),
            ("$KAFKA/data", "variable"),
            ("/a;/b", "commas"),
            ("\"/a\"", "quotes"),
            ("/a # data", "its own line"),
            ("C:kafkalogs", "with / between the directories"),
            ("\\\\server\\share", "with / between the directories"),
            ("file:///data", "without file:"),
            ("/\u{ec}\u{b9}\u{b4}", "write /\\uce74 for /\u{ce74}"),
            ("/\u{ec}\u{b9}\u{85}", "write /\\uce45 for /\u{ce45}"),
        ] {
            assert!(remedy(dir).unwrap().contains(expected), "{dir}: {:?}", remedy(dir));
        }
    }
}
