//! Converts between the strings of messages, which are slices of a frame, and the owned strings of the state.

use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;
use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};
use uuid::Uuid;

/// Copies a string for a reply.
pub(super) fn to_str_bytes(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Copies a string for the state, so that the request's frame can be freed.
pub(super) fn to_arc(text: &StrBytes) -> Arc<str> {
    Arc::from(text.as_str())
}

/// Derives a random UUID from a ticket's seed.
pub(super) fn random_uuid(seed: u64) -> Uuid {
    let mut bytes = [0; 16];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}

/// Whether Java's `trim` leaves nothing.
pub(super) fn is_blank(text: &str) -> bool {
    text.chars().all(|character| character <= ' ')
}

/// Cuts a message that quotes a client's names to the length that a string on the wire may have.
pub(super) fn clipped(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(i16::MAX as usize));
    text
}

/// The order in which Java's `HashMap` returns these items, if it got them in the given order.
pub(super) fn in_hash_order<T>(mut items: Vec<T>, key: impl Fn(&T) -> &Arc<str>) -> Vec<T> {
    let buckets = (items.len() * 4).div_ceil(3).next_power_of_two().max(16);
    items.sort_by_cached_key(|item| {
        let hash = key(item).encode_utf16().fold(0_u32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
        (hash ^ hash >> 16) as usize % buckets
    });
    items
}
