//! `milena recover-partitions`: for each partition that needs an operator, shows the recovery option that loses the
//! fewest records. With `--yes`, executes it.
//!
//! Kafka has no such tool. One broker makes all plans (`milena_integrity::recovery`), and checks each again before it acts.

mod text;

use std::cell::{Cell, RefCell};
use std::hash::{DefaultHasher, Hasher as _};

use futures_util::future::{join_all, try_join_all};
use milena_client::recovery::{Condition, PartitionState, Plan, Request, Response, Way};
use milena_client::{Client, Error};
use milena_protocol::TopicPartition;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value};
use crate::shell::{End, Shell};

pub(super) const OPTIONS: [Opt; 6] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["topic"], "name", "Only the partitions of this topic."),
    value(&["partition"], "index", "Only this partition of the topic."),
    flag(&["yes"], "Run the plans, and accept their losses. Without it, nothing is changed."),
    value(&["plan"], "id", "With --yes: change nothing unless the plans are still those that were shown with this id."),
];

/// Partitions that are planned or recovered at once, each on its own connection.
const CONNECTIONS: usize = 8;
/// Maximum partitions that are shown with their replicas. The others get one line each.
const DETAILS_MAX: usize = 50;

/// A partition that needs recovery.
struct Waiting {
    name: TopicPartition,
    state: PartitionState,
    plan: Plan,
}

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "Shows each partition that has no leader or an incomplete replica, with the way out that loses least. \
        Exits with 0 only if no partition waits, or if all were recovered. Requires the Alter permission on the cluster.";
    let options = Options::parse(purpose, &OPTIONS, arguments)?;
    options.refuse_words()?;
    let topic = options.value("topic")?;
    let index: Option<i32> = options.parsed("partition")?;
    if index.is_some() && topic.is_none() {
        return Err(options.usage("--partition needs --topic."));
    }
    if options.has("plan") && !options.has("yes") {
        return Err(options.usage("--plan needs --yes."));
    }

    let mut clients = (0..CONNECTIONS).map(|_| shell.client(&options)).collect::<Result<Vec<_>, _>>()?;
    let (broker, mut names) = list(&mut clients[0], topic).await?;
    if let Some((topic, index)) = topic.zip(index) {
        names = vec![TopicPartition::new(topic, index)];
    }
    let waiting = plan_all(&mut clients, broker, &names, shell).await?;
    if waiting.is_empty() {
        return Err(End::said("No partition is waiting."));
    }

    for (position, partition) in waiting.iter().enumerate() {
        shell.say(if position < DETAILS_MAX { text::details(partition) } else { text::summary(partition) });
    }
    if waiting.len() > DETAILS_MAX {
        shell.say("To see the replicas of one partition, add --topic and --partition.");
    }
    shell.flush();

    let executable: Vec<&Waiting> = waiting.iter().filter(|it| it.plan.way.is_executable()).collect();
    let id = id_of(&executable);
    if !options.has("yes") {
        return Err(End::failed_aloud(text::offer(waiting.len(), &executable, &id)));
    }
    if options.value("plan")?.is_some_and(|accepted| accepted != id) {
        return Err(End::failed_aloud(text::CHANGED));
    }

    let recovered = execute_all(&mut clients, broker, &executable, shell).await;
    let summary = format!("Partitions: {recovered} recovered, {} still waiting.", waiting.len() - recovered);
    Err(if recovered == waiting.len() { End::said(summary) } else { End::failed_aloud(summary) })
}

