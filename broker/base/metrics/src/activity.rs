//! DescribeActivity: rates, connections and recent refusals of one broker, which Kafka's protocol does not have.
//!
//! Only Milena serves this request, and ApiVersions does not list it. It needs DESCRIBE on the cluster. The request has
//! header version 1 and no body. The response has header version 0, an error code of two bytes, and an [`Activity`] as
//! JSON. A reader ignores fields that it does not know, and takes the default for those that are missing.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::verification::Scrubbing;

/// The API key of DescribeActivity.
pub const KEY: i16 = 0x4D41;

/// The recent activity of one broker. Times are milliseconds since 1970, rates are per second.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Activity {
    /// The broker's release.
    pub version: String,
    /// Whether the broker has joined an Apache Kafka cluster, so that the controllers are Kafka's.
    pub is_joined: bool,
    /// The broker's clock.
    pub now_ms: i64,
    /// How far that clock is ahead of the time that deletions by age go by. 0 unless it has jumped in the last hour.
    pub clock_ahead_ms: i64,
    /// When the broker started.
    pub started_ms: i64,
    /// One sample every five seconds, for the last quarter of an hour. The oldest comes first.
    pub history: Vec<Sample>,
    /// The topics with traffic on this broker that the client may describe.
    pub topics: Vec<TopicRates>,
    /// How many connections are open.
    pub connection_count: usize,
    /// At most 1,000 of them, the busiest first.
    pub connections: Vec<Connection>,
    /// The last 256 different refusals, the newest first.
    pub refusals: Vec<RefusedClient>,
    /// At most 1,000 groups that have recently committed offsets or lost members on this broker, and that the client
    /// may describe.
    pub groups: Vec<GroupPast>,
    /// The certificate of each listener with TLS.
    pub certificates: Vec<Certificate>,
    /// Tiered storage; `None` if the broker has no store.
    pub tiering: Option<Tiering>,
    /// The log dirs that hold quarantined records.
    #[serde(rename = "aside")]
    pub quarantined: Vec<QuarantineUsage>,
    /// The log dirs whose disk does not respond.
    pub hanging: Vec<String>,
    /// At most 1,000 partitions without a leader that were in a log dir which this broker does not find, by topic. The client may
    /// describe the topics.
    pub without_log_dir: Vec<(String, i32)>,
    /// At most 1,000 replicas that this broker cannot open or create: topic, index, and the disk error. The client may describe the
    /// topics.
    pub unopened: Vec<(String, i32, String)>,
    /// At most 1,000 partitions that wait for offline replicas although another one runs: topic, index, and the awaited brokers.
    /// The client may describe the topics.
    pub waiting: Vec<(String, i32, Vec<i32>)>,
    /// Whether the whole cluster has paused retention and compaction.
    pub is_retention_paused: bool,
    /// At most 1,000 topics whose retention and compaction are paused on this broker. The client may describe them.
    pub paused_topics: Vec<String>,
    /// Whether this broker has recently refused a read because it could not confirm that it still leads.
    pub refuses_reads: bool,
    /// Why this broker cannot connect to a leader that it follows, by the leader's id.
    pub unreachable_leaders: BTreeMap<i32, String>,
    /// The listeners on which a user has bitnami's default password. Empty unless the client has ALTER on the cluster.
    pub default_passwords: Vec<String>,
    /// At most 1,000 partitions whose dead letters wait. The client may describe the group and both topics of each.
    pub blocked_letters: Vec<BlockedLetters>,
    /// The schema registry; `None` if the broker has none.
    pub schema_registry: Option<SchemaRegistry>,
    /// Replica comparisons, corruption and repairs, for the topics that the client may describe.
    pub scrubbing: Scrubbing,
}

