//! ApiVersions (key 18), versions 0 to 5. v5 names the cluster and the node that the client expects (KIP-1242). Its answer has the
//! bytes of v4, so the crate writes all answers.

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;

use super::{WireError, flexible};
use crate::api::API_VERSIONS;
use crate::flexible_structs;

/// The node id of a client that expects no particular node.
const NO_NODE: i32 = -1;

flexible_structs! {
    pub struct ApiVersionsRequest {
        [since 3] client_software_name: StrBytes,
        [since 3] client_software_version: StrBytes,
        [since 5] cluster_id: Option<StrBytes>,
        [since 5] node_id: i32 = NO_NODE,
    }
}

impl ApiVersionsRequest {
    /// Reads a request's body.
    ///
    /// # Errors
    /// [`WireError`] if the body is cut off or malformed.
    pub fn from_body(body: &Bytes, version: i16) -> Result<Self, WireError> {
        flexible::decode(body, version, flexible::encoding(API_VERSIONS, version)).map(|(request, _)| request)
    }

    /// Writes a request's body.
    ///
    /// # Errors
    /// None in practice: only records in a file cannot be encoded.
    pub fn to_body(&self, version: i16) -> anyhow::Result<Vec<u8>> {
        Ok(flexible::encode(self, version, flexible::encoding(API_VERSIONS, version))?.concat())
    }

    /// Whether the software has a well-formed name and version, and cluster and node are both given or both absent.
    pub fn is_valid(&self, version: i16) -> bool {
        let names_software =
            is_software_word(&self.client_software_name) && is_software_word(&self.client_software_version);
        (version < 3 || names_software) && self.cluster_id.is_none() == (self.node_id == NO_NODE)
    }

    /// Whether the request names a cluster id or a node id that differs from the arguments.
    pub fn is_misrouted(&self, cluster_id: &str, node_id: i32) -> bool {
        self.cluster_id.as_deref().is_some_and(|expected| expected != cluster_id || self.node_id != node_id)
    }
}

/// The version in which the crate writes the answer to a request of this version.
pub fn response_version(version: i16) -> i16 {
    version.min(4)
}

/// `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?`
fn is_software_word(word: &str) -> bool {
    let bytes = word.as_bytes();
    let is_end = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    is_end(bytes.first())
        && is_end(bytes.last())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::golden_message;

    fn expecting(cluster_id: Option<&'static str>, node_id: i32) -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: "a".into(),
            client_software_version: "1".into(),
            cluster_id: cluster_id.map(StrBytes::from_static_str),
            node_id,
        }
    }

    #[test]
    fn reads_and_writes_the_version_5_that_kafka_writes() {
        let body = Bytes::from(golden_message("api-versions-5"));
        assert_eq!(ApiVersionsRequest::from_body(&body, 5), Ok(expecting(Some("c"), 7)));
        assert_eq!(expecting(Some("c"), 7).to_body(5).unwrap(), body.to_vec());
    }

    #[test]
    fn cluster_and_node_are_given_together_and_must_both_be_right() {
        for (cluster_id, node_id, is_valid, is_misrouted) in [
            (None, -1, true, false),
            (Some("c"), 7, true, false),
            (Some("c"), 8, true, true),
            (Some(""), 7, true, true),
            (Some("c"), -1, false, true),
            (None, 7, false, false),
        ] {
            let request = expecting(cluster_id, node_id);
            assert_eq!((request.is_valid(5), request.is_misrouted("c", 7)), (is_valid, is_misrouted), "{request:?}");
        }
    }

    #[test]
    fn knows_kafkas_pattern_of_software_names() {
        for (word, valid) in [
            ("librdkafka", true),
            ("a", true),
            ("4.4.0", true),
            ("", false),
            ("-a", false),
            ("a.", false),
            ("a b", false),
        ] {
            assert_eq!(is_software_word(word), valid, "{word:?}");
        }
    }
}
