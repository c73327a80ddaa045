//! A cluster changes its program several times, under living clients.
//!
//! Each stage adds, changes and deletes metadata and records, and leaves transactions open. The next program must describe and
//! serve exactly the same.

use std::{collections::BTreeSet, fs, path::Path};

use kafka_protocol::messages::InitProducerIdRequest;

use super::{
    clients::Clients,
    site::{
        KRAFT_AUTHORIZER, Quorum,
        Side::{self, Kafka, Milena},
        Site,
    },
};
use crate::{
    Outcome,
    cluster::Release,
    mirroring::program::tool,
    raw::Connection,
    undelete,
    zookeeper::setup::{require, until},
};

/// Only Milena shows this feature.
const OWN_FEATURE: &str = "feature milena.version";
/// The first word of each kind of line in a description.
const KINDS: [&str; 8] = ["cluster", "acl", "quota", "offset", "topic", "config", "end", "record"];
const KINDS_WITH_SCRAM: [&str; 3] = ["user", "login", "token"];
/// Lines of a description with share groups, and with a streams group.
const OF_SHARE_GROUPS: [&str; 3] = ["group workers Share", "group readers Share", "share jobs-0"];
const OF_STREAMS_GROUP: [&str; 2] = ["group word-count Streams", "subtopology"];
const CONSENT: &str = "adoption.from.zookeeper=true";

pub(super) fn round_trip(site: &mut Site) -> Outcome {
    Trip::begin(site, Kafka)?.there_and_back(Site::stop)
}

pub(super) fn with_share_groups(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Kafka)?;
    trip.add_share_groups()?;
    trip.there_and_back(Site::stop)
}

pub(super) fn with_streams(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Kafka)?;
    trip.clients.add_streams(trip.site, "classic")?;
    trip.there_and_back(Site::stop)
}

pub(super) fn killed(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Kafka)?;
    trip.clients.add_streams(trip.site, "classic")?;
    trip.there_and_back(|site, all| {
        all.iter().try_for_each(|id| until_log_starts_are_stored(&site.node(*id).data_dir()))?;
        site.kill(all)
    })
}

/// In both programs, deleted records return after a kill unless a checkpoint has the new log start. Each stage deletes a record in
/// the topic of the stage before.
fn until_log_starts_are_stored(dir: &Path) -> Outcome {
    let mut stages = (0..).take_while(|stage| dir.join(format!("kept-{}-0", stage + 1)).exists());
    stages.try_for_each(|stage| {
        let (file, line) = (dir.join("log-start-offset-checkpoint"), format!("kept-{stage} 0 1"));
        until(|| require(fs::read_to_string(&file)?.contains(&line), &format!("\"{line}\" in {}", file.display())))
    })
}

/// The metadata log begins with a snapshot. Kafka looks for old segments once a minute. Share groups and a streams group move, too.
pub(super) fn trimmed(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Kafka)?;
    trip.clients.add_streams(trip.site, "streams")?;
    trip.has_streams_group = true;
    trip.add_share_groups()?;

    let first = trip.site.node(1).data_dir().join("__cluster_metadata-0/00000000000000000000.log");
    until(|| require(!first.exists(), "Kafka deletes the first segment"))?;
    trip.there_and_back(Site::stop)
}

pub(super) fn from_milena(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Milena)?;
    trip.switch(Kafka, release_with_a_kept_topic)?;
    trip.switch(Milena, Site::stop)?;
    trip.finish()
}

fn release_with_a_kept_topic(site: &mut Site, all: &[usize]) -> Outcome {
    tool(site, "topics --create --topic mistake")?;
    site.until_whole(&["mistake"])?;
    tool(site, "topics --delete --topic mistake")?;
    all.iter().try_for_each(|id| undelete::until_kept(&site.node(*id).data_dir(), "mistake"))?;

    site.stop(all)?;
    site.release(all, "release")?;
    require(all.iter().any(|id| site.said(*id).contains("mistake")), "the release names the kept topic")
}

/// The way back leads to Kafka 4 with KRaft.
pub(super) fn from_zookeeper(site: &mut Site) -> Outcome {
    let mut trip = Trip::begin(site, Kafka)?;
    trip.switch(Milena, |site, all| {
        site.stop(all)?;
        site.without_change(all, |site| {
            site.launch(Milena, all)?;
            all.iter().try_for_each(|id| site.require_end(*id, 1, CONSENT))?;
            require(site.said(1).contains("KRaft"), "the request for consent names the way back")
        })?;
        all.iter().try_for_each(|id| site.node(*id).add_settings(&format!("{CONSENT}\n")))?;
        site.without_change(all, |site| all.iter().try_for_each(|id| site.beside(*id, "adopt --dry-run", 0)))
    })?;

    trip.switch(Kafka, |site, all| {
        site.stop(all)?;
        kafka_does_not_start(site, all)?;
        site.release(all, "release")?;
        site.layout.release = Release::V4_4_0;
        all.iter().try_for_each(|id| change_file_to_kraft(site, *id))
    })?;
    trip.finish()
}

