//! Detects AlterPartition requests that arrive after a newer request of the same broker.
//!
//! A leader that gets no response retries, and the controller may reject the retry. The controller must not accept the
//! earlier copy after that: the leader would not wait for a replica that the controller considers in sync. So brokers
//! number these requests, and the controller ignores one that arrives after a higher number. A new controller does not
//! know the numbers that its predecessor received, so a request is valid only in the term for which it was sent.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::AlterPartitionRequest;

/// The tag of the number; Kafka has no such field.
const TAG: i32 = 0x4D4C;
const TAG_OF_TERM: i32 = 0x4D54;

/// Adds the number to a request. A restarted broker may count from the beginning again, because it has a new broker
/// epoch.
pub fn number(mut request: AlterPartitionRequest, number: u64) -> AlterPartitionRequest {
    let mut bytes = BytesMut::new();
    bytes.put_u64(number);
    request.unknown_tagged_fields.insert(TAG, bytes.freeze());
    request
}

/// Names the term of the controller to which the request is sent.
pub(crate) fn set_term(term: u64, request: &mut AlterPartitionRequest) {
    request.unknown_tagged_fields.insert(TAG_OF_TERM, Bytes::copy_from_slice(&term.to_be_bytes()));
}

/// Whether the request was sent for another term. False for a request without a term.
pub(crate) fn is_for_other_term(term: u64, request: &AlterPartitionRequest) -> bool {
    request.unknown_tagged_fields.get(&TAG_OF_TERM).is_some_and(|named| **named != term.to_be_bytes())
}

/// The newest number of each broker, with its epoch.
#[derive(Debug, Default)]
pub(crate) struct NewestRequestNumbers(BTreeMap<i32, (i64, u64)>);

impl NewestRequestNumbers {
    /// Whether a newer request of the same broker has arrived before this one. False for a request without a number.
    pub(crate) fn has_overtaken(&mut self, request: &AlterPartitionRequest) -> bool {
        let number = request.unknown_tagged_fields.get(&TAG).and_then(|bytes: &Bytes| bytes.clone().try_get_u64().ok());
        let Some(number) = number else { return false };
        let heard = (request.broker_epoch, number);
        let newest = self.0.entry(request.broker_id.0).or_insert(heard);
        *newest = heard.max(*newest);
        *newest != heard
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(broker_epoch: i64, of: u64) -> AlterPartitionRequest {
        number(AlterPartitionRequest::default().with_broker_id(1.into()).with_broker_epoch(broker_epoch), of)
    }

    /// A request was stuck on its way to a controller, which lost its term and won a later one.
    #[test]
    fn a_request_counts_only_in_its_term() {
        let mut request = request(5, 1);
        assert!(!is_for_other_term(7, &request));
        set_term(5, &mut request);
        assert!(is_for_other_term(7, &request) && is_for_other_term(4, &request) && !is_for_other_term(5, &request));
    }

    #[test]
    fn an_older_copy_does_not_count() {
        let mut newest = NewestRequestNumbers::default();
        assert!(!newest.has_overtaken(&request(5, 1)));
        assert!(!newest.has_overtaken(&request(5, 2)));
        assert!(newest.has_overtaken(&request(5, 1)));
        assert!(!newest.has_overtaken(&request(9, 1)), "the broker has started again");
        assert!(newest.has_overtaken(&request(5, 3)));
        assert!(!newest.has_overtaken(&AlterPartitionRequest::default()), "without a number");
    }
}
