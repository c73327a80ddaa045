//! The variables and files of a container, while the rules of the images complete them.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use crate::{
    cli::serve::Extras,
    config::{Sources, environment, given},
};

/// Where the images take a properties file from. The first one that has content counts.
const FILES: [&str; 4] = [
    "/etc/kafka/kafka.properties",
    "/mnt/shared/config/server.properties",
    "/bitnami/kafka/config/server.properties",
    "/opt/kafka/config/server.properties",
];

/// No `Debug`: it holds passwords.
pub(super) struct Setup {
    pub(super) variables: BTreeMap<String, String>,
    pub(super) file: Option<PathBuf>,
    pub(super) extras: Extras,
    of_file: BTreeMap<String, String>,
    root: PathBuf,
}

impl Setup {
    pub(super) fn new(variables: BTreeMap<String, String>, root: &Path) -> Result<Self, String> {
        let mut setup =
            Self { variables, file: None, extras: Extras::default(), of_file: BTreeMap::new(), root: root.into() };
        let has_content = |file: &PathBuf| fs::metadata(file).is_ok_and(|file| file.len() > 0);
        setup.file = FILES.iter().map(|file| setup.path(file)).find(has_content);
        if setup.file.is_some() {
            let alone = Sources { file: setup.file.clone(), ..Sources::default() };
            setup.of_file = given(&alone).map_err(|error| error.to_string())?;
        }
        Ok(setup)
    }

    /// What the broker starts with.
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

    /// Whether a variable has a name that only bitnami's image knows.
    pub(super) fn is_for_bitnami(&self) -> bool {
        self.variables.keys().any(|name| environment::is_of_bitnami(name))
    }

    /// Where a file of the container is. Tests have a root of their own.
    pub(super) fn path(&self, file: &str) -> PathBuf {
        file.strip_prefix('/').map_or_else(|| file.into(), |below| self.root.join(below))
    }

    /// The text of a file without the line ends behind it, as `$(cat file)` gives it.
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

fn sets(name: &str, value: &str, key: &str) -> bool {
    environment::key(name, value).as_deref() == Some(key)
}