/// Takes over the settings that the release has printed.
fn change_file_to_kraft(site: &Site, id: usize) -> Outcome {
    let (file, said) = (fs::read_to_string(site.node(id).properties())?, site.said(id));
    let is_setting = |line: &&str| line.split_once('=').is_some_and(|(key, _)| !key.contains(' '));
    let kept = file.lines().filter(|line| !line.contains("zookeeper"));
    let lines: Vec<_> = kept.chain(said.lines().map(str::trim).filter(is_setting)).chain([KRAFT_AUTHORIZER]).collect();
    Ok(fs::write(site.node(id).properties(), lines.join("\n"))?)
}

pub(super) fn kafka_does_not_start(site: &mut Site, ids: &[usize]) -> Outcome {
    site.without_change(ids, |site| {
        site.launch(Kafka, ids)?;
        ids.iter().try_for_each(|id| site.require_end(*id, 1, "in-use-by-milena"))
    })
}

/// Kafka writes all the time, so it stands still for the comparison.
fn dry_run_beside_kafka(site: &mut Site, id: usize) -> Outcome {
    site.beside(id, "adopt --dry-run", 0)?;
    site.node(id).freeze()?;
    site.node(id).until_still()?;
    site.without_change(&[id], |site| site.beside(id, "adopt --dry-run", 0))?;
    site.node(id).thaw()
}

pub(super) struct Trip<'a> {
    pub(super) site: &'a mut Site,
    pub(super) clients: Clients,
    side: Side,
    /// The number of switches so far.
    stage: usize,
    highest_producer_id: i64,
    /// Whether the cluster began with the feature levels of Kafka 4.4. It then has networks in its ACLs, and dead letters.
    has_newest_levels: bool,
    has_share_groups: bool,
    has_streams_group: bool,
}

impl<'a> Trip<'a> {
    fn begin(site: &'a mut Site, side: Side) -> Outcome<Self> {
        if side == Kafka {
            site.format()?;
        }
        site.start(side, &site.all())?;
        Self::on_running(site, side)
    }

    /// `side` is the program of the controllers.
    pub(super) fn on_running(site: &'a mut Site, side: Side) -> Outcome<Self> {
        let clients = Clients::start(site)?;
        let has_newest_levels = site.layout.release == Release::V4_4_0;
        Ok(Self {
            site,
            clients,
            side,
            stage: 0,
            highest_producer_id: -1,
            has_newest_levels,
            has_share_groups: false,
            has_streams_group: false,
        })
    }

    /// The consumer of `readers` lives through all switches. That of `workers` comes in each stage, and leaves some records.
    pub(super) fn add_share_groups(&mut self) -> Outcome {
        if self.has_newest_levels {
            self.clients.ask("set-up-dead-letters", self.stage)?;
        }
        self.has_share_groups = true;
        self.clients.add_share_consumer(self.site)
    }

    /// From Kafka to Milena, to the same Kafka, and to Milena again.
    fn there_and_back(mut self, stop: fn(&mut Site, &[usize]) -> Outcome) -> Outcome {
        self.switch(Milena, |site, all| {
            all.iter().try_for_each(|id| dry_run_beside_kafka(site, *id))?;
            stop(site, all)
        })?;
        self.switch(Kafka, |site, all| {
            stop(site, all)?;
            all.iter().try_for_each(|id| site.require_no_errors(*id))?;
            kafka_does_not_start(site, all)?;
            site.without_change(all, |site| all.iter().try_for_each(|id| site.beside(*id, "release --dry-run", 0)))?;
            site.release(all, "release")
        })?;
        self.switch(Milena, stop)?;
        self.finish()
    }

    /// Works with the running program, ends it with `between`, and starts the next one.
    pub(super) fn switch(&mut self, to: Side, between: impl FnOnce(&mut Site, &[usize]) -> Outcome) -> Outcome {
        let (all, what) = (self.site.all(), format!("from {:?} to {to:?}", self.side));
        self.change(&what, |trip| {
            trip.check_producer_ids()?;
            between(trip.site, &all)?;
            if trip.side == Kafka {
                trip.clients.after_kafka_has_stopped()?;
            }
            trip.side = to;
            trip.site.start(to, &all)
        })
    }

