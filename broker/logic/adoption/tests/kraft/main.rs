//! Adoption and release of KRaft metadata, on a simulated disk.
//!
//! `golden/` has the metadata log dirs of four real Kafkas. Each was one node with a snapshot after every 1,000 bytes, and was killed
//! after these requests: create `orders` (2 partitions, `retention.ms=86400000`), create and delete `gone`, add ACLs for `alice` and `bob`,
//! remove that of `bob`, set a quota, add a SCRAM user (not on 3.3), produce a record. Kafka 4 had a dynamic quorum.
//! 4.4.0 also denied `alice` the network 192.0.2.0/24, and unregistered a second controller. `4.4.0-formatted` is the result of
//! `kafka-storage.sh format --no-initial-controllers` with the SCRAM user `admin`.

#![expect(clippy::unwrap_used, reason = "helpers of tests")]

mod adopt;
mod dirs;
mod join;
mod read;
mod release;
mod support;
