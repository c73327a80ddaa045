//! A Kafka client that returns values. It works against Milena and against Apache Kafka.
//!
//! [`Client`] sends requests to brokers and controllers, with Kafka's retries. [`groups`], [`lag`], [`producer`] and
//! [`consumer`] build on it. Settings have the keys of Kafka's Java clients, and an [`Error`] has their class and
//! message.
//!
//! Every Kafka request of the tools is built in this crate. A function sends its request once, unless it says that it
//! retries; a caller that needs retries runs it in [`Client::operation`].
//!
//! Absent: options, printing and exit codes. Warnings go to a function of the caller.

pub mod access;
pub mod acls;
pub mod activity;
pub mod brokers;
mod client;
pub mod configs;
pub mod consumer;
pub mod defaults;
pub mod deleted_topics;
pub mod features;
pub mod fetch;
mod group_kind;
pub mod groups;
pub mod hold;
pub mod lag;
pub mod mirrors;
pub mod pattern;
pub mod producer;
pub mod properties;
pub mod quorum;
pub mod quotas;
pub mod reassignments;
pub mod records;
pub mod recovery;
pub mod registry;
pub mod restore;
pub mod scram;
pub mod share_groups;
pub mod streams_groups;
pub mod throttles;
pub mod tokens;
pub mod topics;
pub mod transactions;
pub mod verification;

pub use client::{
    Address, Client, Cluster, Coordinated, Error, Isolation, Leader, ListedOffset, Node, OffsetQuery, Outcome,
    ResponseError, Servers, Settings, To, Topic, TopicPartition, Topics, addresses, by_topic, check, leader, text,
    timestamp, topic_name,
};
pub use group_kind::GroupKind;
