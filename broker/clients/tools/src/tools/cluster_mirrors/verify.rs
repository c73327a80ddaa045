//! `--verify`: reads both clusters as a client, and changes nothing.

mod metadata;
mod partition;
mod reader;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io::Write,
    ops::Range,
    time::Duration,
};

use futures_util::future::join_all;
use milena_client::{
    Client, Error, Servers, Settings, TopicPartition, Topics, addresses,
    mirrors::{Mirror, State, Topic},
    timestamp,
};
use milena_mirror::verify::{Bounds, Finding};
use milena_protocol::kafka_uuid;
use milena_utils::text::{counted, printable};
use tokio::time::{Instant, sleep};

use super::{
    describe,
    session::{Session, is_retriable_or_timeout, refusal, section},
};
pub(super) use metadata::offsets as group_offsets;
use metadata::{Comparison, Findings};
use partition::{Job, Sides};
use reader::Side;

/// How many partitions are read at once.
const WORKERS: usize = 8;
/// Maximum partitions in one ListOffsets request.
const PARTITIONS_PER_REQUEST: usize = 500;
/// Maximum topics that one note names.
const NAMES_MAX: usize = 20;
/// How long the command waits for a copy that does not advance.
const STANDSTILL_TIMEOUT: Duration = Duration::from_secs(30);

/// `config` has the keys of `--mirror-config`.
pub(super) async fn run(session: &mut Session<'_>, config: Option<BTreeMap<String, String>>) -> Result<(), Error> {
    let mirror = session.whole_mirrors().await?.pop().unwrap_or_default();
    let mut source = Box::pin(connect(&mirror, config)).await?;
    let mut findings = Findings::new();
    let at_source = Box::pin(source.operation("listTopics", async |client| client.topics(None, false).await)).await?;
    let topics = select(session, &mirror, &at_source, &mut findings)?;
    let selected = at_source.keys().map(String::as_str).filter(|name| session.topics.matches(name));
    findings.extend(not_compared(&mirror, selected));

    let mut copy = session.client.fork();
    let mut comparison = Comparison::new(&mirror, &mut source, &mut copy, &mut findings)?;
    let compacted = Box::pin(comparison.configs(&topics)).await?;
    Box::pin(comparison.acls(&session.topics)).await;
    // The mirror copies these offsets while the records are compared.
    let groups = Box::pin(comparison.source_groups()).await;

    let mut jobs = Box::pin(plan(&mut comparison, &topics, &at_source, &compacted)).await?;
    Box::pin(catch_up(session, &mut jobs)).await?;
    let offsets = Box::pin(compare(session, comparison.source, &jobs, comparison.findings)).await;
    let ends: BTreeMap<_, _> =
        jobs.iter().map(|job| (&job.partition, job.stop_offset.unwrap_or(job.bounds.copy.end))).collect();
    Box::pin(comparison.groups(groups, &ends)).await;

    // The mirror may have learned of a loss while this command waited for it.
    let latest = session.whole_mirrors().await?.pop().unwrap_or_default();
    findings.extend(latest.topics.iter().filter(|topic| session.topics.matches(&topic.name)).flat_map(losses));

    let (topics, partitions) = (counted(topics.len(), "topic"), counted(jobs.len(), "partition"));
    session.say([format!(
        "Compared {offsets} offsets in {partitions} of {topics}, their configs, ACLs and group offsets."
    )]);
    let (lines, verdict) = report(findings);
    session.say(lines);
    verdict
}

/// A client of the mirror's source.
async fn connect(mirror: &Mirror, config: Option<BTreeMap<String, String>>) -> Result<Client, Error> {
    let config = config.or_else(|| without_secrets(mirror));
    let config = config.ok_or_else(|| {
        refusal(
            "--verify needs the mirror's credentials for the source cluster, but brokers do not reveal them. Add \
             --mirror-config with the mirror's config file.",
        )
    })?;
    let servers = addresses(config.get("bootstrap.servers").map_or("", String::as_str))?;
    let warn = |line: &str| _ = writeln!(std::io::stderr(), "WARN {}", printable(line));
    let mut source = Client::new(Settings::read(&config)?, servers, Servers::Brokers, warn);

    let id = source.operation("describeCluster", async |client| Ok(client.cluster().await?.id.clone())).await;
    let id = id.map_err(|error| refusal(format!("Cannot query the source cluster: {error}")))?.unwrap_or_default();
    if id != mirror.source_cluster_id {
        let wanted = &mirror.source_cluster_id;
        return Err(refusal(format!(
            "bootstrap.servers in the mirror config points to the wrong cluster: its id is {id}, but the mirror's \
             source cluster has the id {wanted}."
        )));
    }
    Ok(source)
}

