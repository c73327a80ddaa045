//! Creates the topics and SCRAM users that the variables of images request, once the broker runs. Existing ones are not
//! changed.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{
        AlterUserScramCredentialsRequest, CreateTopicsRequest,
        alter_user_scram_credentials_request::ScramCredentialUpsertion,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
};
use milena_client::{text, topic_name};
use milena_config::environment;
use milena_metadata::scram::{ITERATIONS, ScramCredential, ScramMechanism};
use milena_metadata::{Call, Sender};
use milena_server::node::Node;

/// The client id in the audit log.
const CLIENT_ID: &str = "startup";
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check whether enough brokers have started.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// No `Debug`: it holds a password.
#[derive(Clone)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) password: String,
}

/// Gives a user a SCRAM credential unless there is one. Warns if that one has another password.
pub(super) async fn create_scram_user(node: &Node, mechanism: ScramMechanism, user: &User) {
    if let Some(stored) = node.image().scram.get(&user.name, mechanism) {
        let salted = mechanism.salted_password(user.password.as_bytes(), &stored.salt, stored.iterations);
        if ScramCredential::new(mechanism, &stored.salt, &salted, stored.iterations).stored_key != stored.stored_key {
            let name = &user.name;
            tracing::warn!(
                target: "milena",
                "The SCRAM user {name} already exists with a different password, so the configured password is \
                 ignored. Change the password with milena configs"
            );
        }
        return;
    }
    if node.config.joins_kafka() {
        // The login would work on all of Kafka's brokers, and outlive a rollback.
        let name = &user.name;
        tracing::warn!(target: "milena", "The SCRAM user {name} is not created, because this broker has joined a Kafka cluster");
        return;
    }
    let (salt, iterations) = (rand::random::<[u8; 24]>(), *ITERATIONS.start());
    let credential = ScramCredentialUpsertion::default()
        .with_name(text(&user.name))
        .with_mechanism(mechanism.id())
        .with_iterations(iterations)
        .with_salt(salt.to_vec().into())
        .with_salted_password(mechanism.salted_password(user.password.as_bytes(), &salt, iterations).into());
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
    let pending = node.audit_log.begin_own(CLIENT_ID, "AlterUserScramCredentials").of(request.clone());
    let created = node.submit(Call::from((0, request)).sent_by(Sender::Broker), CONTROLLER_TIMEOUT).await;
    pending.end_with(&created);
    let error = match created {
        Ok(response) => response.results.iter().find_map(|result| ResponseError::try_from_code(result.error_code)),
        Err(error) => Some(error),
    };
    if let Some(error) = error {
        tracing::error!(
            target: "milena",
            "cannot create the SCRAM user {}: {error}. Fix the cause, and restart the broker",
            user.name
        );
    }
}

/// The topics of `KAFKA_CREATE_TOPICS`.
pub(super) fn topics(variables: &[(String, String)]) -> Result<Vec<CreatableTopic>, String> {
    let separator = environment::value(variables, "KAFKA_CREATE_TOPICS_SEPARATOR").unwrap_or(",");
    // Compose files write a line end as the shell does: `$'\n'`.
    let separator = if separator.contains('\n') || separator.contains("\\n") { "\n" } else { separator };
    let list = environment::value(variables, "KAFKA_CREATE_TOPICS").unwrap_or_default().trim_matches('"');
    let refused = |entry| {
        format!("{entry} in KAFKA_CREATE_TOPICS does not have the form name:partitions:replicas[:cleanup.policy]")
    };
    let entries = list.split(separator).map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(|entry| topic(entry).ok_or_else(|| refused(entry))).collect()
}

/// Numbers that are left out are the broker's defaults.
pub(super) fn topic(entry: &str) -> Option<CreatableTopic> {
    let mut fields = entry.splitn(4, ':');
    let policy =
        |policy| CreatableTopicConfig::default().with_name(text("cleanup.policy")).with_value(Some(text(policy)));
    let topic = CreatableTopic::default()
        .with_name(topic_name(fields.next()?))
        .with_num_partitions(fields.next().unwrap_or("-1").parse().ok()?)
        .with_replication_factor(fields.next().unwrap_or("-1").parse().ok()?)
        .with_configs(fields.filter(|policy| !policy.is_empty()).map(policy).collect());
    Some(topic)
}

