//! The variables and files of a container, while the rules of the images complete them.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use milena_config::{Sources, environment, given};

use crate::cli::serve::Extras;

/// Where the images take a properties file from. The first one that has content counts.
const FILES: [&str; 4] =
    ["/etc/kafka/kafka.properties", "/mnt/shared/config/server.properties", OF_BITNAMI, IN_KAFKAS_FOLDER];
const OF_BITNAMI: &str = "/bitnami/kafka/config/server.properties";
/// `/opt/bitnami/kafka` is a link to that folder.
const IN_KAFKAS_FOLDER: &str = "/opt/kafka/config/server.properties";
/// Apache's image reads it if nothing else sets a key.
const DEFAULT_OF_APACHE: &str = "/etc/kafka/docker/server.properties";

/// Every set-up for bitnami's image that uses `KAFKA_CFG_*` has one of these keys in that form.
const INDICATOR_KEYS: [&str; 8] = [
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.voters",
    "listeners",
    "node.id",
    "process.roles",
    "zookeeper.connect",
];

/// No `Debug`: it holds passwords.
pub(super) struct Setup {
    pub(super) variables: BTreeMap<String, String>,
    pub(super) file: Option<PathBuf>,
    pub(super) extras: Extras,
    of_file: BTreeMap<String, String>,
    root: PathBuf,
    is_for_bitnami: bool,
}

impl Setup {
    pub(super) fn new(variables: BTreeMap<String, String>, root: &Path) -> Result<Self, String> {
        let (is_for_bitnami, extras) = (is_for_bitnami(&variables), Extras::default());
        let mut setup =
            Self { variables, file: None, extras, of_file: BTreeMap::new(), root: root.into(), is_for_bitnami };
        for file in FILES {
            if setup.file.is_none() && setup.has_content(file)? {
                setup.file = Some(setup.path(file));
            }
        }
        setup.refuse_unread_locations()?;
        if setup.file.is_some() {
            let alone = Sources { file: setup.file.clone(), ..Sources::default() };
            setup.of_file = given(&alone).map_err(|error| error.to_string())?;
        }
        Ok(setup)
    }

    /// Refuses configuration files in locations that Milena does not read. The node would otherwise start with the
    /// unsecured defaults.
    fn refuse_unread_locations(&self) -> Result<(), String> {
        let refusal =
            |location: &str, instead: &str| Err(format!("Milena does not read {location}. Mount it as {instead}"));
        let usual = "/bitnami/kafka/config";
        if let Some(dir) = self.variable("KAFKA_MOUNTED_CONF_DIR").filter(|dir| Path::new(dir) != Path::new(usual)) {
            return refusal(&format!("the directory {dir} in KAFKA_MOUNTED_CONF_DIR"), usual);
        }
        if self.find("/opt/bitnami/kafka/conf")?.is_some() {
            return refusal("/opt/bitnami/kafka/conf", usual);
        }
        if self.sources().is_empty() && self.has_content(DEFAULT_OF_APACHE)? {
            return refusal(DEFAULT_OF_APACHE, FILES[1]);
        }
        Ok(())
    }

    /// The configuration sources with which the broker starts.
    pub(super) fn sources(&self) -> Sources {
        Sources {
            file: self.file.clone(),
            environment: self.variables.clone().into_iter().collect(),
            ..Sources::default()
        }
    }

    /// The value of a variable, unless it is empty.
    pub(super) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The value that a variable gives a key.
    pub(super) fn key_of_variables(&self, key: &str) -> Option<&str> {
        let variables = self.variables.iter().filter(|(name, value)| sets(name, value, key));
        variables.max_by_key(|(name, _)| environment::is_of_bitnami(name)).map(|(_, value)| value.as_str())
    }

    /// The value that the file gives a key.
    pub(super) fn key_of_file(&self, key: &str) -> Option<&str> {
        self.of_file.get(key).map(|value| value.trim())
    }

