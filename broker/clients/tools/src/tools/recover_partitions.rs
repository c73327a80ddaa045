//! `milena recover-partitions`: for each partition that needs an operator, shows the recovery option that loses the
//! fewest records. With `--yes`, executes it.
//!
//! Kafka has no such tool. One broker makes all plans (`milena_integrity::recovery`), and checks each again before it acts.

mod text;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hasher as _};

use futures_util::future::{join_all, try_join_all};
use kafka_protocol::ResponseError;
use milena_client::recovery::{Condition, PartitionState, Plan, ReplicaLog, Request, Response, Way};
use milena_client::{Client, Error};
use milena_protocol::TopicPartition;

use crate::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Opt, Options, flag, value};
use crate::shell::{End, Shell};

pub(super) const OPTIONS: [Opt; 7] = [
    BOOTSTRAP_SERVER,
    COMMAND_CONFIG,
    value(&["topic"], "name", "Only the partitions of this topic."),
    value(&["partition"], "index", "Only this partition of the topic."),
    flag(&["yes"], "Run the plans, and accept their losses. Without it, nothing is changed."),
    value(&["plan"], "id", "With --yes: change nothing unless the plans are still those that were shown with this id."),
    value(&["without-broker"], "id", "Give up this broker although it is starting. May be given several times."),
];

/// Partitions that are planned or recovered at once, each on its own connection.
const CONNECTIONS: usize = 8;
/// Maximum partitions that are shown with their replicas. The others get one line each.
const DETAILS_MAX: usize = 50;

/// The waiting partitions, as the brokers list them.
struct Listed {
    /// A broker that can make plans.
    broker: i32,
    names: Vec<TopicPartition>,
    /// A line for each broker that has sent no list.
    failures: Vec<String>,
}

/// The broker that makes the plans, and the starting brokers that the operator has given up.
struct Planner {
    broker: i32,
    without: Vec<i32>,
}

/// A partition that needs recovery.
struct Waiting {
    name: TopicPartition,
    state: PartitionState,
    plan: Plan,
}

pub(crate) async fn run(arguments: &[String], shell: &mut Shell) -> Result<(), End> {
    let purpose = "Shows each partition that has no leader, an incomplete replica or a lost transaction marker, with the way \
        out that loses least. Exits with 0 only if no partition waits, or if all were recovered. Requires the Alter \
        permission on the cluster.";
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
    let without = options.values("without-broker").into_iter().map(str::parse).collect::<Result<Vec<i32>, _>>();
    let without = without.map_err(|_| options.usage("--without-broker needs the id of one broker."))?;

    let mut clients = (0..CONNECTIONS).map(|_| shell.client(&options)).collect::<Result<Vec<_>, _>>()?;
    let Listed { broker, mut names, failures } = list(&mut clients[0], topic).await?;
    if let Some((topic, index)) = topic.zip(index) {
        names = vec![TopicPartition::new(topic, index)];
    }
    let planner = Planner { broker, without };
    let mut waiting = plan_all(&mut clients, &planner, &names, shell).await?;
    waiting.retain(|it| !it.needs_nothing());
    if waiting.is_empty() && index.is_none() && !failures.is_empty() {
        return Err(End::failed(format!("{}\n{}", failures.join("\n"), text::INCOMPLETE_LIST)));
    }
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

    let recovered = execute_all(&mut clients, &planner, &executable, shell).await;

    let others: Vec<&Waiting> = waiting.iter().filter(|it| !recovered.contains(&it.name)).collect();
    let still_waiting = count_again(&mut clients, &planner, &others, shell).await;
    let summary = format!("Partitions: {} recovered, {still_waiting} still waiting.", waiting.len() - still_waiting);
    Err(if still_waiting == 0 { End::said(summary) } else { End::failed_aloud(summary) })
}

/// Joins the lists of all brokers, because only a partition's leader knows its open transactions.
async fn list(client: &mut Client, only: Option<&str>) -> Result<Listed, End> {
    let names = only.as_slice();
    for (name, found) in client.operation("describeTopics", async |it| it.topics(Some(names), false).await).await? {
        found.map_err(|error| End::failed(format!("Topic {name} cannot be recovered. {}", error.message)))?;
    }

    let mut planner = None;
    let mut waiting = BTreeSet::new();
    let mut failures = Vec::new();
    let mut is_unconfirmed = false;
    let mut refusal = None;
    for (broker, response) in client.list_waiting().await? {
        let reason = match response {
            Ok(Response::Waiting(topics)) => {
                planner = planner.or(Some(broker));
                for (topic, indexes) in topics.iter().filter(|(topic, _)| only.is_none_or(|only| only == topic)) {
                    waiting.extend(indexes.iter().map(|index| TopicPartition::new(topic.as_str(), *index)));
                }
                continue;
            }
            Ok(_) => "its response does not fit the request".to_owned(),
            Err(error) => {
                is_unconfirmed |= error.is(ResponseError::RequestTimedOut);
                if !error.is_retriable {
                    refusal = Some(error.message.clone());
                }
                error.message
            }
        };
        failures.push(format!("Broker {broker} did not list the partitions: {reason}"));
    }

    match (planner, refusal) {
        (Some(broker), _) => Ok(Listed { broker, names: waiting.into_iter().collect(), failures }),
        (None, _) if is_unconfirmed => Err(End::failed(format!("{}\n{}", failures.join("\n"), text::NO_QUORUM))),
        (None, Some(refusal)) => Err(End::failed(refusal)),
        (None, None) if failures.is_empty() => Err(End::failed(text::NO_PLANNER)),
        (None, None) => Err(End::failed(format!("No broker can make a plan.\n{}", failures.join("\n")))),
    }
}

