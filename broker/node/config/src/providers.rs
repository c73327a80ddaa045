//! `config.providers` (KIP-421): values from another file, a variable or Kubernetes, such as secrets.
//!
//! A request can use only the providers in the node's file, and only for TLS secrets, which no response or error shows
//! (CVE-2024-31141). It cannot use the providers for Kubernetes. Source: `ConfigTransformer`, and the three providers
//! that come with Kafka.
//!
//! A mirror sends its secrets to an address that a request has chosen. So it can use only a provider that has `allow.mirrors` and a
//! limit: the providers of a node's own secrets often have wide limits, as those of Strimzi do.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use milena_metadata::ConfigType;

use super::{
    ConfigError,
    broker_keys::{base_name, broker_key},
    kubernetes::{Kind, Objects, Reference},
    origins::is_public,
    properties,
    tls::is_about_tls,
    values::split_list,
};

const KEY: &str = "config.providers";

/// The largest file that a dynamic config may refer to.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

type Keys = BTreeMap<String, String>;

/// The providers that a configuration lists, by name.
#[derive(Debug, Clone, Default)]
pub struct Providers(BTreeMap<String, Provider>);

#[derive(Debug, Clone)]
struct Provider {
    class: String,
    /// `allowed.paths`
    allowed_paths: Vec<String>,
    /// `allowlist.pattern`
    allowed_variables: Option<String>,
    /// `allow.mirrors`
    allows_mirrors: bool,
    /// `separator`
    separator: String,
}

