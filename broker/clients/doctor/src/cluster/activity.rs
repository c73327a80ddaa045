//! Checks the data that only Milena reports, such as the brokers' certificates and the clients that they have refused.

use jiff::Timestamp;
use milena_client::{
    Client,
    activity::{Activity, QuarantineUsage, RefusedClient, Subject},
};

use super::{dead_letters, disks::size, joined, layout::Layout, query_brokers, schemas, scrubbing, store};
use crate::{
    CLIENT_ID, kinds,
    report::{Finding, Observations, Report, list, tool, word},
};

const ONLY_MILENA: &str = "only Milena brokers report this";
const HOUR_MS: i64 = 3_600_000;
/// How long before its expiry a certificate is reported. Issuers renew a short-lived certificate in the last third of
/// its lifetime, so the notice is at most a quarter of the lifetime.
const EXPIRY_NOTICE_MS: i64 = 30 * 24 * HOUR_MS;
/// A client that was rejected within this time counts as still failing.
const FRESH_MS: i64 = 300_000;

/// Returns the activity of each Milena broker that responds.
pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    unfit: &[dead_letters::Unfit],
    report: &mut Report,
) -> Vec<(i32, Activity)> {
    let (responses, mut gaps) = query_brokers(client, layout, async |client, id| client.activity(id).await).await;
    let kafka: Vec<i32> = responses.iter().filter(|(_, activity)| activity.is_none()).map(|(id, _)| *id).collect();
    let brokers: Vec<_> = responses.into_iter().filter_map(|(id, activity)| Some((id, activity?))).collect();
    if !kafka.is_empty() {
        let others = if brokers.is_empty() { String::new() } else { format!(" (left out: broker {})", list(&kafka)) };
        gaps.push(format!("{ONLY_MILENA}{others}"));
    }

    report.add("certificates", judge_certificates(&brokers), gaps.clone());
    report.add("refusals", judge_refusals(&brokers), gaps.clone());
    report.add("aside", judge_quarantined(&brokers), gaps.clone());
    let mut health = judge_health(layout, &brokers, &kafka);
    health.extend(judge_retention(&brokers));
    health.extend(joined::judge(&brokers, &kafka));
    health.extend(dead_letters::judge(&brokers, unfit));
    health.extend(schemas::judge(&brokers));
    health.extend(scrubbing::judge(&brokers));
    report.verified.extend(scrubbing::verified(&brokers));
    report.add("health", health, gaps.clone());
    store::examine(&brokers, gaps, report);
    report.excuse(ONLY_MILENA);
    joined::correct_advice(&mut report.findings);
    brokers
}

/// `kafka` has the ids of the Apache Kafka brokers that respond.
fn judge_health(layout: &Layout, brokers: &[(i32, Activity)], kafka: &[i32]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for (id, activity) in brokers {
        for log_dir in &activity.hanging {
            seen.add(&kinds::LOG_DIR_HANGING, format!("{log_dir} on broker {id}"), []);
        }
        if activity.clock_ahead_ms > 0 {
            let evidence = format!("the clock of broker {id} is {} seconds ahead", activity.clock_ahead_ms / 1000);
            seen.add(&kinds::CLOCK_JUMPED, evidence, []);
        }
        if activity.refuses_reads {
            seen.add(
                &kinds::READS_REFUSED,
                format!(
                    "broker {id} has rejected a read (such as OffsetFetch or ListOffsets) in the last five minutes, \
                     because it could not confirm that it is still the leader"
                ),
                [],
            );
        }
        for (topic, index) in &activity.without_log_dir {
            let options = format!("--topic {} --partition {index}", word(topic));
            let evidence = format!("broker {id} cannot find the log dir of {topic}-{index}");
            seen.add(&kinds::LOG_DIR_MISSING, evidence, [tool("recover-partitions", options)]);
        }
        for (topic, index, error) in &activity.unopened {
            seen.add(&kinds::REPLICA_NOT_OPENED, format!("{topic}-{index} on broker {id}: {error}"), []);
        }
        for (topic, index, awaited) in &activity.waiting {
            if brokers.iter().flat_map(|it| &it.1.without_log_dir).any(|it| (&it.0, &it.1) == (topic, index)) {
                continue;
            }
            let awaited = list(awaited.iter().map(|id| {
                let is_unfenced = layout.nodes.contains_key(id) || layout.unlisted.contains(id);
                let is_running = is_unfenced && !layout.silent.contains(id);
                format!("broker {id} ({})", if is_running { "running" } else { "down or starting" })
            }));
            let evidence = format!("the leader election of {topic}-{index} waits for {awaited}");
            seen.add(&kinds::ELECTION_WAITING, evidence, [tool("recover-partitions", "")]);
        }
        for listener in &activity.default_passwords {
            seen.add(&kinds::DEFAULT_PASSWORD, format!("listener {listener} of broker {id}"), []);
        }
        // If this client cannot reach the leader either, another finding reports that.
        let is_responding = |leader: &i32| {
            layout.unlisted.contains(leader) || kafka.contains(leader) || brokers.iter().any(|(id, _)| id == leader)
        };
        for (leader, error) in activity.unreachable_leaders.iter().filter(|(leader, _)| is_responding(leader)) {
            seen.add(&kinds::LEADER_UNREACHABLE, format!("broker {id} cannot fetch from broker {leader}: {error}"), []);
        }
    }
    seen.findings()
}

