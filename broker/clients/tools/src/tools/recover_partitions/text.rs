//! The output of `milena recover-partitions`.

use milena_client::recovery::{
    Condition, Difference, OpenTransaction, Replica, ReplicaLog, Response, Way, list_offsets,
};
use milena_protocol::TopicPartition;

use super::Waiting;

pub(super) const CHANGED: &str =
    "The situation has changed since that plan, so nothing was changed. The new plan is above.";
pub(super) const NOT_NEEDED: &str = "It no longer needs this plan. Another operator or the controller may have acted.";
pub(super) const NO_QUORUM: &str =
    "The controllers may have no quorum. Start a majority of them. To see which are missing, run milena doctor.";
pub(super) const NO_PLANNER: &str = "No broker can make a plan. If the brokers run Apache Kafka, the last resort is \
    kafka-leader-election.sh --election-type unclean.";
pub(super) const INCOMPLETE_LIST: &str =
    "The other brokers know of no waiting partition. Run this command again when these brokers respond or are fenced.";

/// A partition with its replicas, its plan, and the steps that only the operator can take.
pub(super) fn details(Waiting { name, state, plan }: &Waiting) -> String {
    let mut lines = vec![match state.leader {
        Some(leader) => format!("{name} is led by broker {leader}."),
        None => format!("{name} has no leader."),
    }];
    lines.extend(state.replicas.iter().map(replica));

    lines.push(format!("Way out: {}.", plan.way));
    if has_loss(plan.way) {
        lines.push(format!("This {}.", plan.loss));
    }
    if !plan.start_first.is_empty() {
        let brokers = plan.start_first.iter().map(i32::to_string).collect::<Vec<_>>().join(", ");
        lines.push(format!("If you can, first start broker {brokers} with all disks. That loses nothing."));
    }
    match plan.way {
        Way::DeclareLost(id) if state.leader == Some(id) && !plan.start_first.is_empty() => {
            lines.push("The partition may lose its leader meanwhile, and then needs another plan.".to_owned());
        }
        Way::EndTransactions => {
            lines.extend(state.undecided().unwrap_or_default().iter().flat_map(|open| transaction(name, open)));
        }
        way => lines.extend(steps(name, way)),
    }
    lines.join("\n  ")
}

/// One line for a partition.
pub(super) fn summary(Waiting { name, plan, .. }: &Waiting) -> String {
    if has_loss(plan.way) {
        format!("{name}: {}. This {}.", plan.way, plan.loss)
    } else {
        format!("{name}: {}.", plan.way)
    }
}

/// The last lines of a run without `--yes`.
pub(super) fn offer(waiting: usize, executable: &[&Waiting], id: &str) -> String {
    let harmless = executable.iter().filter(|it| it.plan.loss.is_nothing()).count();
    let counts = format!(
        "Partitions: {waiting} waiting, {harmless} recoverable without a loss, {} recoverable with a possible loss.",
        executable.len() - harmless
    );
    if executable.is_empty() {
        return counts;
    }
    format!("{counts}\nNothing was changed. To recover them, repeat this command with: --yes --plan {id}")
}

/// The result of executing a plan.
pub(super) fn outcome(name: &TopicPartition, response: &Response) -> String {
    match response {
        Response::Done { steps, leader, needs_next_plan } => {
            let end = match leader {
                Some(leader) if *needs_next_plan => {
                    format!("{name} is led by broker {leader}, but still lacks records. Run this command again.")
                }
                Some(leader) => format!("{name} is recovered, and broker {leader} leads it."),
                None => format!("{name} has no leader yet. Run this command again."),
            };
            steps.iter().map(|step| format!("{name}: {step}")).chain([end]).collect::<Vec<_>>().join("\n")
        }
        Response::Changed(_, plan) => format!(
            "{name} was left unchanged, because its situation has changed. The way out is now to {}. Run this command \
             again.",
            plan.way
        ),
        Response::Failed(reason) => format!("{name} was not recovered: {reason}"),
        Response::Waiting(_) | Response::Running | Response::Planned(..) => {
            format!("{name} was not recovered: the broker's response does not fit the request")
        }
    }
}

/// Whether the plan's loss applies to this recovery option.
fn has_loss(way: Way) -> bool {
    way.is_executable() || matches!(way, Way::RepairOffline(_) | Way::StopLeader { .. })
}

