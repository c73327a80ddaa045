//! The decisions of a mirror, which follows another cluster as a consumer and keeps its offsets.
//!
//! Everything here is pure. The module `mirroring` of the server waits for the source and acts on these decisions.
//!
//! # Restored topics
//!
//! A restored topic is a mirrored topic that has a restore id instead of a mirror. The brokers run no task for it, so
//! the client repeats each step until every leader has taken it.
//!
//! | state | stored as | the leaders |
//! |---|---|---|
//! | restoring | `Stopping` | append the saved batches |
//! | finishing | `Forced` | check where the saved batches end, abort open transactions, and report their stop offsets |
//! | finished | `Stopped` | serve clients |
//!
//! | subject | rule |
//! |---|---|
//! | retries | Each append names the end of the previous batch. The leader skips the batches that it has, and refuses the append if its log ends too early. So a retry, a second client or an unclean election cannot duplicate or skip records. |
//! | gaps | An empty batch fills an offset gap at the end of the saved range. It is appended like any other batch, so it never hides lost records. |
//! | validation | The leader reads every record, except in a batch above the decompression limit of Produce. It checks offsets, counts and markers. `max.message.bytes` and the timestamp limits do not apply. |
//! | many topics | One request has the same step for up to 100 topics. The broker serves them concurrently, so the controller commits their changes together. |
//! | disk space | The leader delays an append while segments await their upload, or the disk of a replica is nearly full ([`restore::space`]). For a tiered topic, each replica applies local retention every second, and removes the files at once. |
//! | quotas | `producer_byte_rate` and `controller_mutation_rate` apply. |
//! | producers | They get the retriable errors of a cutover. |
//! | consumers | Fetch and ListOffsets return `OFFSET_NOT_AVAILABLE`, and a Fetch first waits for its `fetch.max.wait.ms`. A share fetch returns no records. Groups can commit offsets. |
//! | topic changes | Partitions cannot be added until the restore has finished. Deleting the topic deletes its logs, without quarantine. That also works for the schema registry's topic. |
//! | schema registry | It cannot read its topic until the restore has finished. It then skips 100,000 ids, as after a forced cutover. |

pub mod acl_rules;
pub mod acls;
pub mod api;
pub mod comparison;
pub mod configs;
pub mod copy;
pub mod cutover;
pub mod failback;
pub mod gap;
mod lag;
pub mod offsets;
pub mod patterns;
pub mod restore;
pub mod retention;
pub mod secrets;
pub mod selection;
pub mod settings;
pub mod topics;
pub mod undelete;
pub mod validation;
pub mod verify;
