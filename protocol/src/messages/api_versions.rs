//! Checks of an ApiVersions request (key 18). v5 names the cluster and the node that the client expects (KIP-1242).

use kafka_protocol::messages::ApiVersionsRequest;

/// The node id of a client that expects no particular node.
const NO_NODE: i32 = -1;

/// Whether the software has a well-formed name and version, and cluster and node are both given or both absent.
pub fn is_valid(request: &ApiVersionsRequest, version: i16) -> bool {
    let names_software =
        is_software_word(&request.client_software_name) && is_software_word(&request.client_software_version);
    (version < 3 || names_software) && request.cluster_id.is_none() == (request.node_id == NO_NODE)
}

/// Whether the request names a cluster id or a node id that differs from the arguments.
pub fn is_misrouted(request: &ApiVersionsRequest, cluster_id: &str, node_id: i32) -> bool {
    request.cluster_id.as_deref().is_some_and(|expected| expected != cluster_id || request.node_id != node_id)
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

    fn expecting(cluster_id: Option<&'static str>, node_id: i32) -> ApiVersionsRequest {
        ApiVersionsRequest::default()
            .with_client_software_name("a".into())
            .with_client_software_version("1".into())
            .with_cluster_id(cluster_id.map(Into::into))
            .with_node_id(node_id)
    }

    #[test]
    fn cluster_and_node_are_given_together_and_must_both_be_right() {
        for (cluster_id, node_id, valid, misrouted) in [
            (None, -1, true, false),
            (Some("c"), 7, true, false),
            (Some("c"), 8, true, true),
            (Some(""), 7, true, true),
            (Some("c"), -1, false, true),
            (None, 7, false, false),
        ] {
            let request = expecting(cluster_id, node_id);
            assert_eq!((is_valid(&request, 5), is_misrouted(&request, "c", 7)), (valid, misrouted), "{request:?}");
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