/// Returns the mirror's configs if they are enough to connect. With SASL they are not: the source would get this user's
/// own credentials.
fn without_secrets(mirror: &Mirror) -> Option<BTreeMap<String, String>> {
    let values = mirror.config.iter().map(|(key, value)| Some((key.clone(), value.clone()?)));
    let config: BTreeMap<String, String> = values.collect::<Option<_>>()?;
    let has_login = config.get("security.protocol").is_some_and(|protocol| protocol.to_uppercase().contains("SASL"));
    (!has_login && config.values().all(|value| !value.contains("${"))).then_some(config)
}

/// The selected topics that the source still has.
fn select<'a>(
    session: &Session<'_>,
    mirror: &'a Mirror,
    at_source: &Topics,
    findings: &mut Findings,
) -> Result<Vec<&'a Topic>, Error> {
    let mirrored: BTreeSet<&str> = mirror.topics.iter().map(|topic| &*topic.name).collect();
    for mirror_error in &mirror.errors {
        if let Some(name) =
            mirror_error.topic.as_deref().filter(|name| session.topics.matches(name) && !mirrored.contains(name))
        {
            findings
                .push((name.to_owned(), Finding::Different(format!("it is not mirrored: {}", mirror_error.message))));
        }
    }

    let mut topics = Vec::new();
    for topic in mirror.topics.iter().filter(|topic| session.topics.matches(&topic.name)) {
        let mut add = |finding| findings.push((topic.name.clone(), finding));
        if topic.state == State::Failed {
            add(Finding::Different(format!(
                "it has FAILED: {}",
                topic.reason.as_deref().unwrap_or("the reason is unknown")
            )));
        }
        let id = topic.source_topic_id.as_deref().and_then(kafka_uuid::decode).filter(|id| !id.is_nil());
        match at_source.get(&topic.name) {
            None => add(Finding::NotSeen(
                "the source does not have this topic, or this user may not describe it there".to_owned(),
            )),
            Some(Err(error)) => add(Finding::NotSeen(format!("the source cannot describe this topic: {error}"))),
            Some(Ok(found)) if id.is_some_and(|id| id != found.id) => {
                add(Finding::Different("this topic was deleted and created again in the source cluster".to_owned()));
            }
            Some(Ok(found)) => {
                let is_own = |stop_offset: Option<i64>| topic.state == State::Stopped && stop_offset.is_none();
                let (here, there) =
                    (topic.partitions.iter().filter(|it| !is_own(it.stop_offset)).count(), found.leaders.len());
                if here != there {
                    add(Finding::Different(format!(
                        "the copy has {}, and the source has {there}",
                        counted(here, "partition")
                    )));
                }
                topics.push(topic);
            }
        }
    }
    if topics.is_empty() && findings.is_empty() { Err(session.no_topics()) } else { Ok(topics) }
}

/// Notes on the `selected` topics of the source that the mirror lacks, and on groups that are ahead or read these topics.
fn not_compared<'a>(mirror: &Mirror, selected: impl Iterator<Item = &'a str>) -> Findings {
    let mirrored: BTreeSet<&str> = mirror.topics.iter().map(|topic| &*topic.name).collect();
    let lacking: Vec<&str> = selected.filter(|name| !name.starts_with("__") && !mirrored.contains(name)).collect();
    let mut notes = Findings::new();
    if !lacking.is_empty() {
        let more = if lacking.len() > NAMES_MAX { " and others" } else { "" };
        let names = lacking[..lacking.len().min(NAMES_MAX)].join(", ");
        let text = format!("not mirrored, or not mirrored yet: {names}{more}");
        notes.push((format!("{} of the source", counted(lacking.len(), "topic")), Finding::Note(text)));
    }

    let ahead =
        mirror.groups.iter().filter(|it| (!it.has_members && it.partitions_ahead > 0) || it.partitions_not_copied > 0);
    notes.extend(ahead.map(|group| ("groups".to_owned(), Finding::Note(describe::group(group)))));
    notes
}

