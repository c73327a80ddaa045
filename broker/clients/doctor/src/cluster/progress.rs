//! Checks whether each group with lag makes progress.
//!
//! A group is suspected if a record has waited for it much longer than the group takes between two commits. The doctor then
//! watches its offsets. A member is cleared as soon as it advances in one suspected partition, because it reads a backlog
//! one partition after the other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use jiff::Timestamp;
use milena_client::{
    Client, Error, GroupKind, TopicPartition,
    activity::{Activity, GroupPast},
    groups::Group,
    lag::Standing,
    transactions::{self, Filter},
};
use tokio::time::{Instant, sleep};

use super::{
    Scope,
    layout::Layout,
    offsets::{Committer, Offsets},
    unread::{self, Unread},
};
use crate::{
    kinds::symptoms as kinds,
    report::{Finding, Observations, tool, word},
};

const MINUTE_MS: i64 = 60_000;
/// How long a record may stay unread: the minimum, the maximum, and the value if the group's commit interval is
/// unknown.
const STALL_TIMEOUT_MS: (i64, i64, i64) = (30_000, 5 * MINUTE_MS, 2 * MINUTE_MS);
const RECENT_MS: i64 = 15 * MINUTE_MS;
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// The time since a group's offsets last changed, and its commit interval, as the brokers report them.
#[derive(Debug, Clone, Copy)]
struct Pace {
    still_ms: i64,
    commit_ms: i64,
}

/// A partition in which a record has waited too long.
#[derive(Debug)]
struct Waiting {
    partition: TopicPartition,
    committed: Option<i64>,
    end: i64,
    /// The id and a description of the member that owns the partition.
    owner: Option<(String, String)>,
    unread: Unread,
}

#[derive(Debug)]
struct Suspect<'a> {
    group: &'a Committer,
    waiting: Vec<Waiting>,
    /// The lag of a share group at the last poll. It falls if records after the start offset are finished.
    share_lag: Option<i64>,
}

pub(super) async fn examine(
    client: &mut Client,
    layout: &Layout,
    offsets: &Offsets,
    brokers: &[(i32, Activity)],
    scope: &Scope<'_>,
    stuck_groups: &mut BTreeSet<String>,
) -> Result<Vec<Finding>, Error> {
    let (now, mut seen, mut suspects) = (Timestamp::now().as_millisecond(), Observations::default(), Vec::new());
    judge_expulsions(&mut seen, brokers);
    let is_written =
        |topic: &str| brokers.iter().flat_map(|it| &it.1.topics).any(|it| it.topic == topic && it.messages_in > 0.0);

    // In a busy cluster, this one ListOffsets call avoids a Fetch for most partitions.
    let recent =
        client.offsets(&offsets.ends.keys().map(|it| (it.clone(), now - STALL_TIMEOUT_MS.0)).collect()).await?;
    let is_recent = |partition: &TopicPartition, offset: i64| {
        recent.get(partition).is_some_and(|it| it.as_ref().is_ok_and(|it| (0..=offset).contains(it)))
    };

    for group in &offsets.groups {
        let pace = pace(brokers, &group.id);
        let has_members = !["Empty", "Dead"].contains(&group.state.as_str());
        if !is_worth_a_look(pace, has_members, scope.watch) {
            continue;
        }
        let described = if has_members { Some(Box::pin(group.kind.describe(client, &group.id)).await?) } else { None };

        let mut waiting = Vec::new();
        for (partition, owner) in partitions(group, described.as_ref()) {
            let committed = group.committed.get(&partition).map(|position| position.offset);
            let (Some(Ok(start)), Some(&Ok(end))) = (offsets.starts.get(&partition), offsets.ends.get(&partition))
            else {
                continue;
            };
            let position = committed.unwrap_or(*start);
            if !(*start..end).contains(&position)
                || committed.is_none() && group.kind == GroupKind::Share
                || is_recent(&partition, position)
                || !has_members && !is_written(&partition.topic)
            {
                continue;
            }
            let unread = unread::find(client, layout, &partition, committed, end).await?;
            if let Some(unread) = unread.filter(|it| (0..now - stall_timeout_ms(pace)).contains(&it.timestamp)) {
                waiting.push(Waiting { partition, committed, end, owner, unread });
            }
        }
        if has_members {
            suspects.push(Suspect { group, waiting, share_lag: None });
        } else {
            for waiting in &waiting {
                seen.add(&kinds::GROUP_ABANDONED, evidence(group, waiting, now), []);
            }
        }
    }

    watch(client, &mut suspects, scope).await?;
    for Suspect { group, waiting, .. } in &suspects {
        stuck_groups.insert(group.id.clone());
        for waiting in waiting {
            judge(client, &mut seen, group, waiting, now).await;
        }
    }
    Ok(seen.findings())
}