/// The target of a reference.
enum Target<'a> {
    /// `${name:VARIABLE}`
    Variable(&'a str),
    /// `${name:file:key}`
    Key(PathBuf, &'a str),
    /// `${name:directory:file}`
    File(PathBuf),
    /// `${name:namespace/object:key}`
    Kubernetes(Reference<'a>),
}

/// Replaces the references in all values, and removes the providers' own keys. Blocks while it asks Kubernetes.
pub fn resolve(set: &mut Keys) -> Result<Providers, ConfigError> {
    let names = split_list(set.get(KEY).map_or("", String::as_str));
    if names.is_empty() {
        return Ok(Providers::default());
    }
    let providers = Providers(names.into_iter().map(|name| (name.clone(), Provider::named(&name, set))).collect());
    set.retain(|key, _| !key.starts_with("config.providers."));
    let mut objects = Objects::default();
    for (key, value) in set {
        *value = providers.replace(key, value, &mut objects, |_, target| match target {
            Target::Kubernetes(Reference { kind: Kind::Secret, .. }) if is_public(key) => {
                Err("logs and DescribeConfigs show the value of this key, so it cannot come from a Secret in \
                     Kubernetes"
                    .to_owned())
            }
            _ => Ok(()),
        })?;
    }
    Ok(providers)
}

/// Whether a whole value is one reference.
pub fn is_reference(value: &str) -> bool {
    whole_reference(value).is_some()
}

/// Splits a value that is one reference into the provider's name and the target.
fn whole_reference(value: &str) -> Option<(&str, &str)> {
    value.trim().strip_prefix("${")?.strip_suffix('}')?.split_once(':')
}

impl Providers {
    /// The secret to which a value of a mirror refers; `None` unless the whole value is a reference.
    ///
    /// # Errors
    /// Mirrors may not read the target, or it has no value. The error does not repeat an unknown provider name, because
    /// a password may look like a reference.
    pub fn resolve_for_mirror(&self, value: &str) -> Result<Option<String>, String> {
        let Some((name, target)) = whole_reference(value) else { return Ok(None) };
        let Some(provider) = self.0.get(name).filter(|provider| provider.allows_mirrors) else {
            return Err(format!(
                "the config provider does not exist, or mirrors may not use it. To let mirrors use a provider, set \
                 {KEY}.NAME.param.allow.mirrors=true on the broker"
            ));
        };
        let target = provider.parse_target(name, target)?;
        provider.check_allows_mirror(&target)?;
        target.read(&mut Objects::default()).map(Some)
    }

    /// Checks a path that a mirror names.
    ///
    /// # Errors
    /// It is not a file that mirrors may read. The error does not tell whether it exists.
    pub fn check_file_of_mirror(&self, path: &str) -> Result<(), String> {
        let target = Target::File(path.into());
        if self.0.values().any(|provider| provider.allows_mirrors && provider.check_allows_mirror(&target).is_ok()) {
            return Ok(());
        }
        Err(format!(
            "it is not a file within allowed.paths of a config provider that mirrors may use. To let mirrors use a \
             provider, set {KEY}.NAME.param.allow.mirrors=true on the broker"
        ))
    }

    /// Returns `set` with the references resolved in those `ssl.*` keys that differ from the node's file.
    pub(super) fn resolve_dynamic(&self, set: &Keys, static_config: &Keys) -> Result<Keys, ConfigError> {
        let mut set = set.clone();
        for (key, value) in &mut set {
            // Without providers, only a value that is one whole reference fails: a password may contain `${`.
            let may_refer = !self.0.is_empty() || value.starts_with("${") && value.ends_with('}');
            if !may_refer || !is_about_tls(key) || static_config.get(key) == Some(value) {
                continue;
            }
            let is_secret = broker_key(base_name(key)).is_some_and(|key| key.definition.kind == ConfigType::Password);
            *value = self.replace(key, value, &mut Objects::default(), |provider, target| {
                if is_secret {
                    provider.check_allows(target)
                } else {
                    Err("a dynamic config may use a config provider reference only for a password, a private key or \
                         certificates"
                        .to_owned())
                }
            })?;
        }
        Ok(set)
    }

    /// Replaces each `${name:target}` that passes `check`. Inserted values are not searched for references.
    fn replace(
        &self,
        key: &str,
        mut rest: &str,
        objects: &mut Objects,
        check: impl Fn(&Provider, &Target<'_>) -> Result<(), String>,
    ) -> Result<String, ConfigError> {
        let mut lookup = |name: &str, target: &str| {
            let provider = self
                .0
                .get(name)
                .ok_or_else(|| format!("{KEY} in the configuration file does not list {name} as a provider"))?;
            let target = provider.parse_target(name, target)?;
            check(provider, &target)?;
            target.read(objects)
        };
        let mut text = String::new();
        while let Some((before, opened)) = rest.split_once("${")
            && let Some((reference, after)) = opened.split_once('}')
        {
            let whole = format!("${{{reference}}}");
            let found =
                reference.split_once(':').map_or_else(|| Ok(whole.clone()), |(name, target)| lookup(name, target));
            text += before;
            text +=
                &found.map_err(|reason| ConfigError::Invalid(format!("cannot replace {whole} in {key}: {reason}")))?;
            rest = after;
        }
        Ok(text + rest)
    }
}

impl Provider {
    fn named(name: &str, set: &Keys) -> Self {
        let value = |key: &str| set.get(&format!("{KEY}.{name}.{key}")).map(|value| value.trim());
        Self {
            class: value("class").unwrap_or_default().to_owned(),
            allowed_paths: split_list(value("param.allowed.paths").unwrap_or_default()),
            allowed_variables: value("param.allowlist.pattern").map(str::to_owned),
            allows_mirrors: value("param.allow.mirrors").is_some_and(|value| value.eq_ignore_ascii_case("true")),
            separator: set.get(&format!("{KEY}.{name}.param.separator")).map_or("\n", String::as_str).to_owned(),
        }
    }

    fn parse_target<'a>(&'a self, name: &str, text: &'a str) -> Result<Target<'a>, String> {
        let (path, key) = text.split_once(':').unwrap_or(("", text));
        let object = |kind| Target::Kubernetes(Reference { kind, object: path, keys: key, separator: &self.separator });
        match self.class.strip_prefix("org.apache.kafka.common.config.provider.").unwrap_or(&self.class) {
            "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => Ok(Target::Variable(key)),
            "FileConfigProvider" => Ok(Target::Key(path.into(), key)),
            "DirectoryConfigProvider" => Ok(Target::File(Path::new(path).join(key))),
            "io.strimzi.kafka.KubernetesSecretConfigProvider" => Ok(object(Kind::Secret)),
            "io.strimzi.kafka.KubernetesConfigMapConfigProvider" => Ok(object(Kind::ConfigMap)),
            _ => Err(format!(
                "{KEY}.{name}.class is not supported. Milena supports only FileConfigProvider, \
                 DirectoryConfigProvider, EnvVarConfigProvider and Strimzi's providers for Secrets and ConfigMaps"
            )),
        }
    }

    /// As [`Self::check_allows`], but a provider without a limit allows nothing.
    fn check_allows_mirror(&self, target: &Target<'_>) -> Result<(), String> {
        match target {
            Target::Variable(_) if self.allowed_variables.is_none() => {
                Err("a mirror may use this config provider only if the provider limits the environment variables that \
                     it reads. Set config.providers.NAME.param.allowlist.pattern on the broker"
                    .to_owned())
            }
            Target::Key(..) | Target::File(_) if self.allowed_paths.is_empty() => {
                Err("a mirror may use this config provider only if the provider limits the files that it reads. Set \
                     config.providers.NAME.param.allowed.paths on the broker"
                    .to_owned())
            }
            Target::Kubernetes(_) => Err(
                "a mirror may not refer to Kubernetes objects in its configuration: mount the Secret as a file, and \
                 refer to that file"
                    .to_owned(),
            ),
            _ => self.check_allows(target),
        }
    }

    /// Checks a target that a request has named. It refuses devices and pipes, because reading them may never end.
    fn check_allows(&self, target: &Target<'_>) -> Result<(), String> {
        let path = match (target, &self.allowed_variables) {
            (Target::Variable(_), None) => return Ok(()),
            (Target::Variable(name), Some(pattern)) => {
                let is_allowed = milena_jvm::Pattern::new(pattern).and_then(|it| it.matches(name)) == Ok(true);
                return if is_allowed {
                    Ok(())
                } else {
                    Err("the config provider's allowlist.pattern does not allow this environment variable".to_owned())
                };
            }
            (Target::Key(path, _) | Target::File(path), _) => path,
            // No key limits these providers, so a request could use every Secret that the pod may read.
            (Target::Kubernetes(_), _) => {
                return Err("a dynamic config may not refer to Kubernetes Secrets or ConfigMaps".to_owned());
            }
        };
        let is_below = |allowed: &String| matches!((fs::canonicalize(path), fs::canonicalize(allowed)), (Ok(path), Ok(allowed)) if path.starts_with(&allowed));
        if !self.allowed_paths.is_empty() && !self.allowed_paths.iter().any(is_below) {
            return Err("it is not a file within allowed.paths of the config provider".to_owned());
        }
        if !fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() <= FILE_BYTES_MAX) {
            return Err(format!("the path is not a regular file of at most {FILE_BYTES_MAX} bytes"));
        }
        Ok(())
    }
}

impl Target<'_> {
    /// Fails if the value is missing. Kafka keeps the reference as text instead, which results in a password that is
    /// easy to guess.
    fn read(&self, objects: &mut Objects) -> Result<String, String> {
        let (found, name) = match self {
            Self::Variable(name) => (std::env::var(name).ok(), name),
            Self::Key(path, key) => {
                let bytes = fs::read(path).map_err(|error| error.to_string())?;
                (
                    properties::parse(&bytes).map_err(|_| "the referenced file is not a properties file")?.remove(*key),
                    key,
                )
            }
            Self::File(path) => return fs::read_to_string(path).map_err(|error| error.to_string()),
            Self::Kubernetes(reference) => return objects.read(reference),
        };
        found.ok_or_else(|| format!("{name} is not set"))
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
    fn a_request_reads_only_secrets_and_only_where_the_file_allows() {
        let dir = tempfile::tempdir().unwrap();
        let with_dir = |text: &str| text.replace("DIR/", &format!("{}/", dir.path().display()));
        fs::create_dir(dir.path().join("open")).unwrap();
        fs::write(dir.path().join("open/pin"), "1234").unwrap();
        fs::write(dir.path().join("closed"), "5678").unwrap();
        let file = with_dir(
            "config.providers=dir,env\n\
             config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
             config.providers.dir.param.allowed.paths=DIR/open\n\
             config.providers.env.class=io.strimzi.kafka.EnvVarConfigProvider\n\
             config.providers.env.param.allowlist.pattern=PAT|CARGO_MANIFEST_.*",
        );
        let providers = resolve(&mut properties::parse(file.as_bytes()).unwrap()).unwrap();
        for (key, value, expected) in [
            ("ssl.key.password", "${dir:DIR/open:pin}", Some("1234")),
            ("ssl.key.password", "${env:CARGO_MANIFEST_DIR}", Some(env!("CARGO_MANIFEST_DIR"))),
            ("ssl.key.password", "${dir:DIR/open:../closed}", None),
            ("ssl.key.password", "${dir:DIR/open:.}", None),
            ("ssl.key.password", "${env:PATH}", None),
            ("ssl.keystore.location", "${dir:DIR/open:pin}", None),
            ("max.connections", "${env:CARGO_MANIFEST_DIR}", Some("${env:CARGO_MANIFEST_DIR}")),
        ] {
            let key = format!("listener.name.a.{key}");
            let resolved = providers.resolve_dynamic(&Keys::from([(key.clone(), with_dir(value))]), &Keys::new());
            assert_eq!(resolved.as_ref().ok().map(|set| &*set[&key]), expected, "{key}={value}");
        }
    }

    #[test]
    fn a_mirror_reads_only_within_the_limits_of_providers_that_allow_mirrors() {
        let dir = tempfile::tempdir().unwrap();
        let with_dir = |text: &str| text.replace("DIR/", &format!("{}/", dir.path().display()));
        fs::create_dir(dir.path().join("open")).unwrap();
        fs::write(dir.path().join("open/pin"), "1234").unwrap();
        fs::write(dir.path().join("closed"), "5678").unwrap();
        std::os::unix::fs::symlink("../closed", dir.path().join("open/link")).unwrap();

        let mut set = Keys::from([(KEY.to_owned(), "dir,own,wide,env,all".to_owned())]);
        for (name, class, parameters) in [
            ("dir", "Directory", "allow.mirrors=true allowed.paths=DIR/open"),
            ("own", "Directory", "allowed.paths=DIR/"),
            ("wide", "Directory", "allow.mirrors=true"),
            ("env", "EnvVar", "allow.mirrors=true allowlist.pattern=CARGO_MANIFEST_DIR"),
            ("all", "EnvVar", "allow.mirrors=true"),
        ] {
            set.insert(format!("{KEY}.{name}.class"), format!("{class}ConfigProvider"));
            for (key, value) in parameters.split(' ').filter_map(|pair| pair.split_once('=')) {
                set.insert(format!("{KEY}.{name}.param.{key}"), with_dir(value));
            }
        }
        let providers = resolve(&mut set).unwrap();

        let found = |value: &str| providers.resolve_for_mirror(&with_dir(value));
        assert_eq!(found("${dir:DIR/open:pin}").unwrap().unwrap(), "1234");
        assert_eq!(found("${env:CARGO_MANIFEST_DIR}").unwrap().unwrap(), env!("CARGO_MANIFEST_DIR"));
        assert_eq!(found("pen${a:b}cil"), Ok(None));
        for value in [
            "${dir:DIR/open:../closed}",
            "${dir:DIR/open:link}",
            "${own:DIR/:closed}",
            "${wide:DIR/:closed}",
            "${env:PATH}",
            "${all:CARGO_MANIFEST_DIR}",
            "${pencil:pencil}",
        ] {
            assert!(!found(value).unwrap_err().contains("pencil"), "{value}");
        }
        let paths = ["DIR/open/pin", "DIR/closed", "DIR/open/link", "DIR/open"];
        assert_eq!(
            paths.map(|path| providers.check_file_of_mirror(&with_dir(path)).is_ok()),
            [true, false, false, false]
        );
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
