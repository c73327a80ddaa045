//! Runs `milena backup` for one prefix of a store.

use std::{fmt::Write as _, fs, process::Command, thread, time::Duration};

use serde::Deserialize;

use super::proxy::Proxied;
use crate::{
    Outcome, cluster::Tools, mirroring::program::Running, moving::site::Site, testbed::nodes::until_within,
    tiering::store::Store, zookeeper::setup::require,
};

/// Keeps only the newest point, and spares no other object.
pub(super) const PRUNE_ALL: &str = "prune --keep 1ms --min-age 1ms";

const PATIENCE: Duration = Duration::from_mins(3);
/// Between two runs of `list`.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

/// A line of `list --json`.
#[derive(Debug, Deserialize, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) name: String,
    pub(super) atomic: bool,
    pub(super) topics: usize,
    pub(super) partitions: usize,
    pub(super) lost_offsets: i64,
}

pub(super) struct Backup<'a> {
    pub(super) store: &'a Store,
    tools: &'a Tools,
    prefix: String,
}

impl<'a> Backup<'a> {
    pub(super) fn new(tools: &'a Tools, store: &'a Store, name: &str) -> Self {
        Self { store, tools, prefix: format!("{name}/") }
    }

    /// Another backup in the same store.
    pub(super) fn second(&self) -> Self {
        Self { prefix: format!("{}second/", self.prefix), ..*self }
    }

    pub(super) fn launch(&self, words: &str) -> Outcome<Running> {
        self.launch_with(words, str::to_owned)
    }

    /// Starts the command with a changed `--store` file.
    pub(super) fn launch_with(&self, words: &str, change: impl Fn(&str) -> String) -> Outcome<Running> {
        Running::start(&mut self.command(words, change)?)
    }

    pub(super) fn command(&self, words: &str, change: impl Fn(&str) -> String) -> Outcome<Command> {
        let mut settings = format!("rsm.config.key.prefix={}\n", self.prefix);
        for (key, value) in self.store.settings(1).iter().filter(|(key, _)| key.starts_with("rsm.config.")) {
            writeln!(settings, "{key}={value}")?;
        }
        let file = self.store.dir.path().join(format!("{}.properties", rand::random::<u64>()));
        fs::write(&file, change(&settings))?;
        let mut command = Command::new(&self.tools.milena);
        command.args(["backup", "--store"]).arg(file).args(words.split(' '));
        Ok(command)
    }

    /// Starts the command behind a proxy, which holds the requests whose first lines match.
    pub(super) fn launch_held(&self, words: &str, is_held: impl Fn(&str) -> bool + Send + 'static) -> Outcome<Proxied> {
        let endpoint = &self.store.endpoint;
        Proxied::start(endpoint, is_held, |proxy| self.launch_with(words, |file| file.replace(endpoint, proxy)))
    }

    /// The command must succeed. Returns all that it prints.
    pub(super) fn succeeds(&self, words: &str) -> Outcome<String> {
        self.launch(words)?.ends_with(0).map(|(stdout, stderr)| stdout + &stderr)
    }

    /// Writes one point.
    pub(super) fn save(&self, source: &Site) -> Outcome<Point> {
        self.new_point(&run(source))
    }

    /// Runs a command that must add exactly one point.
    pub(super) fn new_point(&self, words: &str) -> Outcome<Point> {
        let before = self.points()?;
        self.succeeds(words)?;
        let mut after = self.points()?;
        let point = after.pop().ok_or("no point is listed")?;
        require(after == before, &format!("one point after {before:?}, not {after:?} and {point:?}"))?;
        Ok(point)
    }

    /// Restores one point, and returns all that the command prints.
    pub(super) fn restore(&self, target: &Site, point: &Point) -> Outcome<String> {
        self.succeeds(&format!("{} --point {}", restore(target), point.name))
    }

    /// Oldest first.
    pub(super) fn points(&self) -> Outcome<Vec<Point>> {
        let printed = self.launch("list --json")?.succeeds()?;
        Ok(printed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// Waits until a running backup has written so many further points that match, and returns the last.
    pub(super) fn next_points(
        &self,
        running: &mut Running,
        count: usize,
        matches: fn(&Point) -> bool,
    ) -> Outcome<Point> {
        let before = self.points()?.len();
        until_within(PATIENCE, "further points", || {
            thread::sleep(LOOK_AGAIN);
            if let Err(ended) = running.require_running() {
                return Ok(Err(ended));
            }
            let mut new: Vec<_> = self.points()?.into_iter().skip(before).collect();
            let what = format!("{count} that match in {new:?}");
            new.retain(matches);
            require(new.len() >= count, &what).map(|()| Ok(new.swap_remove(count - 1)))
        })?
    }

    /// The names of the objects that contain this text, in order.
    pub(super) fn objects(&self, part: &str) -> Outcome<Vec<String>> {
        let mut names = self.store.names(part)?;
        names.retain(|name| name.starts_with(&format!("{}backup/", self.prefix)));
        names.sort();
        Ok(names)
    }
}

/// The words that write one point of a cluster.
pub(super) fn run(source: &Site) -> String {
    format!("run --bootstrap-server {}", source.bootstrap())
}

/// The words that restore the newest point into a cluster.
pub(super) fn restore(target: &Site) -> String {
    format!("restore --bootstrap-server {}", target.bootstrap())
}