fn judge_retention(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for (id, activity) in brokers {
        if activity.is_retention_paused {
            let options = "--alter --entity-type brokers --entity-default --delete-config log.retention.paused";
            seen.add(
                &kinds::RETENTION_PAUSED,
                format!("broker {id} has paused all topics"),
                [tool("configs", options)],
            );
        } else if !activity.paused_topics.is_empty() {
            let evidence = format!("broker {id} has paused {}", list(&activity.paused_topics));
            seen.add(&kinds::TOPIC_RETENTION_PAUSED, evidence, []);
        }
    }
    seen.findings()
}

fn judge_quarantined(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for (id, activity) in brokers {
        for QuarantineUsage { log_dir, count, bytes } in &activity.quarantined {
            let size = if *bytes < 1 << 20 {
                format!("{bytes} bytes")
            } else {
                size(i64::try_from(*bytes).unwrap_or(i64::MAX))
            };
            let items = if *count == 1 { "item" } else { "items" };
            seen.add(
                &kinds::RECORDS_QUARANTINED,
                format!("{log_dir} on broker {id} has {count} quarantined {items} ({size})"),
                [],
            );
        }
    }
    seen.findings()
}

fn judge_certificates(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut seen = Observations::default();
    for (id, activity) in brokers {
        for certificate in &activity.certificates {
            let notice_ms = EXPIRY_NOTICE_MS.min(certificate.expires_ms.saturating_sub(certificate.issued_ms) / 4);
            let kind = match certificate.expires_ms.saturating_sub(activity.now_ms) {
                ..0 => &kinds::CERTIFICATE_EXPIRED,
                left_ms if left_ms < notice_ms => &kinds::CERTIFICATE_EXPIRING,
                _ => continue,
            };
            let end = Timestamp::from_millisecond(certificate.expires_ms).unwrap_or_default();
            seen.add(kind, format!("listener {} of broker {id}: valid until {end:.0}", certificate.listener), []);
        }
    }
    seen.findings()
}

/// Reports the refusals of the last hour, newest first. Each age is measured by the clock of its broker.
fn judge_refusals(brokers: &[(i32, Activity)]) -> Vec<Finding> {
    let mut recent: Vec<(i64, i32, &RefusedClient)> = Vec::new();
    for (id, activity) in brokers {
        // Skip the doctor's own denials: without permissions it causes a dozen, which would hide the others.
        let others = activity.refusals.iter().filter(|it| it.denied.is_none() || it.peer.client_id != CLIENT_ID);
        let all = others.map(|it| (activity.now_ms.saturating_sub(it.time_ms), *id, it));
        recent.extend(all.filter(|(age_ms, ..)| *age_ms < HOUR_MS));
    }
    recent.sort_by_key(|(age_ms, ..)| *age_ms);

    let mut seen = Observations::default();
    for (age_ms, id, refusal) in recent {
        let kind = match refusal.subject.as_ref().filter(|_| age_ms < FRESH_MS) {
            Some(Subject::Topic(_)) => &kinds::symptoms::PRODUCER_REFUSED,
            Some(Subject::Group(_)) => &kinds::symptoms::MEMBER_REFUSED,
            None => &kinds::CLIENTS_REFUSED,
        };
        seen.add(kind, evidence(id, refusal, age_ms), []);
    }
    seen.findings()
}

