//! The store of tiered storage, from the keys of Kafka's `LocalTieredStorage` or of Aiven's `RemoteStorageManager`.

mod keys;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use milena_jvm::JvmOptions;
use milena_jvm::properties::check_literal;
use milena_object_store::Location;

use super::{ConfigError, literal, values::Values};
use keys::Keys;

/// The values of `remote.log.storage.manager.class.name` whose keys are understood.
pub(super) const MANAGERS: &[&str] = &[
    "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
    "io.aiven.kafka.tieredstorage.RemoteStorageManager",
];
const PREFIX: &str = "remote.log.storage.manager.impl.prefix";
const CACHE_BYTES: u64 = 1 << 30;

/// The keys after the prefix that are read.
const KEYS: [&str; 25] = [
    "dir",
    "encryption.enabled",
    "fetch.chunk.cache.path",
    "fetch.chunk.cache.size",
    "instance.credentials.enable",
    "key.prefix",
    "storage.aws.access.key.id",
    "storage.aws.secret.access.key",
    "storage.azure.account.key",
    "storage.azure.account.name",
    "storage.azure.connection.string",
    "storage.azure.container.name",
    "storage.azure.endpoint.url",
    "storage.azure.sas.token",
    "storage.backend.class",
    "storage.gcs.bucket.name",
    "storage.gcs.credentials.default",
    "storage.gcs.credentials.json",
    "storage.gcs.credentials.path",
    "storage.gcs.endpoint.url",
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
    /// The prefix of all object names in the store.
    pub key_prefix: String,
    /// The directory of the read cache, unless that is a log dir.
    pub cache_dir: Option<PathBuf>,
    /// The size of that cache.
    pub cache_bytes: u64,
    /// The key that names the store, if that is a directory.
    directory_key: String,
}

/// Whether a key describes the store.
pub(super) fn is_read(name: &str, values: &Values) -> bool {
    name.strip_prefix(values.text(PREFIX)).is_some_and(|key| KEYS.contains(&key))
}