    /// Works, and then runs `step` with open transactions. Clients must see the same cluster afterwards.
    pub(super) fn change(&mut self, what: &str, step: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        let what = format!("switch {} {what}", self.stage + 1);
        self.work().map_err(|error| format!("before {what}: {error}"))?;

        let steps = || {
            self.clients.open_transactions(self.stage)?;
            let before = self.describe()?;
            step(self)?;

            let after = self.describe()?;
            let (lost, new): (Vec<_>, Vec<_>) =
                (before.difference(&after).collect(), after.difference(&before).collect());
            require(before == after, &format!("the same description, but lost: {lost:#?}, new: {new:#?}"))?;
            self.clients.end_transactions(self.stage)
        };
        steps().map_err(|error| format!("{what}: {error}"))?;
        self.stage += 1;
        Ok(())
    }

    fn work(&mut self) -> Outcome {
        if self.has_newest_levels {
            self.clients.ask("deny", self.stage)?;
        }
        self.clients.ask("change", self.stage)?;
        self.site.until_whole(&[&format!("kept-{}", self.stage)])?;
        if self.site.has_scram() {
            self.clients.ask("token", self.stage)?;
        }
        self.clients.ask("fill", self.stage)?;
        if self.has_share_groups {
            self.clients.ask("share", self.stage)?;
            if self.has_newest_levels {
                self.clients.until_dead_letter(self.stage)?;
            }
        }
        self.clients.until_progress()?;
        self.site.until_whole(&[])
    }

    /// No broker gives out an id from before the last switch.
    fn check_producer_ids(&mut self) -> Outcome {
        let ids = self.site.running_brokers().into_iter().map(|id| until(|| new_producer_id(self.site, id)));
        let ids = ids.collect::<Outcome<Vec<_>>>()?;
        let are_new = ids.iter().all(|id| *id > self.highest_producer_id);
        require(are_new, &format!("producer ids above {}, not {ids:?}", self.highest_producer_id))?;
        self.highest_producer_id = ids.into_iter().max().ok_or("no broker")?;
        Ok(())
    }

    /// The lines that both programs must agree on.
    fn describe(&mut self) -> Outcome<BTreeSet<String>> {
        let mut lines: BTreeSet<String> = self.clients.ask("describe", self.stage)?.into_iter().collect();
        let mut kinds = KINDS.to_vec();
        kinds.extend(KINDS_WITH_SCRAM.into_iter().filter(|_| self.site.has_scram()));
        if self.has_newest_levels {
            lines.extend(self.clients.ask("denied", self.stage)?);
            kinds.push("denied");
        }
        if self.has_share_groups {
            lines.extend(self.clients.ask("groups", self.stage)?);
            kinds.extend(OF_SHARE_GROUPS);
        }
        kinds.extend(OF_STREAMS_GROUP.into_iter().filter(|_| self.has_streams_group));
        for kind in kinds {
            require(lines.iter().any(|line| line.starts_with(kind)), &format!("a line \"{kind}\" in {lines:#?}"))?;
        }

        if self.site.layout.quorum == Quorum::ZooKeeper {
            // Kafka describes the users in ZooKeeper by their encoded names, although they log in with the plain ones.
            let decoded =
                |line: &String| if line.starts_with("user") { line.replace("%40", "@") } else { line.clone() };
            lines = lines.iter().filter(|line| !line.starts_with("feature")).map(decoded).collect();
        }
        if self.site.all().into_iter().any(|id| self.site.side(id) == Some(Milena)) {
            lines.retain(|line| !line.starts_with(OWN_FEATURE));
        }
        Ok(lines)
    }

    pub(super) fn finish(mut self) -> Outcome {
        self.work().and_then(|()| self.check_producer_ids()).map_err(|error| format!("in the last stage: {error}"))?;
        self.clients.finish()?;
        if self.side == Milena { self.site.stop(&self.site.all()) } else { Ok(()) }
    }
}

fn new_producer_id(site: &Site, id: usize) -> Outcome<i64> {
    let request = InitProducerIdRequest::default().with_transactional_id(None);
    let answer = Connection::open(&site.node(id).bootstrap())?.call(1, &request)?.response().ok_or("no answer")?;
    require(answer.error_code == 0, &format!("a producer id: {answer:?}"))?;
    Ok(answer.producer_id.0)
}
