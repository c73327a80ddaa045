//! The schemas of a restore. Restored records name their schemas by id, so no saved id may name another schema.
//!
//! | the cluster's schemas topic | what the restore does |
//! |---|---|
//! | does not exist | restores it like any topic; a registry changes nothing until it opens |
//! | is the saved topic | nothing, because a registry never gives an id out twice |
//! | has no schemas | adds the saved ones |
//! | has schemas | compares the ids, and changes nothing |

mod topic;

use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_backup::restore::Replay;
use milena_client::restore::{self, State};
use milena_client::{Client, ResponseError};
use milena_protocol::kafka_uuid;
use milena_registry::{Comparison, Contents};

use super::Options;
use super::existing::deletions;
use super::select::probe;
use crate::error::Error;
use crate::output::{now, some};
use crate::repository::Repository;

/// What a restore does about the schemas.
#[derive(Debug)]
pub(super) enum Schemas {
    /// The schemas topic is restored like the other topics.
    Restore(Replay),
    Add(Box<Addition>),
    /// The cluster's schemas stay as they are. The text is for the plan.
    Keep(String),
}

/// Saved schemas for a topic that exists, and has none.
#[derive(Debug)]
pub(super) struct Addition {
    pub(super) topic: String,
    saved: Contents,
}

/// The schemas of a point, and their topic in the cluster.
pub(super) struct Saved<'a> {
    pub(super) point: Name,
    pub(super) cluster_id: &'a str,
    pub(super) manifest: &'a Manifest,
    pub(super) replay: Replay,
    pub(super) topic: &'a str,
}

impl Schemas {
    pub(super) async fn plan(
        options: &Options,
        saved: Saved<'_>,
        repository: &Repository,
        client: &mut Client,
    ) -> Result<Self, Error> {
        let (name, saved_name) = (saved.topic, &saved.manifest.schemas_topic);
        let mut found = client.operation("metadata", async |client| client.topics(Some(&[name]), false).await).await?;
        let id = match found.remove(name) {
            Some(Ok(topic)) => topic.id,
            Some(Err(error)) if error.is(ResponseError::TopicAuthorizationFailed) => {
                return Self::unreadable(options, &saved, client).await;
            }
            Some(Err(error)) if !error.is(ResponseError::UnknownTopicOrPartition) => return Err(error.into()),
            _ => return Ok(Self::Restore(saved.replay)),
        };
        if kafka_uuid::encode(id) == saved.manifest.topics[saved_name].id {
            return Ok(Self::Keep(format!("Keep the schemas: {name} is still the saved topic.")));
        }

        match restore::plan(client, &[probe(saved.point, saved_name, name)]).await?.remove(0).map(|it| it.state) {
            Ok(State::Finished) => return Ok(Self::Keep(format!("Keep the schemas: {name} is restored already."))),
            Ok(_) => return Ok(Self::Restore(saved.replay)),
            // Another topic has the name, or the user may only read it.
            Err(_) => {}
        }
        if client.operation("restoreTopic", async |client| client.unfinished_restores().await).await?.contains(name) {
            let error = Error::refused(format_args!(
                "The schemas topic {name} belongs to an unfinished restore of another point. Nothing was changed. \
                 Finish that restore. Or, to give it up, delete the topic and restore again:"
            ));
            let error = deletions(options, &[name]).into_iter().fold(error, Error::line);
            return Err(error.line(options.at_point(saved.point).command()));
        }

        let present = match Box::pin(topic::read(client, name)).await {
            Err(error) if error.is(ResponseError::TopicAuthorizationFailed) => {
                return Self::unreadable(options, &saved, client).await;
            }
            present => present.map_err(|error| with_way_out(error.into()))?,
        };
        let contents = Box::pin(topic::read_saved(repository, saved.replay)).await.map_err(with_way_out)?;
        if contents.fit_into(&present) {
            return Ok(Self::Add(Box::new(Addition { topic: name.to_owned(), saved: contents })));
        }
        Self::compared(options, &contents.compare(&present))
    }

    fn compared(options: &Options, comparison: &Comparison) -> Result<Self, Error> {
        let Comparison { different, free, missing } = comparison;
        let mut conflicts = Vec::new();
        if !different.is_empty() {
            conflicts.push(format!("has other schemas under the saved ids {}", some(different)));
        }
        if !free.is_empty() {
            conflicts.push(format!("lacks the saved ids {}, and may give them to other schemas", some(free)));
        }

        if conflicts.is_empty() && missing.is_empty() {
            return Ok(Self::Keep("Keep the schemas: the cluster has all saved ids.".to_owned()));
        }
        if conflicts.is_empty() {
            return Ok(Self::Keep(format!(
                "Warning: the cluster has no schemas with the saved ids {}. Consumers cannot decode records with these \
                 ids until you import their schemas.",
                some(missing)
            )));
        }
        let conflict = format!(
            "registry {}. Consumers would decode restored records with these ids wrongly.",
            conflicts.join(", and it ")
        );
        if options.allow_schema_conflicts {
            return Ok(Self::Keep(format!("Warning: the cluster's {conflict}")));
        }
        Err(Error::refused(format_args!(
            "The cluster's {conflict} Nothing was changed. Restore into a cluster without schemas, before its producers \
             start. If the selected topics have no records with these ids, add --allow-schema-conflicts."
        )))
    }

    /// A topic's owner may restore it into its own cluster without a permission on the schemas. A restore of all topics
    /// rebuilds a cluster, and the new one may have the id of the lost one.
    async fn unreadable(options: &Options, saved: &Saved<'_>, client: &mut Client) -> Result<Self, Error> {
        let id = client.operation("metadata", async |client| Ok(client.cluster().await?.id.clone())).await?;
        let cause =
            format!("schemas cannot be compared with the saved ones, because you may not read {}.", saved.topic);
        if options.allow_schema_conflicts || (id.as_deref() == Some(saved.cluster_id) && !options.topics.is_empty()) {
            return Ok(Self::Keep(format!("Warning: the cluster's {cause}")));
        }
        Err(with_way_out(Error::refused(format_args!(
            "The cluster's {cause} You need Read on that topic, and also Create and Write if it has no schemas."
        ))))
    }
}

impl Addition {
    /// The registry is read-only meanwhile. After an interruption, it stays so until the restore is repeated.
    pub(super) async fn write(&self, client: &mut Client) -> Result<(), Error> {
        let name = self.topic.as_str();
        let overtaken = || {
            Error::refused(format_args!(
                "A client has registered a schema in {name} during the restore. Stop the producers."
            ))
        };
        let before = Box::pin(topic::read(client, name)).await?;
        Box::pin(topic::produce(client, name, before.lock())).await?;
        let locked = Box::pin(topic::read(client, name)).await?;
        if !self.saved.fit_into(&locked) {
            Box::pin(topic::produce(client, name, locked.unlock(None))).await?;
            return Err(overtaken());
        }

        let added = Box::pin(topic::produce(client, name, self.saved.additions(&locked, now()))).await;
        added
            .map_err(|error| Error::from(error).and("The schema registry is read-only until the restore continues."))?;
        Box::pin(topic::produce(client, name, locked.unlock(Some(&self.saved)))).await?;

        // Another product's registry may have ignored the mode.
        let after = Box::pin(topic::read(client, name)).await?;
        if self.saved.compare(&after) == Comparison::default() { Ok(()) } else { Err(overtaken()) }
    }
}

/// Adds the option that avoids an obstacle for the schemas.
pub(super) fn with_way_out(error: Error) -> Error {
    error.and("Nothing was changed. If the selected topics use no schemas, add --no-schemas.")
}