/// Creates the topics for which there are enough brokers, and returns the others.
pub(super) async fn create_topics(node: &Node, topics: Vec<CreatableTopic>) -> Vec<CreatableTopic> {
    let mut waiting = Vec::new();
    for topic in topics {
        match try_to_create(node, &topic).await {
            Ok(true) => {}
            Ok(false) => waiting.push(topic),
            Err(reason) => {
                tracing::error!(
                    target: "milena",
                    "cannot create the topic {} from KAFKA_CREATE_TOPICS: {reason}. The broker runs without this topic",
                    topic.name.0
                );
            }
        }
    }
    waiting
}

/// Creates each topic as soon as there are enough brokers for it.
pub(super) async fn create_topics_later(node: &Node, mut waiting: Vec<CreatableTopic>) {
    for topic in &waiting {
        tracing::info!(
            target: "milena",
            "The topic {} from KAFKA_CREATE_TOPICS will be created when enough brokers are running",
            topic.name.0
        );
    }
    while !waiting.is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
        waiting = create_topics(node, waiting).await;
    }
}

/// The replication factor that the topic would get.
pub(super) fn replicas_of(node: &Node, topic: &CreatableTopic) -> usize {
    let factor = if topic.replication_factor == -1 {
        node.settings().default_replication_factor
    } else {
        topic.replication_factor
    };
    factor.max(0) as usize
}

/// Returns whether the topic exists now. If it does not, the caller should retry. The error is the controller's reason
/// for a refusal.
pub(super) async fn try_to_create(node: &Node, topic: &CreatableTopic) -> Result<bool, String> {
    if node.image().topics.by_name(&topic.name).is_some() {
        return Ok(true);
    }
    if replicas_of(node, topic) > node.image().brokers.alive().count() {
        return Ok(false);
    }
    let mut topic = topic.clone();
    if node.protects_topic(&topic.name) {
        milena_server::registry::complete_topic(node, &mut topic);
    }
    let request = CreateTopicsRequest::default().with_topics(vec![topic]);
    let pending = node.audit_log.begin_own(CLIENT_ID, "CreateTopics").of(request.clone());
    let created = node.submit(Call::from((7, request)).sent_by(Sender::Broker), CONTROLLER_TIMEOUT).await;
    pending.end_with(&created);
    let Ok(response) = created else { return Ok(false) };
    for result in response.topics {
        let (name, message) = (result.name.0, result.error_message.unwrap_or_default());
        match ResponseError::try_from_code(result.error_code) {
            None => tracing::info!(target: "milena", "Created topic {name}."),
            Some(ResponseError::TopicAlreadyExists) => {}
            Some(_) => return Err(message.to_string()),
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(list: &str, separator: &str) -> Result<String, String> {
        let variables = [("KAFKA_CREATE_TOPICS", list), ("KAFKA_CREATE_TOPICS_SEPARATOR", separator)];
        let topics = topics(&variables.map(|(name, value)| (name.to_owned(), value.to_owned())))?;
        let shown = topics.iter().map(|topic| {
            let policy = topic.configs.first().and_then(|config| config.value.as_deref()).unwrap_or("-");
            format!("{} {} {} {policy}", topic.name.0, topic.num_partitions, topic.replication_factor)
        });
        Ok(shown.collect::<Vec<_>>().join("; "))
    }

    #[test]
    fn topics_are_read_as_compose_files_write_them() {
        assert_eq!(read("a:3:2, b:1:1:compact,c,", "").unwrap(), "a 3 2 -; b 1 1 compact; c -1 -1 -");
        assert_eq!(read("a:1:1:compact,delete\nb:2:1\n", "$'\n'").unwrap(), "a 1 1 compact,delete; b 2 1 -");
        assert!(read("a:three:1", "").unwrap_err().starts_with("a:three:1 in KAFKA_CREATE_TOPICS"));
    }
}
