//! Describes and changes the mirrors of a cluster. No function here retries its request; [`Client::operation`] does
//! that.

use std::{collections::BTreeMap, time::Duration};

pub use milena_mirror::api::*;
pub use milena_mirror::comparison::{Subject, Unseen};

use crate::client::{Client, Error, OwnRequest, To, decode_json};

/// How long a description waits for one broker.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Describes one mirror or all, merged from the responses of all brokers. Apache Kafka has none.
    ///
    /// If a broker does not respond, each mirror gets an error, and that broker's partitions have no progress.
    ///
    /// # Errors
    /// No broker responds, or the client lacks DESCRIBE on the cluster.
    pub async fn mirrors(&mut self, mirror: Option<&str>) -> Result<Vec<Mirror>, Error> {
        let request = Request::DescribeClusterMirrors { mirror: mirror.map(str::to_owned) };
        let (mut responses, mut silent) = (Vec::new(), Vec::new());
        for (broker, reply) in self.call_own_on_all(&OwnRequest::json(KEY, &request, DESCRIBE_TIMEOUT)?).await? {
            match reply.and_then(|body| body.as_deref().map(decode_json::<Response>).transpose()) {
                Ok(response) => responses.push(response.unwrap_or_default()),
                Err(error) => silent.push((broker, error)),
            }
        }
        if responses.is_empty() {
            return silent.pop().map_or(Ok(Vec::new()), |(_, error)| Err(error));
        }

        let mut mirrors = merge(responses);
        for (broker, error) in silent {
            let message =
                format!("Broker {broker} does not report the mirror state of its partitions and groups: {error}");
            for mirror in &mut mirrors {
                mirror.errors.push(MirrorError { topic: None, group: None, message: message.clone() });
                mirror.group_list = Some(Comparison::NotSeen(message.clone()));
            }
        }
        Ok(mirrors)
    }

    /// Sends a request to any broker.
    ///
    /// # Errors
    /// The broker rejects the request. `UnsupportedVersionException` if it runs Apache Kafka.
    pub async fn call_mirror_api(&mut self, request: &Request) -> Result<Response, Error> {
        let request = OwnRequest::json(KEY, request, self.settings().operation_timeout)?;
        decode_json(&self.call_own(To::Any, &request).await?.ok_or_else(unsupported)?)
    }

    /// Makes all brokers copy topics, configs, ACLs and group offsets now. Returns the brokers that could not.
    ///
    /// # Errors
    /// The list of brokers cannot be read.
    pub async fn refresh_mirror(&mut self, mirror: &str) -> Result<BTreeMap<i32, Error>, Error> {
        let request = Request::RefreshClusterMirror { mirror: mirror.to_owned() };
        let request = OwnRequest::json(KEY, &request, self.settings().operation_timeout)?;
        let mut failures = BTreeMap::new();
        for (broker, reply) in self.call_own_on_all(&request).await? {
            if let Err(error) = reply.and_then(|body| decode_json::<Response>(&body.ok_or_else(unsupported)?)) {
                failures.insert(broker, error);
            }
        }
        Ok(failures)
    }
}

fn unsupported() -> Error {
    let message = "The broker does not support mirrors: it runs Apache Kafka or an older Milena. Connect to the \
        destination Milena cluster, not to the source.";
    Error::local("UnsupportedVersionException", message)
}

