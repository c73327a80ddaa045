//! Sends ClusterMirrors to the brokers of the copy, and checks the lag in every description.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use milena_mirror::api::{Answer, Change, KEY, Progress, Request, Topic};
use tokio::time::sleep;

use super::pair::Pair;
use crate::client::Client;
use crate::host::{COPY, at};
use crate::{process, produce};

/// The name of the mirror.
pub(super) const MIRROR: &str = "source";
/// Between two attempts, and between two descriptions.
pub(super) const ASK_AGAIN: Duration = Duration::from_millis(300);
const WATCH_PAUSE: Duration = Duration::from_secs(2);
/// After so long without an answer of the source, no lag is known.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// A client of the copy, at whatever site it is used.
pub(super) struct Commands {
    pair: Arc<Pair>,
    client: Client,
}

/// Describes the mirror now and then.
pub(super) async fn watch_lag(pair: Arc<Pair>) {
    let mut commands = Commands::new(&pair);
    loop {
        sleep(WATCH_PAUSE).await;
        commands.describe().await;
    }
}

impl Commands {
    pub(super) fn new(pair: &Arc<Pair>) -> Self {
        Self { pair: Arc::clone(pair), client: produce::client(pair.copy.world.brokers) }
    }

    /// Asks any broker once. Returns whether it confirms the request.
    pub(super) async fn send(&mut self, request: &Request) -> bool {
        self.tell(rand::random_range(1..=self.pair.copy.world.brokers), request).await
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
        let Some(image) = self.pair.copy.image() else { return false };
        for broker in 1..=self.pair.copy.world.brokers {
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
        for broker in 1..=self.pair.copy.world.brokers {
            let asked_at = process::now();
            let Some(mirror) = self.ask(broker, &request).await.ok().and_then(|mut it| it.mirrors.pop()) else {
                continue;
            };
            let silence = asked_at.saturating_sub(*self.pair.linked_at.lock());
            troubles.extend(mirror.troubles);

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
        let answer = self.ask(broker, request).await.map(|answer| answer.topics);
        let text = serde_json::to_string(request).expect("a request can be written");
        tracing::info!("OPERATOR sends {text} to broker {broker}: {answer:?}");
        answer.is_ok()
    }

    async fn ask(&mut self, broker: i32, request: &Request) -> Result<Answer, String> {
        let body = serde_json::to_vec(request).expect("a request can be written");
        let answer = at(COPY, self.client.ask_own(broker, KEY, &body)).await.map_err(|error| error.to_string())?;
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
