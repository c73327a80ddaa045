//! How the operator lets a replica continue without an object that cannot be read.

use milena_metadata::image::{ACCEPT_LOSS, MetadataImage};
use milena_tier::ObjectId;

/// The nonce of the upload that the operator has given up.
pub(crate) fn accepted_loss(image: &MetadataImage) -> Option<u64> {
    u64::from_str_radix(image.configs.default_broker().get(ACCEPT_LOSS)?.trim(), 16).ok()
}

/// The command that gives up an upload.
pub(crate) fn consent_command(id: ObjectId) -> String {
    format!(
        "milena configs --bootstrap-server ADDRESS --alter --entity-type brokers --entity-default --add-config \
         {ACCEPT_LOSS}={:016x}",
        id.nonce
    )
}
