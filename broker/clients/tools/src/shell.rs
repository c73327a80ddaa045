//! The environment of a tool: standard output, and the client that its options describe.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io::{self, BufWriter, StdoutLock, Write},
};

use milena_client::{Client, Servers, Settings, addresses, properties::Properties};

pub(crate) use crate::end::End;
use crate::{
    options::{Deprecation, Options},
    progress::Progress,
};

type Keys = BTreeMap<String, String>;

/// The broker's functions for reading properties, which the tools share.
#[derive(Debug, Clone, Copy)]
pub struct PropertyRules {
    /// Reads a file's keys and values.
    pub parse: fn(&[u8]) -> Result<Keys, String>,
    /// Replaces references such as `${file:path:key}` with the values from `config.providers`.
    pub resolve: fn(&mut Keys) -> Result<(), String>,
}

/// Standard output, and the functions that read the properties of a client.
pub(crate) struct Shell {
    stdout: BufWriter<StdoutLock<'static>>,
    progress: Progress,
    rules: PropertyRules,
}

impl Shell {
    pub(crate) fn new(rules: PropertyRules) -> Self {
        Self { stdout: BufWriter::new(io::stdout().lock()), progress: Progress::new(), rules }
    }

    /// A shell for a test that reads no properties file.
    #[cfg(test)]
    pub(crate) fn without_files() -> Self {
        Self::new(PropertyRules { parse: |_| unreachable!("the test names no file"), resolve: |_| Ok(()) })
    }

    /// Prints a line, or several.
    pub(crate) fn say(&mut self, text: impl Display) {
        self.progress.erase();
        // The reader may have closed the pipe, as `head` does.
        let _ = writeln!(self.stdout, "{text}");
    }

    /// Flushes standard output, and then prints a line on standard error.
    pub(crate) fn complain(&mut self, text: impl Display) {
        self.flush();
        let _ = writeln!(io::stderr(), "{text}");
    }

    /// Flushes standard output.
    pub(crate) fn flush(&mut self) {
        self.progress.erase();
        let _ = self.stdout.flush();
    }

    /// Shows a progress line on a terminal, until the next output.
    pub(crate) fn progress(&mut self, done: u64, total: u64, unit: &str) {
        self.progress.show(done, total, unit);
    }

    /// Standard output, for a tool that prints bytes or must notice that the reader is gone.
    pub(crate) fn output(&mut self) -> &mut impl Write {
        &mut self.stdout
    }

    /// Replaces deprecated options, the first of each pair, and prints a notice for each one that was given.
    pub(crate) fn rename(
        &mut self,
        options: &mut Options,
        pairs: &[(&str, &str)],
        words: Deprecation,
    ) -> Result<(), End> {
        for (old, new) in pairs {
            if let Some(notice) = options.rename(old, new, words)? {
                self.say(notice);
            }
        }
        self.flush();
        Ok(())
    }

    /// The keys of the file that this option names, if it was given.
    pub(crate) fn file_of(&self, options: &Options, option: &str) -> Result<Properties, End> {
        Ok(Properties(options.value(option)?.map(|file| self.properties(file)).transpose()?.unwrap_or_default()))
    }

    /// The keys of the file that the option `file` names, overridden by each `key=value` of the option `pairs`.
    pub(crate) fn merged(&self, options: &Options, file: &str, pairs: &str) -> Result<Properties, End> {
        let mut merged = self.file_of(options, file)?;
        merged.set_pairs(options.values(pairs));
        Ok(merged)
    }

    /// A client for the brokers of `--bootstrap-server`.
    pub(crate) fn client(&self, options: &Options) -> Result<Client, End> {
        let list = options.required("bootstrap-server")?;
        self.client_of(options, list, Servers::Brokers)
    }

    /// A client for the servers of `--bootstrap-server` or `--bootstrap-controller`.
    pub(crate) fn client_of_either(&self, options: &Options) -> Result<Client, End> {
        match (options.value("bootstrap-server")?, options.value("bootstrap-controller")?) {
            (Some(list), None) => self.client_of(options, list, Servers::Brokers),
            (None, Some(list)) => self.client_of(options, list, Servers::Controllers),
            (Some(_), Some(_)) => {
                Err(options.usage("You cannot specify both --bootstrap-controller and --bootstrap-server."))
            }
            (None, None) => Err(options.usage("You must specify either --bootstrap-controller or --bootstrap-server.")),
        }
    }

    fn client_of(&self, options: &Options, list: &str, servers: Servers) -> Result<Client, End> {
        let mut properties = self.file_of(options, "command-config")?;
        self.resolve(&mut properties.0)?;
        new_client(options, &properties, list, servers)
    }

    /// A client with these settings, for the brokers of `--bootstrap-server` or else of `bootstrap.servers`. It replaces
    /// the references in `properties`.
    pub(crate) fn client_with(&self, options: &Options, properties: &mut Properties) -> Result<Client, End> {
        self.resolve(&mut properties.0)?;
        let list = options.value("bootstrap-server")?.or(properties.get("bootstrap.servers")).unwrap_or_default();
        new_client(options, properties, list, Servers::Brokers)
    }

    /// Replaces the references in all values. A provider and its references may come from different options.
    pub(crate) fn resolve(&self, keys: &mut BTreeMap<String, String>) -> Result<(), End> {
        (self.rules.resolve)(keys).map_err(End::failed)
    }

    /// The keys and values of a properties file.
    pub(crate) fn properties(&self, file: &str) -> Result<BTreeMap<String, String>, End> {
        let bytes = std::fs::read(file).map_err(|error| End::failed(format!("{file}: {error}")))?;
        (self.rules.parse)(&bytes).map_err(|error| End::failed(format!("{file}: {error}")))
    }
}

fn new_client(options: &Options, properties: &Properties, list: &str, servers: Servers) -> Result<Client, End> {
    let settings = Settings::read(&properties.0)?;
    if options.names_ensemble {
        return Ok(Client::through_zookeeper(settings, list, warn));
    }
    Ok(Client::new(settings, addresses(list)?, servers, warn))
}

/// Prints the warning of a client.
pub(crate) fn warn(line: &str) {
    let _ = writeln!(io::stderr(), "WARN {line}");
}