/// Requests a plan for each partition.
async fn plan_all(
    clients: &mut [Client],
    planner: &Planner,
    names: &[TopicPartition],
    shell: &mut Shell,
) -> Result<Vec<Waiting>, End> {
    let next = Cell::new(0);
    let shared = RefCell::new((shell, Vec::new()));
    let work = async |client: &mut Client| {
        while let Some(name) = names.get(next.replace(next.get() + 1)) {
            let response = planner.request(client, name, None).await.map_err(|error| End::failed(error.message))?;
            let (state, plan) = match response {
                Response::Planned(state, plan) => (state, plan),
                Response::Failed(reason) => return Err(End::failed(format!("{name} has no plan: {reason}"))),
                _ => return Err(End::failed(format!("Broker {} did not return a plan for {name}.", planner.broker))),
            };
            let (shell, plans) = &mut *shared.borrow_mut();
            plans.push(Waiting { name: name.clone(), state, plan });
            shell.progress(plans.len() as u64, names.len() as u64, "partitions");
        }
        Ok(())
    };
    try_join_all(clients.iter_mut().map(work)).await?;

    let (_, mut plans) = shared.into_inner();
    plans.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(plans)
}

/// Executes the plans. Starts no further plan once a partition still waits because its plan has changed or failed.
/// Returns the recovered partitions.
async fn execute_all(
    clients: &mut [Client],
    planner: &Planner,
    partitions: &[&Waiting],
    shell: &mut Shell,
) -> BTreeSet<TopicPartition> {
    let next = Cell::new(0);
    let shared = RefCell::new((shell, BTreeSet::new()));
    let work = async |client: &mut Client| {
        while let Some(Waiting { name, plan, .. }) = partitions.get(next.replace(next.get() + 1)) {
            let response = planner.execute(client, name, plan).await;

            let (shell, recovered) = &mut *shared.borrow_mut();
            match response {
                Response::Done { leader: Some(_), needs_next_plan: false, .. } => {
                    recovered.insert(name.clone());
                }
                Response::Done { .. } => {}
                _ => next.set(partitions.len()),
            }
            shell.say(text::outcome(name, &response));
            shell.flush();
        }
    };
    join_all(clients.iter_mut().map(work)).await;
    shared.into_inner().1
}

/// Counts the partitions that still wait: another operator or the controller may have acted meanwhile. Shows the open
/// transactions that a recovery has left.
async fn count_again(clients: &mut [Client], planner: &Planner, partitions: &[&Waiting], shell: &mut Shell) -> usize {
    let names: Vec<TopicPartition> = partitions.iter().map(|it| it.name.clone()).collect();
    let Ok(current) = plan_all(clients, planner, &names, shell).await else { return names.len() };

    // Both lists are ordered by name.
    for (before, now) in partitions.iter().zip(&current) {
        if now.plan.way == Way::EndTransactions && before.plan.way != Way::EndTransactions {
            shell.say(text::details(now));
        }
    }
    current.iter().filter(|it| !it.needs_nothing()).count()
}

impl Planner {
    async fn request(
        &self,
        client: &mut Client,
        name: &TopicPartition,
        execute: Option<Plan>,
    ) -> Result<Response, Error> {
        let request = Request::Partition {
            id: rand::random(),
            topic: name.topic.to_string(),
            partition: name.partition,
            execute,
            without: Some(self.without.clone()),
        };
        client.recover(self.broker, &request).await
    }

    /// Executes a plan. The result is also [`Response::Done`] if another operator was faster.
    async fn execute(&self, client: &mut Client, name: &TopicPartition, plan: &Plan) -> Response {
        let response = self.request(client, name, Some(plan.clone())).await;
        let response = response.unwrap_or_else(|error| Response::Failed(error.message));
        if !matches!(response, Response::Done { .. })
            && let Ok(Response::Planned(state, current)) = self.request(client, name, None).await
            && state.leader.and_then(|id| state.log_of(id)).is_some_and(ReplicaLog::is_complete)
            && current.way == Way::Wait
        {
            let steps = vec![text::NOT_NEEDED.to_owned()];
            return Response::Done { steps, leader: state.leader, needs_next_plan: false };
        }
        response
    }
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
