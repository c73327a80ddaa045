//! The store of tiered storage, from the keys of Kafka's `LocalTieredStorage` or of Aiven's `RemoteStorageManager`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use milena_jvm::JvmOptions;
use milena_store::{Location, S3Config};

use super::{ConfigError, values::Values};

/// The values of `remote.log.storage.manager.class.name` whose keys are understood.
pub(super) const MANAGERS: &[&str] = &[
    "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "io.aiven.kafka.tieredstorage.RemoteStorageManager",
];
const PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const CACHE_BYTES: u64 = 1 << 30;

/// The keys behind the prefix that are read.
const KEYS: [&str; 14] = [
    "dir",
    "encryption.enabled",
    "fetch.chunk.cache.path",
    "fetch.chunk.cache.size",
    "instance.credentials.enable",
    "key.prefix",
    "storage.aws.access.key.id",
    "storage.aws.secret.access.key",
    "storage.backend.class",
    "storage.root",
    "storage.s3.bucket.name",
    "storage.s3.endpoint.url",
    "storage.s3.path.style.access.enabled",
    "storage.s3.region",
];

/// Where a broker keeps old segments.
#[derive(Debug, Clone)]
pub struct RemoteConfig {
    /// The store.
    pub location: Location,
    /// The beginning of all names in it.
    pub key_prefix: String,
    /// The directory of the read cache, unless that is a log dir.
    pub cache_dir: Option<PathBuf>,
    /// The size of that cache.
    pub cache_bytes: u64,
}

/// Whether a key describes the store.
pub(super) fn is_read(name: &str, values: &Values) -> bool {
    name.strip_prefix(values.text(PREFIX)).is_some_and(|key| KEYS.contains(&key))
}

