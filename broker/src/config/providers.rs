//! `config.providers` (KIP-421): values that stand in another file or in a variable, as secrets often do.
//!
//! References are replaced only at the start. No request makes a broker read a file (CVE-2024-31141). Source:
//! `ConfigTransformer`, and the three providers that come with Kafka.

use std::{collections::BTreeMap, fs, path::Path};

use super::{ConfigError, properties};

const KEY: &str = "config.providers";

#[derive(Clone, Copy)]
enum Provider {
    /// `${name:VARIABLE}`
    Environment,
    /// `${name:file:key}`
    File,
    /// `${name:directory:file}`
    Directory,
}

/// Replaces the references in all values, and removes the providers' own keys.
pub(crate) fn resolve(set: &mut BTreeMap<String, String>) -> Result<(), ConfigError> {
    let Some(names) = set.get(KEY).filter(|names| !names.trim().is_empty()).cloned() else { return Ok(()) };
    let class = |name: &str| Provider::of_class(set.get(&format!("{KEY}.{name}.class"))?.trim());
    let providers: BTreeMap<&str, _> = names.split(',').map(str::trim).map(|name| (name, class(name))).collect();
    set.retain(|key, _| !key.starts_with("config.providers."));
    for (key, value) in set {
        let replaced = replace(value, |reference| {
            let (name, place) = reference.split_once(':')?;
            let found = match providers.get(name) {
                None => Err(format!("{KEY} does not list {name}")),
                Some(Some(provider)) => provider.read(place),
                Some(None) => Err(format!("{KEY}.{name}.class names none of the providers that come with Kafka")),
            };
            Some(found.map_err(|reason| format!("cannot replace ${{{reference}}} in {key}: {reason}")))
        });
        *value = replaced.map_err(ConfigError::Invalid)?;
    }
    Ok(())
}

/// Replaces each `${reference}` for which there is a lookup. What was put in is not searched again.
fn replace(mut rest: &str, lookup: impl Fn(&str) -> Option<Result<String, String>>) -> Result<String, String> {
    let mut text = String::new();
    while let Some((before, opened)) = rest.split_once("${")
        && let Some((reference, after)) = opened.split_once('}')
    {
        text += before;
        text += &lookup(reference).unwrap_or_else(|| Ok(format!("${{{reference}}}")))?;
        rest = after;
    }
    Ok(text + rest)
}

impl Provider {
    fn of_class(class: &str) -> Option<Self> {
        match class.strip_prefix("org.apache.kafka.common.config.provider.")? {
            "EnvVarConfigProvider" => Some(Self::Environment),
            "FileConfigProvider" => Some(Self::File),
            "DirectoryConfigProvider" => Some(Self::Directory),
            _ => None,
        }
    }

    /// Fails if the value is missing. Kafka keeps the reference as text, which makes a password that anybody can guess.
    fn read(self, place: &str) -> Result<String, String> {
        let (path, key) = place.split_once(':').unwrap_or(("", place));
        let found = match self {
            Self::Environment => std::env::var(key).ok(),
            Self::File => {
                let bytes = fs::read(path).map_err(|error| error.to_string())?;
                properties::parse(&bytes).map_err(|_| "it is no properties file")?.remove(key)
            }
            Self::Directory => Some(fs::read_to_string(Path::new(path).join(key)).map_err(|error| error.to_string())?),
        };
        found.ok_or_else(|| format!("{key} is not set"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(value: &str) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("secrets"), "pin=1234").unwrap();
        fs::write(dir.path().join("again"), "${EnvVar:PATH}").unwrap();
        let mut set = BTreeMap::from([(KEY.to_owned(), "EnvVar, File,Directory,Vault".to_owned())]);
        for name in ["EnvVar", "File", "Directory", "Vault"] {
            let class = format!("org.apache.kafka.common.config.provider.{name}ConfigProvider");
            set.insert(format!("{KEY}.{name}.class"), class);
        }
        set.insert("key".to_owned(), value.replace("DIR", dir.path().to_str().unwrap()));
        resolve(&mut set).map_err(|error| error.to_string())?;
        Ok(set.remove("key").unwrap())
    }

    #[test]
    fn references_are_replaced_once() {
        assert_eq!(resolved("<${File:DIR/secrets:pin}|${Directory:DIR:secrets}>").unwrap(), "<1234|pin=1234>");
        assert_eq!(resolved("${Directory:DIR:again}").unwrap(), "${EnvVar:PATH}");
        assert_eq!(resolved("${EnvVar:PATH}").unwrap(), std::env::var("PATH").unwrap());
        assert_eq!(resolved("${A} ${").unwrap(), "${A} ${");
    }

    #[test]
    fn a_reference_to_nothing_is_refused() {
        for value in [
            "${EnvVar:not set}",
            "${File:DIR/secrets:tan}",
            "${File:DIR/no:pin}",
            "${Directory:DIR:no}",
            "${Vault:a}",
            "${other:a}",
        ] {
            assert!(resolved(value).unwrap_err().starts_with("cannot replace ${"), "{value}");
        }
    }
}