/// Returns a broker that can make plans, and the waiting partitions.
async fn list(client: &mut Client, only: Option<&str>) -> Result<(i32, Vec<TopicPartition>), End> {
    let names = only.as_slice();
    for (name, found) in client.operation("describeTopics", async |it| it.topics(Some(names), false).await).await? {
        found.map_err(|error| End::failed(format!("Topic {name} cannot be recovered. {}", error.message)))?;
    }

    let brokers: Vec<i32> = client.cluster().await?.nodes.keys().copied().collect();
    let mut reasons = Vec::new();
    for broker in brokers {
        match client.recover(broker, &Request::List).await {
            Ok(Response::Waiting(mut topics)) => {
                topics.retain(|(topic, _)| only.is_none_or(|only| only == topic));
                topics.sort();
                let names = topics.iter().flat_map(|(topic, indexes)| {
                    indexes.iter().map(|index| TopicPartition::new(topic.as_str(), *index))
                });
                return Ok((broker, names.collect()));
            }
            Ok(_) => reasons.push(format!("Broker {broker} did not list the partitions.")),
            Err(error) if error.is_retriable => reasons.push(error.message),
            Err(error) => return Err(End::failed(error.message)),
        }
    }
    Err(End::failed(format!(
        "No broker can make a plan. {} If the brokers run Apache Kafka, the last resort is \
         kafka-leader-election.sh --election-type unclean.",
        reasons.join(" ")
    )))
}

/// Requests a plan for each partition, and omits the partitions that need no recovery.
async fn plan_all(
    clients: &mut [Client],
    broker: i32,
    names: &[TopicPartition],
    shell: &mut Shell,
) -> Result<Vec<Waiting>, End> {
    let next = Cell::new(0);
    let shared = RefCell::new((shell, Vec::new()));
    let work = async |client: &mut Client| {
        while let Some(name) = names.get(next.replace(next.get() + 1)) {
            let response =
                send_request(client, broker, name, None).await.map_err(|error| End::failed(error.message))?;
            let (state, plan) = match response {
                Response::Planned(state, plan) => (state, plan),
                Response::Failed(reason) => return Err(End::failed(format!("{name} has no plan: {reason}"))),
                _ => return Err(End::failed(format!("Broker {broker} did not return a plan for {name}."))),
            };
            let (shell, planned) = &mut *shared.borrow_mut();
            planned.push(Waiting { name: name.clone(), state, plan });
            shell.progress(planned.len() as u64, names.len() as u64, "partitions");
        }
        Ok(())
    };
    try_join_all(clients.iter_mut().map(work)).await?;

    let (_, mut planned) = shared.into_inner();
    planned.retain(|it| !it.needs_nothing());
    planned.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(planned)
}

/// Executes the plans. Starts no further plan once a partition has changed or failed. Returns the number of recovered
/// partitions.
async fn execute_all(clients: &mut [Client], broker: i32, partitions: &[&Waiting], shell: &mut Shell) -> usize {
    let next = Cell::new(0);
    let recovered = Cell::new(0);
    let shell = RefCell::new(shell);
    let work = async |client: &mut Client| {
        while let Some(Waiting { name, plan, .. }) = partitions.get(next.replace(next.get() + 1)) {
            let response = send_request(client, broker, name, Some(plan.clone())).await;
            let response = response.unwrap_or_else(|error| Response::Failed(error.message));
            match response {
                Response::Done { leader: Some(_), needs_next_plan: false, .. } => recovered.set(recovered.get() + 1),
                Response::Done { .. } => {}
                _ => next.set(partitions.len()),
            }

            let mut shell = shell.borrow_mut();
            shell.say(text::outcome(name, &response));
            shell.flush();
        }
    };
    join_all(clients.iter_mut().map(work)).await;
    recovered.get()
}

async fn send_request(
    client: &mut Client,
    broker: i32,
    name: &TopicPartition,
    execute: Option<Plan>,
) -> Result<Response, Error> {
    let topic = name.topic.to_string();
    client.recover(broker, &Request::Partition { id: rand::random(), topic, partition: name.partition, execute }).await
}

/// A hash of these plans, so that `--yes` with `--plan` can reject any other plans.
fn id_of(partitions: &[&Waiting]) -> String {
    let mut hasher = DefaultHasher::new();
    for Waiting { name, plan, .. } in partitions {
        hasher.write(format!("{name} {plan:?}").as_bytes());
    }
    format!("{:08x}", hasher.finish() >> 32)
}

impl Waiting {
    fn needs_nothing(&self) -> bool {
        let is_incomplete = |condition: &Condition| matches!(condition, Condition::Read(log) if !log.is_complete());
        let has_incomplete = self.state.replicas.iter().any(|replica| is_incomplete(&replica.condition));
        self.state.leader.is_some() && self.plan.way == Way::Wait && !has_incomplete
    }
}
