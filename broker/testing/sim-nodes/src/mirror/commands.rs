//! Sends ClusterMirrors to the brokers of a cluster, and checks the lag in every description.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use milena_mirror::api::{Change, Diverged, KEY, Progress, Request, Response, Topic};
use milena_mirror::cutover::{CutOver, Step};
use tokio::time::sleep;

use super::pair::{Pair, other};
use crate::client::Client;
use crate::files::PORT;
use crate::host::{COPY, at};
use crate::{network, process, produce};

/// The name of the mirror.
pub(super) const MIRROR: &str = "source";
/// The pattern of all topics.
pub(super) const ALL: &str = ".*";
/// Between two attempts, and between two descriptions.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(300);
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// After so long without an answer of the source, no lag is known.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A client of one cluster, at whatever site it is used.
pub(super) struct Commands {
    pair: Arc<Pair>,
    site: i32,
    client: Client,
    /// The diverged topics of the last description.
    pub(super) diverged: Vec<Diverged>,
}

/// Describes the mirror now and then.
pub(super) async fn watch_lag(pair: Arc<Pair>) {
    let mut commands = Commands::new(&pair, COPY);
    loop {
        sleep(WATCH_PAUSE).await;
        commands.describe().await;
    }
}

impl Commands {
    pub(super) fn new(pair: &Arc<Pair>, site: i32) -> Self {
        Self {
            pair: Arc::clone(pair),
            site,
            client: produce::client(pair.cluster(site).world.brokers),
            diverged: Vec::new(),
        }
    }

    fn brokers(&self) -> RangeInclusive<i32> {
        1..=self.pair.cluster(self.site).world.brokers
    }

    /// Creates the mirror of the other cluster, and starts all topics. It may be repeated.
    pub(super) async fn start(&mut self) {
        self.pair.begin("the mirror starts");
        let source = other(self.site);
        let servers =
            (1..=self.pair.cluster(source).world.brokers).map(|id| format!("{}:{PORT}", network::name(source + id)));
        let config = [
            ("bootstrap.servers".to_owned(), servers.collect::<Vec<_>>().join(",")),
            ("mirror.metadata.refresh.interval.ms".to_owned(), "2000".to_owned()),
        ];
        let create = Request::CreateClusterMirror { mirror: MIRROR.to_owned(), config: config.into() };
        let start = Request::StartMirrorTopics {
            mirror: MIRROR.to_owned(),
            include: vec![ALL.to_owned()],
            exclude: Vec::new(),
        };
        for request in [create, start] {
            while !self.send(&request).await {
                sleep(ASK_AGAIN).await;
            }
        }
    }

    /// One run of `--stop`. Returns true when the topics are stopped, and false when it gives up. Unless it `may_end`, it waits before
    /// `Change::End`.
    pub(super) async fn stop(&mut self, may_end: bool) -> bool {
        let mut steps = CutOver::default();
        loop {
            sleep(ASK_AGAIN).await;
            let topics = self.describe().await;
            let step = steps.next(&topics, process::wall_clock_ms());
            let is_taken = match &step {
                Step::Refresh => self.refresh().await,
                Step::Stop => self.change(ALL, Change::Stop).await,
                Step::End => may_end && self.change(ALL, Change::End).await,
                Step::Wait(_) => true,
                Step::Done => return !topics.is_empty(),
                Step::GiveUp(reason) => {
                    tracing::info!("OPERATOR gives the cut-over up: {reason}");
                    return false;
                }
            };
            if is_taken {
                steps.confirm(&step, &topics, process::wall_clock_ms());
            }
        }
    }

    /// Asks any broker once. Returns whether it confirms the request.
    pub(super) async fn send(&mut self, request: &Request) -> bool {
        self.tell(rand::random_range(self.brokers()), request).await
    }

    /// The same for a change of the topics that match a pattern.
    pub(super) async fn change(&mut self, pattern: &str, change: Change) -> bool {
        let request =
            Request::ChangeMirrorTopics { mirror: MIRROR.to_owned(), topics: vec![pattern.to_owned()], change };
        self.send(&request).await
    }

    /// Asks until the change is confirmed.
    pub(super) async fn insist(&mut self, pattern: &str, change: Change) {
        while !self.change(pattern, change).await {
            sleep(ASK_AGAIN).await;
        }
    }

    /// Returns whether all unfenced brokers have copied their share.
    pub(super) async fn refresh(&mut self) -> bool {
        let request = Request::RefreshClusterMirror { mirror: MIRROR.to_owned() };
        let Some(image) = self.pair.cluster(self.site).image() else { return false };
        for broker in self.brokers() {
            if image.brokers.is_active(broker) && !self.tell(broker, &request).await {
                return false;
            }
        }
        true
    }

    /// The topics in the first answer, each partition with the highest progress that a broker reports.
    pub(super) async fn describe(&mut self) -> Vec<Topic> {
        let request = Request::DescribeClusterMirrors { mirror: None };
        let (mut merged, mut troubles) = (BTreeMap::<String, Topic>::new(), Vec::new());
        self.diverged.clear();
        for broker in self.brokers() {
            let asked_at = process::now();
            let Some(mirror) = self.call(broker, &request).await.ok().and_then(|mut it| it.mirrors.pop()) else {
                continue;
            };
            let silence = asked_at.saturating_sub(*self.pair.linked_at.lock());
            troubles.extend(mirror.errors);
            self.diverged.extend(mirror.diverged);

            for topic in mirror.topics {
                check_lag(broker, &topic, silence);
                let known = merged.entry(topic.name.clone()).or_insert_with(|| topic.clone());
                for (known, partition) in known.partitions.iter_mut().zip(topic.partitions) {
                    if partition.progress.as_ref().map(|it| it.end) > known.progress.as_ref().map(|it| it.end) {
                        known.progress = partition.progress;
                    }
                }
            }
        }

        let topics: Vec<Topic> = merged.into_values().collect();
        *self.pair.description.lock() = format!("at {:.1?}, {troubles:?} and {topics:?}", process::now());
        topics
    }

    async fn tell(&mut self, broker: i32, request: &Request) -> bool {
        let answer = self.call(broker, request).await.map(|answer| answer.topics);
        let text = serde_json::to_string(request).expect("a request can be written");
        tracing::info!("OPERATOR sends {text} to broker {broker}: {answer:?}");
        answer.is_ok()
    }

    async fn call(&mut self, broker: i32, request: &Request) -> Result<Response, String> {
        let body = serde_json::to_vec(request).expect("a request can be written");
        let answer =
            at(self.site, self.client.call_own(broker, KEY, &body)).await.map_err(|error| error.to_string())?;
        let (code, rest) = answer.split_first_chunk().expect("an answer has an error code");
        match i16::from_be_bytes(*code) {
            0 => Ok(serde_json::from_slice(rest).expect("an answer is JSON")),
            code => Err(format!("error {code}: {}", String::from_utf8_lossy(rest))),
        }
    }
}

/// `silence` is the time for which the link between the clusters has been cut.
fn check_lag(broker: i32, topic: &Topic, silence: Duration) {
    let is_founded = |it: &Progress| silence <= SILENCE_MAX && it.source_end.is_some_and(|end| end <= it.end);
    for partition in topic.partitions.iter().filter(|partition| partition.stop_offset.is_none()) {
        assert!(
            partition.progress.as_ref().is_none_or(|it| it.lag_records != Some(0) || is_founded(it)),
            "broker {broker} shows lag 0 in {} after {silence:.1?} without a link: {partition:?}",
            topic.name
        );
    }
}
