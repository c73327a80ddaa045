//! Runs the mirrors of the metadata on this broker. `milena_mirror` makes their decisions.
//!
//! Each mirror has a `Link` with three tasks: `copying` for the partitions that this broker leads, `groups` for the groups
//! that it coordinates, and `admin` for topics, configs and ACLs. The supervisor ends them when the mirror's keys change, when it is
//! deleted, and when the broker stops. Without a mirror there is only one task, which waits for the metadata.

mod acls;
mod admin;
mod configs;
mod copying;
mod description;
mod failback;
mod groups;
pub(crate) mod operations;
mod source;
mod topics;
mod validation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use milena_metadata::mirror::Mirror;
use milena_mirror::api;
use milena_mirror::patterns::check_meant_for_topics;
use milena_mirror::settings::{Settings, misread_keys};
use tokio::sync::watch;
use tokio::task::JoinSet;
use uuid::Uuid;

pub use description::describe;
use source::Source;

use crate::mirror_links::MirrorLink;
use crate::node::Node;

/// The logger of mirrors.
pub(crate) const LOGGER: &str = "kafka.server.ClusterMirror";
/// Pause after a failed attempt.
const RETRY: Duration = Duration::from_secs(2);

/// One mirror on this broker. It is replaced when the mirror's configuration changes. It exists even with an unusable
/// configuration, because a forced cutover needs it.
pub(crate) struct Link {
    pub(crate) node: Arc<Node>,
    pub(crate) name: Arc<str>,
    pub(crate) source: Source,
    pub(crate) settings: Settings,
    pub(crate) copying: copying::Status,
    pub(crate) groups: groups::Status,
    admin: admin::Status,
}

impl MirrorLink for Link {
    fn progress(&self, topic_id: Uuid, index: i32) -> Option<api::Progress> {
        self.copying.progress(&self.node, topic_id, index)
    }

    fn add_findings(&self, described: &mut api::Mirror) {
        let (found, image) = (self.admin.found(), self.node.image());
        let known: BTreeSet<_> = image.scram.users().collect();
        described.errors.extend(found.errors.iter().cloned().chain(self.groups.errors()));
        if admin::is_in_charge(&self.node, &image) {
            found.add_comparisons(described);
            validation::add_refusals(&image, &found, described);
        }
        self.groups.add_list(described);
        described.groups = self.groups.groups(self.node.now());
        described.missing_users = found.users.iter().filter(|user| !known.contains(user.as_str())).cloned().collect();
    }

    fn refresh(&self) -> BoxFuture<'_, Result<(), api::MirrorError>> {
        Box::pin(async move {
            Box::pin(admin::round(self)).await.map_err(|message| api::MirrorError {
                topic: None,
                group: None,
                message,
            })?;
            Box::pin(groups::refresh(self)).await
        })
    }

    fn fail_diverged<'a>(&'a self, topics: &'a [String]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(topics::fail_diverged(self, topics))
    }
}

/// Supervises every mirror until the broker stops. A mirror's next link begins only after the tasks of its last one have ended.
pub(crate) async fn run(node: Arc<Node>, mut stopped: watch::Receiver<bool>) {
    let (mut changes, mut running) = (node.replicas.changes(), BTreeMap::<Arc<str>, JoinSet<()>>::new());
    loop {
        let image = node.image();
        for (name, mut tasks) in std::mem::take(&mut running) {
            if image.mirrors.get(&name).is_some_and(|mirror| node.mirrors.get(mirror).is_some()) {
                running.insert(name, tasks);
            } else {
                node.mirrors.remove(&name);
                tasks.shutdown().await;
            }
        }
        for mirror in image.mirrors.iter() {
            running.entry(Arc::clone(&mirror.name)).or_insert_with(|| start(&node, mirror));
        }
        drop(image);

        tokio::select! {
            biased;
            _ = stopped.wait_for(|stopped| *stopped) => break,
            _ = changes.changed() => {}
        }
    }
    for mut tasks in running.into_values() {
        tasks.shutdown().await;
    }
}

/// Makes the link of a mirror, and returns its tasks.
fn start(node: &Arc<Node>, mirror: &Arc<Mirror>) -> JoinSet<()> {
    let of_rules = mirror.rules.iter().filter_map(|rule| check_meant_for_topics(&rule.pattern).err());
    for message in misread_keys(&mirror.config.0).map(|(_, message)| message).chain(of_rules) {
        let message = message.escape_debug();
        tracing::warn!(target: LOGGER, "Mirror {} keeps a pattern that may select the wrong names: {message}", mirror.name);
    }

    let link = Arc::new(Link {
        node: Arc::clone(node),
        name: Arc::clone(&mirror.name),
        source: Source::new(node, &mirror.name, &mirror.config, Some(Arc::clone(&mirror.source_cluster_id))),
        // `Source` fails every request if the keys cannot be parsed, so nothing is copied with these defaults.
        settings: Settings::parse(&mirror.config.0).unwrap_or_default(),
        copying: copying::Status::default(),
        groups: groups::Status::default(),
        admin: admin::Status::default(),
    });
    let mut tasks = JoinSet::new();
    tasks.spawn(Box::pin(copying::run(Arc::clone(&link))));
    tasks.spawn(Box::pin(groups::run(Arc::clone(&link))));
    tasks.spawn(Box::pin(admin::run(Arc::clone(&link))));
    node.mirrors.insert(mirror, link);
    tasks
}

/// Begins the audit of a change that a mirror copies from its source.
fn audit(link: &Link, action: &'static str) -> crate::audit::Audit {
    link.node.audit_log.begin_own(&format!("mirror {}", link.name), action)
}