/// Reports the offsets of a topic that were declared lost. A comparison of both logs would treat them as deleted.
fn losses(topic: &Topic) -> Findings {
    let mut findings = Findings::new();
    for partition in &topic.partitions {
        let Some((first, last)) = partition.lost else { continue };
        let text = format!(
            "records at the offsets {first} to {last} were declared lost. This cluster may have the last copy, in its \
             log or in quarantine (milena storage aside)"
        );
        findings.push((format!("{}-{}", topic.name, partition.index), Finding::Lost(text)));
    }
    findings
}

/// Determines the offset ranges to compare, for each partition that both clusters have.
async fn plan(
    comparison: &mut Comparison<'_>,
    topics: &[&Topic],
    at_source: &Topics,
    compacted: &BTreeSet<String>,
) -> Result<Vec<Job>, Error> {
    let mut jobs = Vec::new();
    for topic in topics {
        let count = at_source.get(&topic.name).and_then(|found| found.as_ref().ok()).map_or(0, |it| it.leaders.len());
        let copied =
            topic.partitions.iter().take(count).filter(|it| topic.state != State::Stopped || it.stop_offset.is_some());
        jobs.extend(copied.map(|partition| Job {
            partition: TopicPartition::new(&topic.name, partition.index),
            state: topic.state,
            stop_offset: partition.stop_offset,
            is_compacted: compacted.contains(&topic.name),
            bounds: Bounds { source: 0..0, copy: 0..0 },
        }));
    }

    let partitions: Vec<TopicPartition> = jobs.iter().map(|job| job.partition.clone()).collect();
    let copies = log_ranges(comparison.copy, &partitions).await?;
    let sources = log_ranges(comparison.source, &partitions).await?;
    let returned = Box::pin(comparison.mirrored_back()).await;
    let mut planned = Vec::new();
    for ((job, copy), source) in jobs.into_iter().zip(copies).zip(sources) {
        let text = match (source, copy) {
            (Ok(mut source), Ok(copy)) => {
                if let Some(stop_offset) = job.stop_offset.filter(|_| returned.contains(&job.partition.topic)) {
                    source.end = source.end.min(stop_offset);
                }
                planned.push(Job { bounds: Bounds { source, copy }, ..job });
                continue;
            }
            (Err(error), _) => format!("the source does not report its offsets: {error}"),
            (_, Err(error)) => format!("this cluster does not report its offsets: {error}"),
        };
        comparison.findings.push((job.partition.to_string(), Finding::NotSeen(text)));
    }
    Ok(planned)
}

/// The log start and the high watermark of each partition, in their order.
pub(super) async fn log_ranges(
    client: &mut Client,
    partitions: &[TopicPartition],
) -> Result<Vec<Result<Range<i64>, Error>>, Error> {
    let mut ranges = Vec::new();
    for some in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let at = |time: i64| some.iter().map(|partition| (partition.clone(), time)).collect::<BTreeMap<_, _>>();
        let mut starts = Box::pin(client.list_offsets(&at(timestamp::EARLIEST))).await?;
        let mut ends = Box::pin(client.list_offsets(&at(timestamp::LATEST))).await?;
        for partition in some {
            ranges.push(match (starts.remove(partition), ends.remove(partition)) {
                (Some(Ok(start)), Some(Ok(end))) if 0 <= start && start <= end => Ok(start..end),
                (Some(Err(error)), _) | (_, Some(Err(error))) => Err(error),
                _ => Err(refusal("the response is incomplete")),
            });
        }
    }
    Ok(ranges)
}

/// Waits for the copy to reach the source's end offsets in `jobs`, as long as the copy advances.
async fn catch_up(session: &mut Session<'_>, jobs: &mut [Job]) -> Result<(), Error> {
    let is_running = |job: &Job| job.stop_offset.is_none() && matches!(job.state, State::Mirroring | State::Stopping);
    let (mut advanced, mut has_said) = (Instant::now(), false);
    loop {
        let behind: Vec<&mut Job> = jobs.iter_mut().filter(|job| is_running(job) && job.bounds.is_behind()).collect();
        if behind.is_empty() || advanced.elapsed() >= STANDSTILL_TIMEOUT {
            return Ok(());
        }
        if !has_said {
            session.say([format!(
                "Waiting for the mirror to catch up with the source in {}.",
                counted(behind.len(), "partition")
            )]);
            has_said = true;
        }

        sleep(Duration::from_millis(250)).await;
        let partitions: Vec<TopicPartition> = behind.iter().map(|job| job.partition.clone()).collect();
        for (job, range) in behind.into_iter().zip(log_ranges(&mut session.client, &partitions).await?) {
            if range.is_ok_and(|range| job.bounds.advance(range)) {
                advanced = Instant::now();
            }
        }
    }
}