/// The schema registry of one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemaRegistry {
    /// Whether the registry has read its topic to the end once.
    pub is_loaded: bool,
    /// Why the registry cannot read its topic now.
    pub failure: Option<String>,
    /// Why its topic could lose schemas, or has unreadable ones. The registry then serves only reads.
    pub unfitness: Option<String>,
    /// Which mirror or other registry writes to its topic. The registry then serves only reads.
    pub other_writer: Option<String>,
    /// The number of subjects.
    pub subjects: usize,
    /// The number of schemas.
    pub schemas: usize,
    /// The number of records with a type of key that it does not know.
    pub unknown_keys: usize,
    /// The number of records that it cannot parse.
    pub bad_records: usize,
    /// The number of ids that name several schemas.
    pub conflicts: usize,
    /// Why the registry assigns no new ids, and how to fix that.
    pub lost_ids: Option<String>,
    /// A line for each GUID that names two schemas. It has at most 100.
    pub shared_guids: Vec<String>,
    /// A line for each version that clients cannot load. It has at most 100.
    pub unloadable: Vec<String>,
    /// The memory of its schemas and settings.
    pub stored_bytes: usize,
    /// The memory limit at which it rejects new schemas and settings.
    pub stored_bytes_max: usize,
}

/// The dead letters of one share group and one partition, while they cannot be written.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BlockedLetters {
    /// The group's id.
    pub group: String,
    /// The topic of the records.
    pub topic: String,
    /// The partition of the records.
    pub partition: i32,
    /// The topic that the group names. It may be any text.
    pub dead_letter_topic: String,
    /// The number of records that wait.
    pub count: i64,
    /// Why the last attempt has failed.
    pub obstacle: Obstacle,
    /// The details, as a sentence about the dead-letter topic.
    pub reason: String,
}

/// Why dead letters cannot be written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The topic does not exist, and the broker does not or cannot create it.
    Missing,
    /// Its name is invalid, or lacks `errors.deadletterqueue.topic.name.prefix`.
    WrongName,
    /// It lacks `errors.deadletterqueue.group.enable=true`.
    NotEnabled,
    /// The principal of the brokers lacks Write on it.
    Denied,
    /// Writing the dead letters fails, or reading the original records does.
    #[default]
    #[serde(other)]
    Failing,
}

/// The amount of quarantined data in a log dir.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QuarantineUsage {
    /// The log dir's path.
    pub log_dir: String,
    /// The number of directories and files.
    pub count: usize,
    /// Their size.
    pub bytes: u64,
}

/// A broker's traffic in five seconds. Replication does not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// The end of the sample's interval.
    pub time_ms: i64,
    /// Records from producers.
    pub messages_in: f64,
    /// Bytes from producers.
    pub bytes_in: f64,
    /// Bytes to consumers.
    pub bytes_out: f64,
    /// Requests of clients.
    pub requests: f64,
    /// Median time from a Produce request to its response; `None` without a request.
    pub produce_p50_ms: Option<f64>,
    /// The 99th percentile of that time.
    pub produce_p99_ms: Option<f64>,
}

/// A topic's traffic on one broker in the last sample.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicRates {
    /// The topic's name.
    pub topic: String,
    /// Records from producers.
    pub messages_in: f64,
    /// Bytes from producers.
    pub bytes_in: f64,
    /// Bytes to consumers.
    pub bytes_out: f64,
}

/// Identifies a client. Its id and software are the client's own text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Peer {
    /// Its IP address.
    pub host: String,
    /// The name of the listener that it reached.
    pub listener: String,
    /// Such as `User:ANONYMOUS`; empty before the authentication.
    pub principal: String,
    /// `client.id`; empty before the first request.
    pub client_id: String,
    /// Name and version of its library (KIP-511), with a blank between them; empty if it has named none.
    pub software: String,
}

/// An open connection.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Connection {
    /// The client.
    pub peer: Peer,
    /// The groups whose ACLs have allowed its requests, such as `Group:payments`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowing_groups: Vec<String>,
    /// The client's port.
    pub port: u16,
    /// When it was opened.
    pub opened_ms: i64,
    /// Requests in the last sample.
    pub requests: f64,
    /// Bytes of these requests.
    pub bytes_in: f64,
    /// Bytes of their responses.
    pub bytes_out: f64,
}

/// The reason for which a broker has refused a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RefusalKind {
    /// The TLS handshake or the SASL exchange failed.
    Authentication,
    /// The authorizer denied an operation.
    Authorization,
    /// A connection limit was reached.
    Limit,
    /// The broker closed the connection because of what it received.
    Protocol,
    /// A request failed with an error that is not retriable.
    #[default]
    #[serde(other)]
    Request,
}