fn pace(brokers: &[(i32, Activity)], group: &str) -> Option<Pace> {
    let paces = brokers.iter().filter_map(|(_, activity)| {
        let past = activity.groups.iter().find(|past| past.group == group && past.moved_ms > 0)?;
        Some(Pace { still_ms: activity.now_ms.saturating_sub(past.moved_ms), commit_ms: past.pace_ms })
    });
    paces.min_by_key(|pace| pace.still_ms)
}

fn stall_timeout_ms(pace: Option<Pace>) -> i64 {
    pace.map_or(STALL_TIMEOUT_MS.2, |pace| {
        pace.commit_ms.saturating_mul(3).clamp(STALL_TIMEOUT_MS.0, STALL_TIMEOUT_MS.1)
    })
}

/// Whether a group must be examined. The doctor waits for commits for the time `watch`. A group whose commits are too
/// rare for that counts as healthy while it commits at its usual interval.
fn is_worth_a_look(pace: Option<Pace>, has_members: bool, watch: Duration) -> bool {
    match pace {
        None => has_members && !watch.is_zero(),
        // A consumer that assigns its partitions itself commits without being a member.
        Some(Pace { still_ms, .. }) if !has_members => (stall_timeout_ms(pace)..4 * RECENT_MS).contains(&still_ms),
        Some(Pace { still_ms, commit_ms }) => {
            still_ms >= stall_timeout_ms(pace) || i128::from(commit_ms.max(0)) * 2 < watch.as_millis() as i128
        }
    }
}

/// The partitions that a group should read, with their owners.
fn partitions(group: &Committer, described: Option<&Group>) -> BTreeMap<TopicPartition, Option<(String, String)>> {
    let members = described.map_or(&[][..], |group| &group.members);
    let is_wanted = |topic: &String| {
        members.iter().all(|it| it.topics.is_empty() && it.partitions.is_empty())
            || members.iter().any(|it| it.topics.contains(topic))
    };
    let committed = group.committed.keys().filter(|partition| is_wanted(&partition.topic)).map(|it| (it.clone(), None));
    let owned = members.iter().flat_map(|member| {
        let owner = (member.id.clone(), format!("{} at {}", member.client_id, member.host));
        member.partitions.iter().map(move |partition| (partition.clone(), Some(owner.clone())))
    });
    committed.chain(owned).collect()
}

/// Removes the partitions of the members that advance.
async fn watch(client: &mut Client, suspects: &mut Vec<Suspect<'_>>, scope: &Scope<'_>) -> Result<(), Error> {
    let end = Instant::now() + scope.watch;
    loop {
        suspects.retain(|suspect| !suspect.waiting.is_empty());
        let left = end.saturating_duration_since(Instant::now());
        let Some(first) = suspects.first().filter(|_| !left.is_zero()) else { return Ok(()) };
        (scope.on_step)(&format!("Watching group {}, {} s left", first.group.id.escape_debug(), left.as_secs()));
        sleep(LOOK_EVERY).await;

        for Suspect { group, waiting, share_lag } in &mut *suspects {
            let standing = Box::pin(Standing::read(client, group.kind, &group.id)).await?;
            let lag = standing.total_lag(&BTreeMap::new());
            let has_finished_some =
                lag.zip(std::mem::replace(share_lag, lag)).is_some_and(|(now, before)| now < before);
            let has_moved = |it: &&Waiting| {
                has_finished_some || standing.positions.get(&it.partition).map(|now| now.offset) != it.committed
            };
            let advancing: Vec<_> = waiting.iter().filter(has_moved).map(|it| it.owner.clone()).collect();
            waiting.retain(|it| !advancing.contains(&it.owner));
        }
    }
}