fn evidence(broker: i32, refusal: &RefusedClient, age_ms: i64) -> String {
    let (RefusedClient { peer, count, denied, .. }, reason) = (refusal, refusal.full_reason());
    let names = [&peer.host, &peer.principal, &peer.client_id, &peer.software];
    let client = list(names.into_iter().filter(|name| !name.is_empty()));

    let times = if *count == 1 { String::new() } else { format!(" {count} times, most recently") };
    let seconds = age_ms.max(0) / 1_000;
    let resource = denied.as_ref().filter(|denied| !denied.name.is_empty()).map(|denied| format!(" ({})", denied.name));
    let resource = resource.unwrap_or_default();
    format!(
        "broker {broker} rejected {client} on listener {}{times} {seconds} s ago: {reason}{resource}",
        peer.listener
    )
}

#[cfg(test)]
mod tests {
    use milena_client::activity::{Certificate, Peer};

    use super::*;
    use crate::report::ids;

    #[test]
    fn a_certificate_is_reported_thirty_days_before_its_end_or_in_its_last_quarter() {
        let check = |life_days: i64, left_ms: i64| {
            let expires_ms = life_days * 24 * HOUR_MS;
            let certificates = vec![Certificate { expires_ms, ..Certificate::default() }];
            ids(&judge_certificates(&[(
                1,
                Activity { now_ms: expires_ms - left_ms, certificates, ..Activity::default() },
            )]))
        };
        assert_eq!(check(365, EXPIRY_NOTICE_MS), [""; 0]);
        assert_eq!(check(365, EXPIRY_NOTICE_MS - 1), ["certificate-expiring"]);
        assert_eq!(check(365, -1), ["certificate-expired"]);
        assert_eq!(check(28, 7 * 24 * HOUR_MS), [""; 0]);
        assert_eq!(check(28, 7 * 24 * HOUR_MS - 1), ["certificate-expiring"]);
    }

    /// The doctor advised to start a broker that was running.
    #[test]
    fn a_waiting_election_says_which_brokers_are_running() {
        let brokers = [(1, Activity { waiting: vec![("t".to_owned(), 0, vec![2, 3])], ..Activity::default() })];
        let findings = judge_health(&Layout::of(&["", ""], &[1, 2, 3], &[]), &brokers, &[]);
        let evidence = "the leader election of t-0 waits for broker 2 (running), broker 3 (down or starting)";
        assert_eq!(findings[0].evidence, [evidence]);
    }

    #[test]
    fn an_unreachable_kafka_leader_is_reported_if_it_responds_to_the_doctor() {
        let brokers =
            [(1, Activity { unreachable_leaders: [(2, "refused".to_owned())].into(), ..Activity::default() })];
        assert_eq!(ids(&judge_health(&Layout::default(), &brokers, &[2])), ["leader-unreachable"]);
        assert_eq!(ids(&judge_health(&Layout::default(), &brokers, &[])), [""; 0]);
    }

    #[test]
    fn the_refusals_of_the_last_hour_are_listed_with_the_newest_first() {
        let peer = Peer { host: "::1".to_owned(), listener: "OUT".to_owned(), ..Peer::default() };
        let broker = |time_ms, count| {
            let refusal = RefusedClient {
                time_ms,
                count,
                peer: peer.clone(),
                reason: "no".to_owned(),
                ..RefusedClient::default()
            };
            Activity { now_ms: HOUR_MS, refusals: vec![refusal], ..Activity::default() }
        };

        let findings = judge_refusals(&[(1, broker(0, 1)), (2, broker(1_000, 7)), (3, broker(HOUR_MS, 1))]);
        let expected = [
            "broker 3 rejected ::1 on listener OUT 0 s ago: no",
            "broker 2 rejected ::1 on listener OUT 7 times, most recently 3599 s ago: no",
        ];
        assert_eq!(findings[0].evidence, expected);
    }
}