/// A refusal, and how often the same client has received it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusedClient {
    /// When it last happened.
    pub time_ms: i64,
    /// How often it has happened.
    pub count: u64,
    /// The client.
    pub peer: Peer,
    /// What was refused.
    pub kind: RefusalKind,
    /// The reason. It may contain the client's text.
    pub reason: String,
    /// For a denied operation, the permission that an ACL would have to grant.
    pub denied: Option<Denied>,
    /// The topic or group of a refused request; `None` if the requesting client may not describe it.
    pub subject: Option<Subject>,
    /// The numbers of the last refusal with this subject, such as a size and its limit.
    pub detail: String,
}

/// The topic or the group of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The topic of a producer.
    Topic(String),
    /// The group of a member.
    Group(String),
}

impl RefusedClient {
    /// The reason with the subject and its numbers.
    pub fn full_reason(&self) -> String {
        let detail = if self.detail.is_empty() { String::new() } else { format!(": {}", self.detail) };
        match &self.subject {
            Some(Subject::Topic(topic)) => format!("{} for topic {topic}{detail}", self.reason),
            Some(Subject::Group(group)) => format!("{} for group {group}{detail}", self.reason),
            None => self.reason.clone(),
        }
    }
}

/// A coordinator's statistics of a group. A time of 0 means never.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupPast {
    /// The group's id.
    pub group: String,
    /// When a client last committed offsets that differ from the previous ones.
    pub moved_ms: i64,
    /// The time between that commit and the client's previous one.
    pub pace_ms: i64,
    /// How often a member was removed from the group because it was too slow. The count restarts after 15 minutes
    /// without a removal.
    pub expulsions: u64,
    /// When the last such member was removed.
    pub expelled_ms: i64,
    /// That member's `client.id`.
    pub expelled_client: String,
}

/// An operation that the authorizer has denied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Denied {
    /// Such as `READ`.
    pub operation: String,
    /// Such as `Topic`, `Group`, `Cluster` or `TransactionalId`.
    pub resource_type: String,
    /// The resource's name; empty if the requesting client may not describe that resource.
    pub name: String,
}

/// The certificate that a listener shows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Certificate {
    /// The listener's name.
    pub listener: String,
    /// When the first certificate of its chain expires.
    pub expires_ms: i64,
    /// When that certificate became valid.
    pub issued_ms: i64,
}

/// A broker's remote store, and the tiered partitions that it leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tiering {
    /// `s3://bucket/prefix`, the same with `gs` or `az`, or the directory.
    pub store: String,
    /// The outcome of the last request to the store.
    pub state: StoreState,
    /// Why that request failed. It contains no secret.
    pub error: String,
    /// When this state began.
    pub since_ms: i64,
    /// Whether the removal of objects waits for the operator's consent.
    pub is_removal_paused: bool,
    /// The tiered partitions that the broker leads and the client may describe.
    pub partitions: Vec<TieredPartition>,
}

/// Whether a store works.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreState {
    /// The store responds.
    Ok,
    /// The store rejects the credentials, or they lack a permission.
    Denied,
    /// The bucket or the directory does not exist.
    NoBucket,
    /// The store cannot be reached, or does not respond in time.
    #[serde(rename = "no_answer")]
    NoResponse,
    /// The store responds with another error.
    Failed,
    /// No request has ended yet.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Where the records of a tiered partition are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TieredPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset of the whole log.
    pub log_start_offset: i64,
    /// The first offset on the leader's disk.
    pub local_start_offset: i64,
    /// The end of the records in the store, exclusive.
    pub tiered_end_offset: i64,
    /// Bytes on the leader's disk.
    pub local_bytes: u64,
    /// Bytes in the store.
    pub remote_bytes: u64,
    /// Segments in the store.
    pub remote_segments: u64,
    /// Bytes of closed segments that are not in the store yet.
    pub lag_bytes: u64,
    /// The number of these segments.
    pub lag_segments: u64,
}