async fn judge(client: &mut Client, seen: &mut Observations, group: &Committer, waiting: &Waiting, now: i64) {
    let evidence = evidence(group, waiting, now);
    if let Some((producer, offset)) = waiting.unread.transaction {
        // The finding is valid even if the transactional id is unknown.
        let listed = transactions::list(client, &Filter { producers: &[producer], ..Filter::ALL }).await;
        let id = listed.unwrap_or_default().pop().map(|[id, ..]| id);
        let who = id.as_ref().map_or_else(|| format!("producer {producer}"), |id| format!("transactional id {id}"));
        let command = id.map(|id| tool("transactions", format_args!("describe --transactional-id {}", word(&id))));
        return seen.add(
            &kinds::GROUP_BEHIND_TRANSACTION,
            format!("{evidence}; {who} has a transaction open from offset {offset}"),
            command,
        );
    }

    let TopicPartition { topic, partition } = &waiting.partition;
    let record = format!(
        "--topic {} --partition {partition} --offset {} --max-messages 1",
        word(topic),
        waiting.committed.unwrap_or(0)
    );
    seen.add(&kinds::GROUP_STALLED, evidence, [tool("console-consumer", record)]);
}

fn evidence(Committer { id, state, .. }: &Committer, waiting: &Waiting, now: i64) -> String {
    let Waiting { partition, committed, end, owner, unread } = waiting;
    let offset_and_lag = committed.map_or_else(
        || format!("has no committed offset in {partition}"),
        |offset| format!("is at offset {offset} of {partition} with a lag of {}", end - offset),
    );
    let partition_owner = owner
        .as_ref()
        .map_or_else(|| format!("the group is {state}"), |(_, words)| format!("the partition is assigned to {words}"));
    format!(
        "group {id} {offset_and_lag} and makes no progress: its oldest unread record is {} s old, and \
         {partition_owner}",
        (now - unread.timestamp) / 1_000
    )
}

/// Reports the groups that lose members repeatedly. A single removal may be an accident, so it is not reported.
fn judge_expulsions(seen: &mut Observations, brokers: &[(i32, Activity)]) {
    for (_, activity) in brokers {
        for GroupPast { group, expulsions, expelled_ms, expelled_client, .. } in &activity.groups {
            let age_ms = activity.now_ms.saturating_sub(*expelled_ms);
            if *expulsions > 1 && age_ms < RECENT_MS {
                let last = format!("{expelled_client} {} s ago", age_ms.max(0) / 1_000);
                seen.add(
                    &kinds::MEMBERS_EXPELLED,
                    format!("group {group} has lost a member {expulsions} times, most recently {last}"),
                    [],
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_commits_rarely_is_suspected_only_when_it_falls_behind_its_pace() {
        let check = |still_s: i64, commit_s: i64, watch_s| {
            let pace = Pace { still_ms: still_s * 1_000, commit_ms: commit_s * 1_000 };
            is_worth_a_look(Some(pace), true, Duration::from_secs(watch_s))
        };
        assert!(check(1, 5, 12), "one of its partitions may stand still");
        assert!(!check(179, 60, 12) && check(180, 60, 12));
        assert!(!check(29, 5, 0) && check(30, 5, 0));
        assert!(check(300, 86_400, 12));
        let is_abandoned = |still_ms| is_worth_a_look(Some(Pace { still_ms, commit_ms: 1_000 }), false, Duration::MAX);
        assert!(!is_abandoned(1_000) && is_abandoned(30_000));
        assert!(!is_worth_a_look(None, true, Duration::ZERO) && !is_worth_a_look(None, false, Duration::MAX));
    }
}
