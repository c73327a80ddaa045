//! Apache Kafka and Milena side by side: sends each request to both, and reports where their answers differ.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    time::{Duration, Instant},
};

use kafka_protocol::{
    messages::{
        ApiKey, CreateTopicsRequest, DeleteTopicsRequest, DescribeTransactionsRequest,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
    protocol::Request,
};
use serde_json::Value;

use super::{
    comparable::Comparable,
    names::{Names, TOPICS},
    workload::{Brokers, GROUPS, TRANSACTIONAL_PRODUCERS},
};
use crate::{
    Outcome,
    compare::differences,
    debug_json::to_json,
    print_line,
    raw::{
        Answer, Connection,
        groups::{Identity, commit, committed, coordinator_of, offsets_of},
        records,
        requests::list_offsets,
        text, topic_name,
        transactions::{Producer, init},
    },
};

/// Long, because a busy machine must not fail a test.
const PATIENCE: Duration = Duration::from_mins(5);
/// Maximum characters printed of a request or a difference.
const SHOWN_MAX: usize = 2500;

/// The counts of all rounds.
#[derive(Default)]
pub(super) struct Tally {
    /// Requests by API key.
    requests: BTreeMap<i16, u64>,
    /// Requests whose answers differ.
    pub(super) differences: u64,
    /// The fields for which a difference was printed. Further ones are only counted.
    shown: BTreeSet<String>,
}

impl Tally {
    pub(super) fn summary(&self) -> String {
        let by_api: Vec<_> = self.requests.iter().map(|(key, count)| format!("{count} {}", api_name(*key))).collect();
        let all: u64 = self.requests.values().sum();
        format!("\n{all} requests ({}); {} answers differ", by_api.join(", "), self.differences)
    }
}

/// Both brokers during one round.
pub(super) struct Pair<'a> {
    /// Kafka, then Milena.
    sides: [Side; 2],
    tally: &'a mut Tally,
    compared: u64,
    have_diverged: bool,
}

impl<'a> Pair<'a> {
    /// Creates the round's topics on both brokers, and waits for their coordinators.
    pub(super) fn begin(kafka: &str, milena: &str, prefix: &str, tally: &'a mut Tally) -> Outcome<Self> {
        let sides = [Side::begin(kafka, prefix)?, Side::begin(milena, prefix)?];
        Ok(Self { sides, tally, compared: 0, have_diverged: false })
    }

    /// The number of requests so far.
    pub(super) fn compared(&self) -> u64 {
        self.compared
    }

    /// Whether a write had different results, so that later differences would only follow from it.
    pub(super) fn have_diverged(&self) -> bool {
        self.have_diverged
    }

    /// Deletes the round's topics.
    pub(super) fn end(mut self) -> Outcome {
        self.sides.iter_mut().try_for_each(|side| {
            let names = (0..TOPICS.len()).map(|index| topic_name(side.names.topic(index).name));
            let request = DeleteTopicsRequest::default().with_topic_names(names.collect()).with_timeout_ms(300_000);
            side.until(5, &request, |_| true).map(drop)
        })
    }

    fn report(&mut self, api: &str, version: i16, request: &impl Debug, answers: [Value; 2]) {
        self.tally.differences += 1;
        let [kafka, milena] = answers.map(with_described_records);
        let found = differences(&kafka, &milena);
        let path = found.first().into_iter().flat_map(|difference| &difference.path);
        let field: Vec<&str> = path.map(String::as_str).filter(|part| part.parse::<usize>().is_err()).collect();
        if !self.tally.shown.insert(format!("{api} {}", field.join("."))) {
            return;
        }

        let shortened = |text: String| text[..text.floor_char_boundary(SHOWN_MAX)].to_owned();
        let request = shortened(with_described_records(to_json(request)).to_string());
        print_line(&format!("request {}, {api} v{version}: {request}", self.compared));
        for difference in found.iter().take(4) {
            print_line(&format!("    {}", shortened(difference.report("Kafka", "Milena"))));
        }
    }
}

impl Brokers for Pair<'_> {
    fn ask<R: Request<Response: Comparable> + Debug>(
        &mut self,
        version: i16,
        make: impl Fn(&Names) -> R,
    ) -> Outcome<R::Response> {
        self.compared += 1;
        *self.tally.requests.entry(R::KEY).or_default() += 1;
        for side in &mut self.sides {
            side.connection.send(version, &make(&side.names))?;
        }
        let (kafka, milena) = (self.sides[0].receive::<R>(version)?, self.sides[1].receive::<R>(version)?);

        match (&kafka, &milena) {
            (Answer::Response(kafka, 0), Answer::Response(milena, 0)) if kafka == milena => {}
            (Answer::Closed, Answer::Closed) => {}
            _ => {
                let request = make(&self.sides[0].names);
                self.report(&api_name(R::KEY), version, &request, [kafka.to_json(), milena.to_json()]);
                self.have_diverged |= !R::Response::ONLY_READS;
            }
        }
        Ok(kafka.response().unwrap_or_default())
    }

    fn until_markers_are_written(&mut self, producer: usize) -> Outcome {
        self.sides.iter_mut().try_for_each(|side| side.until_transaction_is_settled(producer).map(drop))
    }

    fn is_ongoing(&mut self, producer: usize) -> Outcome<bool> {
        self.sides[0].until_transaction_is_settled(producer)
    }
}