/// Why a transaction is open, and the commands that end it.
fn transaction(TopicPartition { topic, partition }: &TopicPartition, open: &OpenTransaction) -> [String; 4] {
    let OpenTransaction { producer_id, first_offset, is_checked } = open;
    let reason = if *is_checked {
        "Its coordinator cannot prove how it ended."
    } else {
        "It is not decided yet: its coordinator has not responded, or too few replicas are in sync. Start all \
         brokers first."
    };
    let command = |action: &str| {
        format!(
            "  milena transactions --bootstrap-server HOST:PORT {action} --topic {topic} --partition {partition} \
             --start-offset {first_offset}"
        )
    };
    [
        format!(
            "The transaction of producer {producer_id} is open since offset {first_offset}, and its commit or abort \
             marker may be lost. {reason}"
        ),
        "Find out from the application whether it was committed, and run one of:".to_owned(),
        command("commit"),
        command("abort"),
    ]
}

fn steps(TopicPartition { topic, partition }: &TopicPartition, way: Way) -> Option<String> {
    let step = match way {
        Way::Wait | Way::Elect(_) | Way::DeclareLost(_) | Way::StartBrokers | Way::EndTransactions => return None,
        Way::RequestAgain(id) => {
            format!("Run this command again. If broker {id} still does not respond, stop it first.")
        }
        Way::AwaitStart(id) => {
            format!("Run this command again when it has. If it never starts, give it up with: --without-broker {id}")
        }
        Way::RepairOffline(id) => format!(
            "Stop broker {id}, run \"milena repair LOG_DIR/{topic}-{partition} --yes\" on its machine, and start it \
             again. Then run this command again. A replica that returns with these records restores them."
        ),
        Way::StopLeader { leader, successor } => format!(
            "Stop broker {leader}, run this command again, and start broker {leader} once broker {successor} leads."
        ),
        Way::Compare => format!(
            "Print the records with milena dump-log (see docs/recovery.md#replicas-that-differ), and then run: \
             milena verify --bootstrap-server HOST:PORT --topic {topic} --partition {partition} --prefer BROKER"
        ),
    };
    Some(step)
}

fn replica(Replica { id, condition, .. }: &Replica) -> String {
    let text = match condition {
        Condition::Down => "down".to_owned(),
        Condition::Starting => "starting, or stopped a moment ago".to_owned(),
        Condition::Silent => "no response".to_owned(),
        Condition::Unreadable(reason) => format!("cannot be read: {reason}"),
        Condition::WithoutLogDir => "its log dir is missing".to_owned(),
        Condition::WithoutLog => "its log is missing".to_owned(),
        Condition::Read(log) => format!("{}; {}", range(log), defects(log)),
    };
    format!("Broker {id}: {text}")
}

fn range(log: &ReplicaLog) -> String {
    if log.offsets.is_empty() {
        return format!("no records, log end offset {}", log.offsets.end);
    }
    let offsets = list_offsets(std::slice::from_ref(&log.offsets));
    let epoch = log.last_epoch().map_or("unknown".to_owned(), |epoch| epoch.to_string());
    format!("offsets {offsets}, last leader epoch {epoch}, high watermark {}", log.high_watermark)
}

fn defects(log: &ReplicaLog) -> String {
    let mut defects = Vec::new();
    if !log.is_online {
        defects.push("offline".to_owned());
    }
    if !log.corrupt.is_empty() {
        defects.push(format!("corrupt at the offsets {}", list_offsets(&log.corrupt)));
    }
    if !log.lost_head.is_empty() {
        defects.push(format!("missing its oldest offsets {}", list_offsets(std::slice::from_ref(&log.lost_head))));
    }
    if log.stale.is_some() {
        defects.push("may lack records that it has acknowledged".to_owned());
    }
    match log.difference {
        Some(Difference::Undecided) => defects.push("differs from another replica".to_owned()),
        Some(Difference::Diverged) => defects.push("has diverged from the leader".to_owned()),
        None => {}
    }

    // Some obstacles only point to this command.
    let obstacle = log.obstacle.as_ref().filter(|_| !log.is_complete());
    if let Some(reason) = obstacle.and_then(|it| it.split(". To see the way").next()) {
        defects.push(format!("not repaired yet, because {reason}"));
    }
    if defects.is_empty() { "no known defect".to_owned() } else { defects.join("; ") }
}
