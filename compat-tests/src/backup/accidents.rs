//! An exactly-once Streams application with Avro schemas runs through an accident and a restore.
//!
//! The [`Operator`] types one command, and then does only what the tool prints. Afterwards the input must have all
//! orders of the last healthy point, and the application's counts must equal its input.

use std::{fs, ops::Range, path::Path, process::Command};

use super::{
    command::{self, Backup},
    shop::{APPLICATION_ID, Clients, Record, Shop},
};
use crate::{
    Outcome,
    mirroring::{
        pair::Pair,
        program::{Running, tool},
        topics::{self, ORDERS},
    },
    moving::site::Site,
    schemas::registry::Registry,
    testbed::nodes::until,
    zookeeper::setup::require,
};

/// Advice that needs more commands leads in a circle.
const COMMANDS_MAX: usize = 12;
const SOURCE_SETTINGS: &str = "auto.create.topics.enable=true\n\
    num.partitions=2\n\
    log.initial.task.delay.ms=0\n\
    log.retention.check.interval.ms=200\n";

/// The input is deleted, and its producer creates it again. The newest point has the new topic.
pub(super) fn deleted_topic(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    lose_input(pair, backup, |site, clients| {
        let id = topics::describe(site, ORDERS)?.topics[0].topic_id;
        tool(site, "topics --delete --topic orders")?;
        until("the producer creates the topic again", || {
            require(topics::describe(site, ORDERS)?.topics[0].topic_id != id, "another topic id")
        })?;
        clients.pause()
    })
}

/// A wrong retention deletes all orders. The newest point has the empty topic, with that retention.
pub(super) fn wrong_retention(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    lose_input(pair, backup, |site, clients| {
        clients.pause()?;
        tool(site, "configs --alter --topic orders --add-config retention.ms=1")?;
        until("retention deletes the orders", || {
            require(topics::offsets(site, ORDERS)?.iter().all(Range::is_empty), "empty logs")
        })
    })
}

/// Only the store and the application's local state survive.
pub(super) fn lost_cluster(pair: &mut Pair, backup: &Backup<'_>) -> Outcome {
    let registry = Registry::add_to(&pair.target)?.remove(0);
    let (shop, mut clients, _) = start(pair)?;
    // The application purges records between the two points, which the backup therefore never sees.
    save_healthy(&pair.source, backup, &mut clients)?;
    let saved = save_healthy(&pair.source, backup, &mut clients)?;
    clients.work(&pair.source)?;
    clients.stop()?;
    pair.source.kill(&[1])?;

    let site = &pair.target;
    Operator::new(site, &shop, None).restore(backup, &command::restore(site))?;
    require_recovered(site, &registry, &shop, &saved)
}

/// `accident` begins with a running producer, and ends with a paused one.
fn lose_input(pair: &mut Pair, backup: &Backup<'_>, accident: fn(&Site, &mut Clients) -> Outcome) -> Outcome {
    let (shop, mut clients, registry) = start(pair)?;
    let site = &pair.source;
    let saved = save_healthy(site, backup, &mut clients)?;
    // The offsets, the changelog and the local state become newer than the point.
    clients.work(site)?;
    accident(site, &mut clients)?;
    backup.save(site)?;
    clients.send()?;

    Operator::new(site, &shop, Some(clients))
        .restore(backup, &format!("{} --topics orders", command::restore(site)))?;
    require_recovered(site, &registry, &shop, &saved)
}

/// Starts both clusters, and the clients at the source. Also returns the source's registry.
fn start(pair: &mut Pair) -> Outcome<(Shop, Clients, Registry)> {
    let registry = Registry::add_to(&pair.source)?.remove(0);
    pair.source.node(1).add_settings(SOURCE_SETTINGS)?;
    pair.boot()?;
    let shop = Shop::prepare(pair)?;
    let clients = shop.start(&pair.source, &registry, 1)?;
    Ok((shop, clients, registry))
}

/// Lets the application count new orders, and makes a point. Returns all orders in it.
fn save_healthy(site: &Site, backup: &Backup<'_>, clients: &mut Clients) -> Outcome<Vec<Record>> {
    clients.work(site)?;
    let orders = clients.settle()?;
    let point = backup.save(site)?;
    require(point.atomic && point.lost_offsets == 0, &format!("an atomic point without lost offsets: {point:?}"))?;
    Ok(orders)
}

/// The producer comes back with a new schema, which must not get the id of a saved one.
fn require_recovered(site: &Site, registry: &Registry, shop: &Shop, saved: &[Record]) -> Outcome {
    let mut clients = shop.start(site, registry, 2)?;
    clients.work(site)?;
    let (new, old): (Vec<_>, Vec<_>) = clients.settle()?.into_iter().partition(|order| order.note.is_some());
    require(old == saved, &format!("the {} orders of the point, not {} others", saved.len(), old.len()))?;
    require(!new.is_empty(), "orders with the new schema")
}

/// Follows the output of `milena backup restore`, and knows nothing else.
struct Operator<'a> {
    milena: &'a Path,
    shop: &'a Shop,
    /// `None` if they are stopped.
    clients: Option<Clients>,
    /// Each command with its output.
    transcript: Vec<String>,
}

impl<'a> Operator<'a> {
    fn new(site: &'a Site, shop: &'a Shop, clients: Option<Clients>) -> Self {
        Self { milena: &site.tools.milena, shop, clients, transcript: Vec::new() }
    }

    fn restore(mut self, backup: &Backup<'_>, words: &str) -> Outcome {
        let outcome = self.follow(&mut backup.command(words, str::to_owned)?);
        let outcome = outcome.and_then(|()| require(self.clients.is_none(), "the output says to stop the clients"));
        outcome.map_err(|error| format!("{error}\n{}", self.transcript.join("\n")).into())
    }

    /// Runs a command, and then those that it advises.
    fn follow(&mut self, command: &mut Command) -> Outcome {
        require(self.transcript.len() < COMMANDS_MAX, "the advice ends")?;
        // An application that has failed stays in its group until its session expires.
        let (has_succeeded, printed) = until("the groups have no members", || {
            let (has_succeeded, printed) = Running::start(command)?.ends()?;
            require(!printed.contains("and repeat the command"), &printed).map(|()| (has_succeeded, printed))
        })?;
        self.transcript.push(format!("{command:?}\n{printed}"));

        // A refusal offers alternatives. The operator wants the topic back under its name, or else takes the first.
        let (advice, count) = match printed.split_once("To replace the topic") {
            Some((_, replacement)) => (replacement, usize::MAX),
            None => (printed.as_str(), if has_succeeded { usize::MAX } else { 1 }),
        };
        require(has_succeeded || advice.contains("\n  milena "), "a refusal advises a command")?;
        if advice.contains("stop all producers and consumers") {
            self.clients.take().map_or(Ok(()), Clients::stop)?;
        }
        for words in advice.lines().filter_map(|line| line.strip_prefix("  milena ")).take(count) {
            self.follow(Command::new("sh").args(["-c", &format!("\"$0\" {words}")]).arg(self.milena))?;
        }

        let state = self.shop.state_dir.join(APPLICATION_ID);
        let is_named = advice.contains(&format!("delete their local state on every instance: {APPLICATION_ID}."));
        if is_named && state.exists() {
            fs::remove_dir_all(state)?;
        }
        Ok(())
    }
}