/// Compares the records of several partitions at once. Returns the number of compared offsets.
async fn compare(session: &mut Session<'_>, source: &Client, jobs: &[Job], findings: &mut Findings) -> i64 {
    let (next, offsets) = (Cell::new(0_usize), Cell::new(0_i64));
    let (shell, all) = (RefCell::new(&mut *session.shell), RefCell::new(findings));
    let work = async |mut sides: Sides| {
        while let Some(job) = jobs.get(next.get()) {
            next.set(next.get() + 1);
            let mut found = Vec::new();
            let outcome = Box::pin(sides.compare(job, &mut found)).await;
            match &outcome {
                Ok(count) => offsets.set(offsets.get().saturating_add(*count)),
                Err(error) => found.push(Finding::NotSeen(error.message.clone())),
            }
            all.borrow_mut().extend(found.into_iter().map(|finding| (job.partition.to_string(), finding)));
            shell.borrow_mut().progress(next.get() as u64, jobs.len() as u64, "partitions");
            // Each further partition would wait for the same timeout.
            if outcome.is_err_and(|error| error.code.is_none() && is_retriable_or_timeout(&error)) {
                break;
            }
        }
    };
    let sides =
        || Sides { source: Side::new(source.fork(), "the source"), copy: Side::new(session.client.fork(), "the copy") };
    join_all((0..WORKERS).map(|_| work(sides()))).await;

    if next.get() < jobs.len() {
        let subject = counted(jobs.len() - next.get(), "more partition");
        all.borrow_mut().push((subject, Finding::NotSeen("a cluster does not respond".to_owned())));
    }
    offsets.get()
}

/// The lines to print, and the failure unless everything is compared and equal.
fn report(mut findings: Findings) -> (Vec<String>, Result<(), Error>) {
    findings.sort();
    let (mut differences, mut unknown, mut hidden, mut notes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let mut lost = Vec::new();
    for (subject, finding) in findings {
        match finding {
            Finding::Different(text) => differences.push(format!("DIFFERENT {subject}: {text}")),
            Finding::NotSeen(text) => unknown.push(format!("NOT COMPARED {subject}: {text}")),
            Finding::Hidden(text) => hidden.push(format!("NOT SEEN {subject}: {text}")),
            Finding::Lost(text) => lost.push(format!("LOST {subject}: {text}")),
            Finding::Note(text) => notes.push(format!("{subject}: {text}")),
        }
    }
    let verdict = match (differences.len(), unknown.len()) {
        (0, 0) => Ok(()),
        (0, _) => Err(refusal("Not everything could be compared.")),
        (count, _) => Err(refusal(format!("Found {}.", counted(count, "difference")))),
    };
    let equal = if hidden.is_empty() && lost.is_empty() {
        "The copy equals the source."
    } else {
        "What the source shows is equal in the copy."
    };
    let equal = verdict.iter().map(|()| equal.to_owned()).collect();
    ([section("Notes:", notes), differences, unknown, hidden, lost, equal].concat(), verdict)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_notes_are_a_success() {
        let is_success = |finding| report(vec![("t-0".to_owned(), finding)]).1.is_ok();
        assert!(is_success(Finding::Note(String::new())));
        assert!(!is_success(Finding::NotSeen(String::new())) && !is_success(Finding::Different(String::new())));
    }

    #[test]
    fn a_topic_that_is_not_mirrored_is_named() {
        let mirror = Mirror { topics: vec![Topic { name: "a".to_owned(), ..Topic::default() }], ..Mirror::default() };
        assert!(not_compared(&mirror, ["a", "__consumer_offsets"].into_iter()).is_empty());
        let (lines, _) = report(not_compared(&mirror, ["a", "b"].into_iter()));
        assert_eq!(lines[1], "  1 topic of the source: not mirrored, or not mirrored yet: b");
    }

    #[test]
    fn a_secret_or_a_login_needs_the_file() {
        let is_enough = |key: &str, value: Option<&str>| {
            let config = [(key.to_owned(), value.map(str::to_owned))].into();
            without_secrets(&Mirror { config, ..Mirror::default() }).is_some()
        };
        assert!(is_enough("security.protocol", Some("SSL")));
        assert!(!is_enough("security.protocol", Some("sasl_ssl")) && !is_enough("ssl.key.password", None));
        assert!(!is_enough("bootstrap.servers", Some("${file:/secrets:servers}")));
    }
}