fn backup_prefix(set: &BTreeMap<String, String>) -> &str {
    set.get(PREFIX).map_or("rsm.config.", |prefix| prefix.trim())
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
        Self::of_keys(&Keys { set, prefix: values.text(PREFIX) }, jvm).map(Some)
    }

    /// Reads a file that has only the keys of a store, as `milena backup` takes it.
    ///
    /// # Errors
    /// The keys name no store or two, or a value is invalid.
    pub fn of_backup(set: &BTreeMap<String, String>, environment: &[(String, String)]) -> Result<Self, ConfigError> {
        let keys = Keys { set, prefix: backup_prefix(set) };
        let jvm = JvmOptions::of_node(environment).map_err(|error| ConfigError::Invalid(error.to_string()))?;
        let mut config = Self::of_keys(&keys, &jvm)?;
        let credentials = "storage.gcs.credentials.path";
        if let Some(path) = keys.text(credentials).filter(|path| !fs::exists(path).unwrap_or(true)) {
            check_literal(path).map_err(|cause| keys.invalid(credentials, &cause.to_string()))?;
        }
        config.take_environment(environment);
        Ok(config)
    }

    /// The keys with the store's prefix that [`Self::of_backup`] does not read. They may be misspelt, or a plug-in's.
    pub fn unread_by_backup(set: &BTreeMap<String, String>) -> impl Iterator<Item = &String> {
        set.keys().filter(|name| name.strip_prefix(backup_prefix(set)).is_some_and(|key| !KEYS.contains(&key)))
    }

    fn of_keys(keys: &Keys<'_>, jvm: &JvmOptions) -> Result<Self, ConfigError> {
        if keys.flag("encryption.enabled")? == Some(true) {
            return Err(keys.invalid(
                "encryption.enabled",
                "this broker does not encrypt objects in remote storage; enable encryption on the bucket instead",
            ));
        }
        let location = keys.location(jvm)?;

        let key_prefix = keys.text("key.prefix").unwrap_or_default().to_owned();
        check_literal(&key_prefix).map_err(|cause| keys.invalid("key.prefix", &cause.to_string()))?;
        let is_plain = key_prefix.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./=".contains(&byte));
        if !is_plain || key_prefix.split('/').rev().skip(1).any(|part| ["", ".", ".."].contains(&part)) {
            return Err(keys.invalid("key.prefix", "the value must be a relative path of letters, digits and -_.="));
        }
        let cache_bytes = match keys.text("fetch.chunk.cache.size").map(str::parse::<i64>) {
            // Aiven's -1 means no limit, and this cache always has one.
            None | Some(Ok(-1)) => CACHE_BYTES,
            Some(Ok(bytes @ 1..)) => bytes as u64,
            Some(_) => {
                return Err(keys.invalid("fetch.chunk.cache.size", "the value must be a positive number of bytes"));
            }
        };
        Ok(Self {
            location,
            key_prefix,
            cache_dir: keys.text("fetch.chunk.cache.path").map(PathBuf::from),
            cache_bytes,
            directory_key: format!(
                "{}{}",
                keys.prefix,
                if keys.text("dir").is_some() { "dir" } else { "storage.root" }
            ),
        })
    }

    /// Checks the store's directory for quotes, a trailing comment and `~`. Such a directory stays in use if it already
    /// has objects, and the result is then a warning.
    ///
    /// # Errors
    /// Such a directory is missing or empty.
    pub fn check_directory(&self) -> Result<Option<String>, ConfigError> {
        let Location::Directory(dir) = &self.location else { return Ok(None) };
        let Err(cause) = check_literal(&dir.to_string_lossy()) else { return Ok(None) };
        let key = &self.directory_key;
        if !fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(ConfigError::Invalid(format!("Invalid configuration {key}: {cause}")));
        }
        let dir = literal::absolute(dir);
        Ok(Some(format!("The store stays in {dir}, which has data. In {key}, {cause}. Move the data when you do that")))
    }

    /// Takes the variables that may hold the credentials.
    pub(super) fn take_environment(&mut self, environment: &[(String, String)]) {
        let with = |prefix: &'static str| environment.iter().filter(move |(name, _)| name.starts_with(prefix)).cloned();
        match &mut self.location {
            Location::Directory(_) => {}
            Location::S3(config) => config.environment = with("AWS_").collect(),
            Location::Gcs(config) => config.environment = with("GOOGLE_").chain(with("GCE_")).collect(),
            Location::Azure(config) => config.environment = with("AZURE_").collect(),
        }
    }

    /// Names the store for an operator.
    pub fn describe(&self) -> String {
        match &self.location {
            Location::Directory(dir) => literal::absolute(&dir.join(&self.key_prefix)).trim_end_matches('/').to_owned(),
            Location::S3(config) => format!("s3://{}/{}", config.bucket, self.key_prefix),
            Location::Gcs(config) => format!("gs://{}/{}", config.bucket, self.key_prefix),
            Location::Azure(config) => format!("az://{}/{}", config.container, self.key_prefix),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GCS: &str =
        "storage.backend.class=io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage storage.gcs.bucket.name=b";
    const AZURE: &str = "storage.backend.class=AzureBlobStorage storage.azure.container.name=c";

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
    fn google_and_azure_take_one_kind_of_credentials() {
        for (store, keys, expected) in [
            (GCS, "storage.gcs.credentials.default=true key.prefix=kafka/", "gs://b/kafka/"),
            (GCS, "storage.gcs.credentials.json=hidden dir=/d", "gs://b/"),
            (GCS, "", "exactly one"),
            (GCS, "storage.gcs.credentials.json=hidden storage.gcs.credentials.default=false", "exactly one"),
            (GCS, "storage.gcs.credentials.default=true storage.proxy.host=hidden", "SOCKS"),
            (AZURE, "storage.azure.account.name=a", "az://c/"),
            (AZURE, "storage.azure.sas.token=hidden storage.azure.endpoint.url=https://e", "az://c/"),
            (AZURE, "storage.azure.connection.string=AccountName=a;AccountKey=hidden", "az://c/"),
            (AZURE, "storage.azure.sas.token=hidden", "account.name: this key must be set"),
            (AZURE, "storage.azure.connection.string=hidden", "Name=value"),
            (AZURE, "storage.azure.connection.string=hidden storage.azure.account.key=hidden", "be combined"),
            (AZURE, "storage.azure.account.name=a storage.proxy.password=hidden", "SOCKS"),
        ] {
            let outcome = read(&format!("{store} {keys}")).unwrap_or_else(|error| error);
            assert!(outcome.contains(expected) && !outcome.contains("hidden"), "{keys}: {outcome}");
        }
    }

    #[test]
    fn an_unclear_store_is_refused_without_its_values() {
        for (keys, words) in [
            ("", "needs exactly one object store"),
            ("dir=/hidden storage.s3.bucket.name=hidden", "needs exactly one object store"),
            ("dir=/d encryption.enabled=TRUE", "does not encrypt"),
            ("dir=/d encryption.enabled=hidden", "true or false"),
            ("storage.backend.class=hidden.OciStorage", "only S3Storage"),
            ("storage.backend.class=hidden.GcsStorage", "bucket.name: it must be set"),
            ("storage.azure.container.name=hidden", "storage.backend.class"),
            ("storage.s3.bucket.name=b storage.aws.secret.access.key=hidden", "together with"),
            ("dir=/d key.prefix=../hidden", "relative path"),
            ("dir=/d key.prefix=/hidden", "relative path"),
            ("dir=/d key.prefix='hidden'", "remove the quotes"),
            ("dir=/d fetch.chunk.cache.size=0", "positive"),
        ] {
            let message = read(keys).unwrap_err();
            assert!(message.contains(words) && !message.contains("hidden"), "{keys}: {message}");
        }
    }
}
