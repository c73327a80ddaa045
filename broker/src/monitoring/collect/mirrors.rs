//! Collects the metrics of mirrors. A broker reports the lag of the partitions that it leads, and omits an unknown one.

use milena_client::mirrors::{Progress, State, Subject, Topic};
use milena_metrics::table;
use milena_server::node::Node;

use super::Out;
use crate::monitoring::ports::{Detail, Partitions};

const STATES: [State; 5] = [State::Mirroring, State::Paused, State::Stopping, State::Stopped, State::Failed];

type Read<T> = fn(&T) -> Option<f64>;

pub(super) fn write(out: &mut Out<'_, '_>, node: &Node, detail: Detail) {
    let mut mirrors = milena_server::mirroring::describe(node);
    for topic in mirrors.iter_mut().flat_map(|mirror| &mut mirror.topics) {
        topic.partitions.retain(|partition| partition.leader == node.id);
    }

    for mirror in &mirrors {
        for state in STATES {
            let count = mirror.topics.iter().filter(|topic| topic.state == state).count();
            out.put(&table::MIRROR_TOPICS, &[&mirror.name, state.name()], count);
        }
    }
    for mirror in &mirrors {
        let count = mirror.errors.len() + mirror.topics.iter().flat_map(Topic::errors).count();
        out.put(&table::MIRROR_ERRORS, &[&mirror.name], count);
    }
    for mirror in &mirrors {
        // Only one broker compares configs and ACLs.
        let (unseen, is_in_charge) = (mirror.unseen(), mirror.acls.is_some());
        for subject in
            Subject::ALL.into_iter().filter(|it| is_in_charge || matches!(it, Subject::Records | Subject::Groups))
        {
            let count = unseen.iter().filter(|it| it.subject == subject).count();
            out.put(&table::MIRROR_NOT_SEEN, &[&mirror.name, &subject.name().to_lowercase()], count);
        }
    }
    for mirror in &mirrors {
        let count = mirror.topics.iter().flat_map(Topic::with_unknown_lag).count();
        out.put(&table::MIRROR_UNKNOWN_LAG, &[&mirror.name], count);
    }

    let topics = || mirrors.iter().flat_map(|mirror| mirror.topics.iter().map(move |topic| (&mirror.name, topic)));
    let of_topics: [(_, Read<Topic>); 3] = [
        (&table::MIRROR_LAG_RECORDS, |topic| Some(topic.lag_records()? as f64)),
        (&table::MIRROR_LAG_SECONDS, |topic| Some(topic.lag_ms()? as f64 / 1000.0)),
        (&table::MIRROR_LATE_RECORDS, |topic| Some(topic.late_records()? as f64)),
    ];
    for (metric, read) in of_topics {
        for (mirror, topic) in topics() {
            if let Some(value) = read(topic) {
                out.put(metric, &[mirror, &topic.name], value);
            }
        }
    }
    if detail.partitions != Partitions::All {
        return;
    }

    let of_partitions: [(_, Read<Progress>); 2] = [
        (&table::MIRROR_PARTITION_LAG_RECORDS, |progress| Some(progress.lag_records? as f64)),
        (&table::MIRROR_PARTITION_LAG_SECONDS, |progress| Some(progress.lag_ms? as f64 / 1000.0)),
    ];
    for (metric, read) in of_partitions {
        for (mirror, topic) in topics() {
            for partition in topic.unstopped() {
                if let Some(value) = partition.progress.as_ref().and_then(read) {
                    out.put(metric, &[mirror, &topic.name, &partition.index.to_string()], value);
                }
            }
        }
    }
}