/// One broker.
struct Side {
    address: String,
    connection: Connection,
    names: Names,
}

impl Side {
    fn begin(address: &str, prefix: &str) -> Outcome<Self> {
        let mut side = Self { address: address.to_owned(), connection: connect(address)?, names: Names::new(prefix) };
        side.create_topics()?;

        for index in 0..GROUPS {
            let group = side.names.group(index);
            side.until(3, &coordinator_of(3, &group, 0), |found| found.error_code == 0)?;
            side.until(7, &offsets_of(7, &group, None), |offsets| offsets.error_code == 0)?;
            // Avoids the deviation of `offset_commit/after-one-that-stored-nothing`.
            let who = Identity { group, member_id: String::new(), instance: None, generation: -1 };
            let first = commit(8, &who, side.names.topic(0), vec![committed(0, 0)]);
            side.until(8, &first, |response| response.topics[0].partitions[0].error_code == 0)?;
        }
        for index in 0..TRANSACTIONAL_PRODUCERS {
            side.until(3, &coordinator_of(3, &side.names.transactional_id(index), 1), |found| found.error_code == 0)?;
            side.until_transaction_is_settled(index)?;
        }
        // A new broker has no producer ids to give out yet.
        side.until(4, &init(&Producer::new("")).with_transactional_id(None), |producer| producer.error_code == 0)?;
        Ok(side)
    }

    fn create_topics(&mut self) -> Outcome {
        let topics = TOPICS.iter().zip(&self.names.topics).map(|(plan, (name, _))| {
            let configs = plan.configs.iter().chain(&[("message.timestamp.after.max.ms", "9223372036854775807")]);
            let configs = configs
                .map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value))));
            let topic = CreatableTopic::default().with_name(topic_name(name)).with_configs(configs.collect());
            topic.with_num_partitions(plan.partitions).with_replication_factor(1)
        });
        let request = CreateTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(300_000);
        let created = self.until(7, &request, |_| true)?.topics;

        for (index, plan) in TOPICS.iter().enumerate() {
            let (name, id) = &mut self.names.topics[index];
            let row = created.iter().find(|row| row.name.as_str() == name && row.error_code == 0);
            *id = row.ok_or_else(|| format!("{name} was not created: {created:?}"))?.topic_id;
            let ends: Vec<_> = (0..plan.partitions).map(|partition| (partition, -1)).collect();
            let request = list_offsets(name, &ends);
            self.until(4, &request, |ends| ends.topics[0].partitions.iter().all(|row| row.error_code == 0))?;
        }
        Ok(())
    }

    /// Waits until the coordinator is loaded and has no markers to write for this producer.
    /// Returns whether the transaction is in the state Ongoing.
    fn until_transaction_is_settled(&mut self, producer: usize) -> Outcome<bool> {
        let id = text(&self.names.transactional_id(producer)).into();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![id]);
        let settled = self.until(0, &request, |response| {
            let mut rows = response.transaction_states.iter();
            rows.all(|row| !(14..=16).contains(&row.error_code) && !row.transaction_state.starts_with("Prepare"))
        });
        Ok(settled?.transaction_states.iter().any(|row| row.transaction_state.as_str() == "Ongoing"))
    }

    /// Repeats a request until its response is the expected one.
    fn until<R: Request<Response: Debug>>(
        &mut self,
        version: i16,
        request: &R,
        is_expected: impl Fn(&R::Response) -> bool,
    ) -> Outcome<R::Response> {
        let (give_up, mut pause) = (Instant::now() + PATIENCE, Duration::from_millis(1));
        loop {
            match self.connection.call(version, request)? {
                Answer::Response(response, _) if is_expected(&response) => return Ok(*response),
                Answer::Response(..) if Instant::now() < give_up => std::thread::sleep(pause),
                other => return Err(format!("{} at {}: {}", api_name(R::KEY), self.address, other.to_json()).into()),
            }
            pause = (pause * 2).min(Duration::from_millis(100));
        }
    }

    /// The normalised answer. A connection without one is replaced.
    fn receive<R: Request<Response: Comparable>>(&mut self, version: i16) -> Outcome<Answer<R::Response>> {
        let mut answer = self.connection.receive::<R>(version)?;
        match &mut answer {
            Answer::Response(response, _) => response.normalise(&mut self.names),
            _ => self.connection = connect(&self.address)?,
        }
        Ok(answer)
    }
}

fn with_described_records(mut message: Value) -> Value {
    records::describe_fields(&mut message);
    message
}

fn connect(address: &str) -> Outcome<Connection> {
    let connection = Connection::open(address)?;
    connection.set_answer_timeout(PATIENCE)?;
    Ok(connection)
}

fn api_name(key: i16) -> String {
    ApiKey::try_from(key).map_or_else(|()| key.to_string(), |api| format!("{api:?}"))
}
