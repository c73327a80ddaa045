//! The checks of a cluster. Each file gathers the facts for one check, and has the rules that evaluate them.

mod activity;
mod application;
mod configs;
pub(crate) mod controllers;
mod dead_letters;
mod disks;
mod groups;
mod growth;
mod joined;
mod layout;
mod mirrors;
mod offsets;
mod partitions;
mod progress;
mod quorum;
mod restores;
mod schemas;
mod scrubbing;
mod store;
mod transactions;
mod unread;

use std::time::Duration;

use milena_client::{Client, Error, ResponseError, To, reassignments};
use tokio::time::timeout;

use crate::{kinds, report::Report};
pub(crate) use application::Application;
use layout::Layout;

/// The default of `--min-free-disk`.
pub(crate) const FREE_DISK_PERCENT: u8 = 10;

/// Time limit for one request, or a few.
const SHORT: Duration = Duration::from_secs(10);
/// Time limit for a check that queries every group or partition.
const LONG: Duration = Duration::from_mins(1);

/// What to check, and for how long.
pub(crate) struct Scope<'a> {
    pub(crate) application: &'a Application,
    pub(crate) free_disk_percent: u8,
    /// These brokers have already failed, so no check waits for them.
    pub(crate) unusable: &'a [i32],
    /// The longest time for which suspected groups are watched.
    pub(crate) watch: Duration,
    /// Called with a short description of each step.
    pub(crate) on_step: &'a dyn Fn(&str),
}

/// Checks a cluster without waiting to observe groups or disk growth. It changes nothing, and reports a check that
/// could not run in [`Report::skipped`].
///
/// It queries every partition and group, so do not call it often.
pub async fn examine(client: &mut Client) -> Report {
    let (application, watch) = (&Application::default(), Duration::ZERO);
    let scope = Scope { application, free_disk_percent: FREE_DISK_PERCENT, unusable: &[], watch, on_step: &|_| () };
    examine_with(client, &scope).await
}

/// Like [`examine`], within a scope.
pub(crate) async fn examine_with(client: &mut Client, scope: &Scope<'_>) -> Report {
    let mut report = Report::default();
    Box::pin(run_checks(client, scope, &mut report)).await;
    report
}

async fn run_checks(client: &mut Client, scope: &Scope<'_>, report: &mut Report) {
    let Scope { application, free_disk_percent, unusable, on_step, .. } = *scope;
    on_step("Checking the brokers and the partitions");
    let mut layout = match within(LONG, Layout::gather(client)).await {
        Ok(layout) => layout,
        Err(error) => return report.skip("cluster", error),
    };
    for id in layout.nodes.keys() {
        if unusable.contains(id) || within(SHORT, client.api_versions(To::Node(*id))).await.is_err() {
            layout.silent.insert(*id);
        }
    }

    let fenced = within(SHORT, client.describe_cluster(true)).await.map(|response| layout.note_fenced(&response));
    let gaps = fenced.err().map(|error| {
        format!("cannot list fenced brokers, so a fenced broker without replicas is not reported: {error}")
    });
    report.add("brokers", partitions::judge_brokers(&layout), gaps.into_iter().collect());

    report.add_outcome("quorum", quorum::examine(client, &layout).await);
    let ongoing = if report.findings.iter().any(|finding| finding.id == kinds::QUORUM_LOST.id) {
        Err("the controller quorum has no working majority".to_owned())
    } else {
        within(SHORT, reassignments::ongoing(client)).await.map_err(|error| error.message)
    };
    let gaps = match ongoing {
        Ok(ongoing) => {
            layout.note_reassignments(&ongoing);
            Vec::new()
        }
        Err(reason) => vec![format!("cannot list reassignments, so leftover throttles are not checked: {reason}")],
    };
    report.add("partitions", partitions::judge(&layout), gaps);

    mirrors::examine(client, &mut layout, report).await;
    restores::examine(client, &mut layout, report).await;
    let configs = configs::examine(client, &layout, application, report).await;
    if !application.groups.is_empty() {
        report.add_outcome("groups", within(LONG, groups::examine(client, &layout, &configs, application)).await);
    }
    if !application.topics.is_empty() {
        report.add_outcome("keys", within(LONG, application.examine_keys(client, &layout, &configs)).await);
    }
    on_step("Checking the disks, the transactions and the groups");
    let sample = disks::examine(client, &layout, &configs.tiered(), free_disk_percent, report).await;
    report.add_outcome("transactions", within(LONG, transactions::examine(client, &layout)).await);
    let offsets = offsets::examine(client, &layout, report).await;
    let unfit = dead_letters::examine(client, &layout, &configs, report).await;
    let brokers = activity::examine(client, &layout, &unfit, report).await;

    let progress =
        async { progress::examine(client, &layout, &offsets?, &brokers, scope, &mut report.stuck_groups).await };
    let progress = within(LONG + scope.watch, progress).await;
    report.add_outcome("progress", progress);
    report.add_outcome("growth", within(LONG, growth::examine(client, &layout, &configs, &sample, scope)).await);
}

/// Limits the time of a request: the client's own timeouts may be long, and some of its functions retry.
async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| Err(Error::local("TimeoutException", format!("no response within {} seconds", limit.as_secs())));
    match timeout(limit, request).await.unwrap_or_else(late) {
        // Apache Kafka's own message prints the whole request.
        Err(error) if error.is(ResponseError::ClusterAuthorizationFailed) => Err(error.with_default_message()),
        outcome => outcome,
    }
}

/// Queries each reachable broker. Returns the responses, and a reason for each broker that gave none.
async fn query_brokers<T>(
    client: &mut Client,
    layout: &Layout,
    mut send_request: impl AsyncFnMut(&mut Client, i32) -> Result<T, Error>,
) -> (Vec<(i32, T)>, Vec<String>) {
    let mut responses = Vec::new();
    let mut gaps: Vec<_> =
        layout.unlisted.iter().map(|id| format!("broker {id} does not have this client's listener")).collect();
    for id in layout.nodes.keys().copied() {
        if layout.silent.contains(&id) {
            gaps.push(format!("broker {id} does not respond"));
            continue;
        }
        match within(SHORT, send_request(client, id)).await {
            Ok(response) => responses.push((id, response)),
            Err(error) => gaps.push(format!("broker {id}: {error}")),
        }
    }
    (responses, gaps)
}
