//! Topic names: which ones are valid, and which belong to Kafka itself (`org.apache.kafka.common.internals.Topic`).

use crate::image::TopicsImage;

/// The topic of the group coordinators: groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic of the transaction coordinators.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic of the share coordinators.
pub const SHARE_GROUPS_TOPIC: &str = "__share_group_state";

/// An invalid topic name. The message is Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidTopicName(pub String);

const MAX_NAME_LENGTH: usize = 249;
/// Maximum bytes of a name that an error message quotes.
const SHOWN_BYTES_MAX: usize = 2 * MAX_NAME_LENGTH;

/// Truncates a name for an error message. A name that is only a little too long stays whole, as in Kafka. But an
/// invalid name may be 32 KiB long, and a request may list thousands of its partitions, each of which gets its own
/// message.
pub(crate) fn abbreviated(name: &str) -> &str {
    &name[..name.floor_char_boundary(SHOWN_BYTES_MAX)]
}

/// Whether a topic is internal: only coordinators write to it.
pub fn is_internal(name: &str) -> bool {
    matches!(name, OFFSETS_TOPIC | TRANSACTIONS_TOPIC | SHARE_GROUPS_TOPIC)
}

/// Checks a name: 1 to 249 of ASCII letters, digits, '.', '_' and '-', and neither "." nor "..".
pub fn validate_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let refuse = |text: String| Err(InvalidTopicName(format!("Topic name is invalid: {text}")));
    if name.is_empty() {
        return refuse("the empty string is not allowed".to_owned());
    }
    if name == "." || name == ".." {
        return refuse(format!("'{name}' is not allowed"));
    }
    let length = name.encode_utf16().count();
    if length > MAX_NAME_LENGTH {
        let name = abbreviated(name);
        return refuse(format!("the length of '{name}' is longer than the max allowed length {MAX_NAME_LENGTH}"));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        let name = abbreviated(name);
        return refuse(format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'"
        ));
    }
    Ok(())
}

/// The topic whose name differs from `name` only in '.' and '_', or not at all. Two such topics would share their metrics.
pub(crate) fn colliding_topic<'a>(topics: &'a TopicsImage, name: &str) -> Option<&'a str> {
    let mut parts = name.split(['.', '_']);
    let mut spellings = vec![parts.next()?.to_owned()];
    for part in parts {
        // Keeps only the spellings that are a prefix of an existing topic's name.
        let longer = spellings.iter().flat_map(|start| [format!("{start}."), format!("{start}_")]);
        let is_used = |start: &String| topics.iter_from(start).next().is_some_and(|it| it.name.starts_with(start));
        spellings = longer.map(|start| start + part).filter(is_used).collect();
    }
    spellings.iter().find_map(|name| topics.by_name(name)).map(|topic| &*topic.name)
}