    /// The file, if bitnami's image would take it and skip all variables.
    pub(super) fn file_of_bitnami(&self) -> Option<&Path> {
        let is_at = |location: &str| self.file == Some(self.path(location));
        self.file.as_deref().filter(|_| is_at(OF_BITNAMI) || (is_at(IN_KAFKAS_FOLDER) && self.is_for_bitnami()))
    }

    /// The value that a variable or the file gives a key, unless it is empty.
    pub(super) fn key(&self, key: &str) -> Option<&str> {
        let value = self.key_of_variables(key).or_else(|| self.of_file.get(key).map(String::as_str));
        value.map(str::trim).filter(|value| !value.is_empty())
    }

    /// The items of a key.
    pub(super) fn list(&self, key: &str) -> Vec<&str> {
        self.key(key).unwrap_or_default().split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// Whether some key ends with this text.
    pub(super) fn has_key_ending(&self, end: &str) -> bool {
        let of_variables = self.variables.iter().filter_map(|(name, value)| environment::key(name, value));
        of_variables.chain(self.of_file.keys().cloned()).any(|key| key.ends_with(end))
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.unset(key);
        self.variables.insert(environment::variable(key), value.to_owned());
    }

    /// Sets a key unless the user has.
    pub(super) fn set_default(&mut self, key: &str, value: &str) {
        if self.key(key).is_none() {
            self.set(key, value);
        }
    }

    /// Removes the variables that set a key.
    pub(super) fn unset(&mut self, key: &str) {
        self.variables.retain(|name, value| !sets(name, value, key));
    }

    /// Whether the user's variables were written for bitnami's image.
    pub(super) fn is_for_bitnami(&self) -> bool {
        self.is_for_bitnami
    }

    /// Returns the metadata of a file in the container. Only "no such file" means that there is none.
    pub(super) fn find(&self, file: &str) -> Result<Option<fs::Metadata>, String> {
        match fs::metadata(self.path(file)) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(format!(
                "Cannot access {file}: {error}. Run the container as the owner of that directory (set user: in a \
                 compose file)"
            )),
            found => found.map(Some).map_err(|error| format!("Cannot access {file}: {error}")),
        }
    }

    fn has_content(&self, file: &str) -> Result<bool, String> {
        Ok(self.find(file)?.is_some_and(|file| file.len() > 0))
    }

    /// Where a file of the container is. Tests have a root of their own.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        file.strip_prefix('/').map_or_else(|| file.into(), |below| self.root.join(below))
    }

    /// The text of a file without its trailing line ends, as `$(cat file)` gives it.
    pub(super) fn read(&self, file: &str) -> Result<String, String> {
        let text = fs::read_to_string(self.path(file)).map_err(|error| format!("cannot read {file}: {error}"))?;
        Ok(text.trim_end_matches(['\r', '\n']).to_owned())
    }

    /// The source within its file system and the mount point of each mount.
    pub(super) fn mounts(&self) -> Vec<(String, String)> {
        let mount = |line: &str| {
            let mut fields = line.split(' ').skip(3).map(str::to_owned);
            fields.next().zip(fields.next())
        };
        self.read("/proc/self/mountinfo").unwrap_or_default().lines().filter_map(mount).collect()
    }
}

/// One stray `KAFKA_CFG_*` among those of another image does not count.
fn is_for_bitnami(variables: &BTreeMap<String, String>) -> bool {
    let is_indicator = |key: &String| INDICATOR_KEYS.contains(&key.as_str());
    let keys = variables.iter().map(|(name, value)| (environment::is_of_bitnami(name), environment::key(name, value)));
    let (own, others): (Vec<_>, Vec<_>) = keys.partition(|(is_of_bitnami, _)| *is_of_bitnami);
    variables.contains_key("ALLOW_PLAINTEXT_LISTENER")
        || own.iter().any(|(_, key)| key.as_ref().is_none_or(is_indicator))
        || !(own.is_empty() || others.iter().any(|(_, key)| key.as_ref().is_some_and(is_indicator)))
}

fn sets(name: &str, value: &str, key: &str) -> bool {
    environment::key(name, value).as_deref() == Some(key)
}
