//! The share requests that a broker refuses, and their effect on a session.

use milena_protocol::messages::share_fetch::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};

use super::*;

/// Sends a fetch that does not wait for records.
fn error_of(client: &mut Client, request: ShareFetchRequest) -> Option<ResponseError> {
    client.send(ApiKey::ShareFetch, 2, &ShareFetchRequest { max_wait_ms: 0, ..request });
    ResponseError::try_from_code(client.receive::<ShareFetchResponse>(ApiKey::ShareFetch, 2).error_code)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_acquire_mode_and_a_negative_record_limit_are_invalid() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let Member { mut client, request } = Member::connect(address, "only", prepare(&mut Client::connect(address)));
        let invalid = Some(ResponseError::InvalidRequest);
        for (share_acquire_mode, max_records, expected) in [(2, 1, invalid), (0, -1, invalid), (1, 0, None)] {
            let request = ShareFetchRequest { max_records, share_acquire_mode, ..request.clone() };
            assert_eq!(error_of(&mut client, request), expected);
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_newest_connection_of_a_member_fetches_in_its_session() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut client = Client::connect(address);
        let topic_id = prepare(&mut client);
        let [mut old, mut new] = [(); 2].map(|()| Member::connect(address, "same", topic_id));
        assert_eq!((old.fetch(0), new.fetch(0)), (vec![], vec![]));
        client.append("jobs", b"job");

        for share_session_epoch in [1, -1] {
            let late = ShareFetchRequest { share_session_epoch, ..old.request.clone() };
            assert_eq!(error_of(&mut old.client, late), Some(ResponseError::ShareSessionNotFound));
        }
        drop(old);
        assert_eq!(new.fetch(1), [(0, 0, 1)]);
    })
    .await;
}

/// franz-go 1.21.0 to 1.22.0 does this.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_may_acknowledge_on_a_second_connection() {
    let dir = tempfile::tempdir().unwrap();
    with_broker(dir.path(), |address| {
        let mut second = Client::connect(address);
        let mut member = Member::connect(address, "only", prepare(&mut second));
        assert_eq!(member.fetch(0), []);
        second.append("jobs", b"job");
        assert_eq!(member.fetch(1), [(0, 0, 1)]);

        let ShareFetchRequest { group_id, member_id, share_session_epoch, mut topics, .. } = member.request.clone();
        let accept = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![1] };
        topics[0].partitions[0].acknowledgement_batches.push(accept);
        let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, is_renew_ack: false, topics };
        second.send(ApiKey::ShareAcknowledge, 2, &request);
        let response: ShareAcknowledgeResponse = second.receive(ApiKey::ShareAcknowledge, 2);
        assert_eq!((response.error_code, response.responses[0].partitions[0].error_code), (0, 0));
    })
    .await;
}