impl RemoteConfig {
    /// `None` while tiered storage is off. No error repeats a value: it may be a secret under the wrong key.
    pub(super) fn read(
        set: &BTreeMap<String, String>,
        values: &Values,
        jvm: &JvmOptions,
    ) -> Result<Option<Self>, ConfigError> {
        if !values.boolean("remote.log.storage.system.enable") {
            return Ok(None);
        }
        let prefix = values.text(PREFIX);
        let text =
            |key: &str| set.get(&format!("{prefix}{key}")).map(|value| value.trim()).filter(|value| !value.is_empty());
        let invalid =
            |key: &str, reason: &str| ConfigError::Invalid(format!("Invalid configuration {prefix}{key}: {reason}"));
        let flag = |key: &str| {
            let parsed = text(key).map(|value| value.to_lowercase().parse::<bool>());
            parsed.transpose().map_err(|_| invalid(key, "it must be true or false"))
        };
        if flag("encryption.enabled")? == Some(true) {
            return Err(invalid("encryption.enabled", "this broker does not encrypt objects; let the bucket do that"));
        }

        let (bucket, dir) = (text("storage.s3.bucket.name"), text("dir").or(text("storage.root")));
        let (bucket, dir) = match text("storage.backend.class").and_then(|class| class.rsplit('.').next()) {
            None => (bucket, dir),
            Some("S3Storage") => (bucket, None),
            Some("FileSystemStorage") => (None, dir),
            Some(_) => {
                return Err(invalid("storage.backend.class", "this broker has only S3Storage and FileSystemStorage"));
            }
        };
        let location = match (bucket, dir) {
            (None, Some(dir)) => Location::Directory(dir.into()),
            (Some(bucket), None) => {
                let (id, secret) = (text("storage.aws.access.key.id"), text("storage.aws.secret.access.key"));
                if id.is_some() != secret.is_some() {
                    return Err(invalid("storage.aws.access.key.id", "it must be set together with its secret"));
                }
                let endpoint = text("storage.s3.endpoint.url").map(str::to_owned);
                Location::S3(Box::new(S3Config {
                    bucket: bucket.to_owned(),
                    region: text("storage.s3.region").map(str::to_owned),
                    is_path_style: flag("storage.s3.path.style.access.enabled")?.unwrap_or(endpoint.is_some()),
                    endpoint,
                    key: id.map(str::to_owned).zip(secret.map(str::to_owned)),
                    may_use_role: flag("instance.credentials.enable")? == Some(true),
                    environment: BTreeMap::new(),
                    jvm: jvm.clone(),
                }))
            }
            _ => {
                return Err(ConfigError::Invalid(format!(
                    "remote.log.storage.system.enable=true needs one store: set either {prefix}storage.s3.bucket.name or {prefix}dir"
                )));
            }
        };

        let key_prefix = text("key.prefix").unwrap_or_default().to_owned();
        let is_plain = key_prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte));
        if !is_plain || key_prefix.split('/').rev().skip(1).any(|part| ["", ".", ".."].contains(&part)) {
            return Err(invalid("key.prefix", "it must be a relative path of letters, digits and -_.="));
        }
        let cache_bytes = match text("fetch.chunk.cache.size").map(str::parse::<i64>) {
            // Aiven's -1 means no limit, and this cache always has one.
            None | Some(Ok(-1)) => CACHE_BYTES,
            Some(Ok(bytes @ 1..)) => bytes as u64,
            Some(_) => return Err(invalid("fetch.chunk.cache.size", "it must be a positive number of bytes")),
        };
        Ok(Some(Self {
            location,
            key_prefix,
            cache_dir: text("fetch.chunk.cache.path").map(PathBuf::from),
            cache_bytes,
        }))
    }

    /// Takes the variables that may hold the credentials.
    pub(super) fn take_environment(&mut self, environment: &[(String, String)]) {
        if let Location::S3(config) = &mut self.location {
            config.environment = environment.iter().filter(|(name, _)| name.starts_with("AWS_")).cloned().collect();
        }
    }

    /// Names the store for an operator.
    pub fn describe(&self) -> String {
        match &self.location {
            Location::Directory(dir) => {
                dir.join(&self.key_prefix).display().to_string().trim_end_matches('/').to_owned()
            }
            Location::S3(config) => format!("s3://{}/{}", config.bucket, self.key_prefix),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(keys: &str) -> Result<String, String> {
        let pairs = keys.split(' ').filter_map(|pair| pair.split_once('='));
        let pairs = pairs.map(|(key, value)| (format!("rsm.config.{key}"), value.to_owned()));
        let set = pairs.chain([("remote.log.storage.system.enable".to_owned(), "true".to_owned())]).collect();
        let config = RemoteConfig::read(&set, &Values::parse(&set).unwrap(), &JvmOptions::default());
        config.map(|config| config.unwrap().describe()).map_err(|error| error.to_string())
    }

    #[test]
    fn the_keys_of_both_plug_ins_name_a_store() {
        assert_eq!(read("dir=/shared").unwrap(), "/shared");
        assert_eq!(read("storage.s3.bucket.name=b key.prefix=kafka/").unwrap(), "s3://b/kafka/");
        assert_eq!(
            read("storage.backend.class=a.FileSystemStorage storage.root=/r storage.s3.bucket.name=b").unwrap(),
            "/r"
        );
    }

    #[test]
    fn an_unclear_store_is_refused_without_its_values() {
        for (keys, words) in [
            ("", "needs one store"),
            ("dir=/hidden storage.s3.bucket.name=hidden", "needs one store"),
            ("dir=/d encryption.enabled=TRUE", "does not encrypt"),
            ("dir=/d encryption.enabled=hidden", "true or false"),
            ("storage.backend.class=hidden.GcsStorage", "only S3Storage"),
            ("storage.s3.bucket.name=b storage.aws.secret.access.key=hidden", "together with"),
            ("dir=/d key.prefix=../hidden", "relative path"),
            ("dir=/d key.prefix=/hidden", "relative path"),
            ("dir=/d fetch.chunk.cache.size=0", "positive"),
        ] {
            let message = read(keys).unwrap_err();
            assert!(message.contains(words) && !message.contains("hidden"), "{keys}: {message}");
        }
    }
}