/// Groups the values by key, in the order of the keys. No list is empty.
fn grouped<K: Ord, T>(values: impl IntoIterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<Vec<T>> {
    let mut groups: BTreeMap<K, Vec<T>> = BTreeMap::new();
    for value in values {
        groups.entry(key(&value)).or_default().push(value);
    }
    groups.into_values().collect()
}

fn merge(responses: Vec<Response>) -> Vec<Mirror> {
    let views = responses.into_iter().flat_map(|response| response.mirrors);
    grouped(views, |mirror| mirror.name.clone()).into_iter().filter_map(merge_mirror).collect()
}

fn merge_mirror(mut views: Vec<Mirror>) -> Option<Mirror> {
    let mut mirror = views.pop()?;
    for view in views {
        mirror.topics.extend(view.topics);
        mirror.errors.extend(view.errors);
        mirror.groups.extend(view.groups);
        mirror.missing_users.extend(view.missing_users);
        mirror.diverged.extend(view.diverged);
        mirror.group_list = mirror.group_list.max(view.group_list);
        mirror.acls = mirror.acls.max(view.acls);
    }

    mirror.topics = grouped(mirror.topics, |topic| topic.name.clone()).into_iter().filter_map(merge_topic).collect();
    mirror.errors.sort();
    mirror.errors.dedup();
    mirror.groups.sort_by_key(|group| (group.name.clone(), group.age_ms));
    mirror.groups.dedup_by(|older, newer| older.name == newer.name);
    mirror.diverged.sort_by(|one, other| one.topic.cmp(&other.topic));
    mirror.diverged.dedup_by(|one, other| one.topic == other.topic);
    mirror.missing_users.sort();
    mirror.missing_users.dedup();
    Some(mirror)
}

/// A broker's metadata may be stale, so the state is the one that most brokers report.
fn merge_topic(mut views: Vec<Topic>) -> Option<Topic> {
    let partitions: Vec<Partition> = views.iter_mut().flat_map(|view| std::mem::take(&mut view.partitions)).collect();
    let partitions = grouped(partitions, |partition| partition.index).into_iter().filter_map(merge_partition).collect();
    let configs = views.iter().filter_map(|view| view.configs.clone()).max();
    let source_registry = views.iter().find_map(|view| view.source_registry.clone());
    let validation_refusal = views.iter().find_map(|view| view.validation_refusal.clone());
    let topic = grouped(views, |view| (view.state, view.is_ending)).into_iter().max_by_key(Vec::len)?.pop()?;
    Some(Topic { partitions, configs, source_registry, validation_refusal, ..topic })
}

/// If a former leader also reports its progress, the report with the higher end offset wins.
fn merge_partition(views: Vec<Partition>) -> Option<Partition> {
    let stop_offset = views.iter().find_map(|view| view.stop_offset);
    let parting = views.iter().find_map(|view| view.parting);
    let lost = views.iter().find_map(|view| view.lost);
    let best = views.into_iter().max_by_key(|view| view.progress.as_ref().map(|it| (it.end, it.source_end)))?;
    Some(Partition { stop_offset, parting, lost, ..best })
}

#[cfg(test)]
mod tests {
    use kafka_protocol::ResponseError;

    use super::*;

    /// A broker's view of one topic, with the end of each partition that it leads.
    fn view(state: State, ends: &[Option<i64>]) -> Response {
        let partition = |(index, end): (i32, &Option<i64>)| {
            let progress = end.map(|end| Progress { end, ..Progress::default() });
            Partition { index, progress, ..Partition::default() }
        };
        let topic = Topic { state, partitions: (0..).zip(ends).map(partition).collect(), ..Topic::default() };
        let mirror = Mirror { topics: vec![topic], errors: vec![MirrorError::default()], ..Mirror::default() };
        Response { topics: Vec::new(), mirrors: vec![mirror] }
    }

    #[test]
    fn leaders_give_the_progress_and_most_brokers_the_state() {
        let mirrors = merge(vec![
            view(State::Mirroring, &[Some(7), None, None]),
            view(State::Mirroring, &[None, Some(9), None]),
            view(State::Paused, &[Some(5), None]),
        ]);
        assert_eq!(mirrors, view(State::Mirroring, &[Some(7), Some(9), None]).mirrors);
    }

    #[test]
    fn an_error_has_the_message_of_the_broker() {
        let decode = decode_json::<Response>;
        assert_eq!(
            decode(b"\0\x2ano such mirror"),
            Err(Error::new(ResponseError::InvalidRequest, Some("no such mirror")))
        );
        assert_eq!(decode(b"\0\x1f"), Err(Error::new(ResponseError::ClusterAuthorizationFailed, None)));
        assert_eq!(decode(b"\0\0{}"), Ok(Response::default()));
        assert!(decode(b"\0").is_err());
    }
}
