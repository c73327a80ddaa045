//! Whether a mirror may take over a topic that exists in this cluster.
//!
//! That is safe only if the source's topic began as a copy of it, and nothing was written here after that copy was stopped. Such a
//! topic has no open transaction, because a cut-over ends with none.

use milena_protocol::kafka_uuid;
use uuid::Uuid;

use crate::api::{State, Topic};

const CURE: &str = "delete the topic here to copy it anew, or exclude it";

/// Whether `copy`, a mirrored topic of the source, is a stopped copy of the topic with this id.
pub fn is_stopped_copy(copy: &Topic, id: Uuid) -> bool {
    copy.state == State::Stopped && copy.source_topic_id.as_deref().and_then(kafka_uuid::decode) == Some(id)
}

/// Why a topic without a stopped copy at the source is not mirrored.
pub fn collision() -> String {
    format!("a topic with this name exists here, and the source's topic is no stopped copy of it; {CURE}")
}

/// Compares the high watermark of each partition with the offset at which `copy` was stopped, and returns those offsets.
pub fn check_ends(copy: &Topic, ends: &[Option<i64>]) -> Result<Vec<i64>, String> {
    let mut offsets = Vec::new();
    for (index, end) in ends.iter().enumerate() {
        let end = end.ok_or_else(|| format!("the end of partition {index} is unknown; its leader does not answer"))?;
        let copied = copy.partitions.get(index).filter(|it| it.index == index as i32).and_then(|it| it.stop_offset);
        match copied {
            None => return Err(format!("the source has not copied partition {index} from this cluster; {CURE}")),
            Some(stop) if stop < end => {
                let last = end - 1;
                return Err(format!(
                    "only this cluster has the offsets {stop} to {last} of partition {index}; export them, then {CURE}"
                ));
            }
            Some(stop) if stop > end => {
                return Err(format!("partition {index} ends at {end}, but its copy was stopped at {stop}; {CURE}"));
            }
            Some(stop) => offsets.push(stop),
        }
    }
    Ok(offsets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::Partition;

    fn copy(state: State) -> Topic {
        let partition = |index, stop_offset| Partition { index, stop_offset, ..Partition::default() };
        let partitions = vec![partition(0, Some(5)), partition(1, Some(0)), partition(2, None)];
        Topic { state, partitions, source_topic_id: Some(kafka_uuid::encode(Uuid::from_u128(7))), ..Topic::default() }
    }

    #[test]
    fn the_source_must_have_stopped_a_copy_of_this_very_topic() {
        let cases = [(State::Stopped, 7), (State::Stopped, 8), (State::Stopping, 7)];
        assert_eq!(cases.map(|(state, id)| is_stopped_copy(&copy(state), Uuid::from_u128(id))), [true, false, false]);
    }

    #[test]
    fn every_partition_must_end_at_its_stop_offset() {
        let copy = copy(State::Stopped);
        assert_eq!(check_ends(&copy, &[Some(5), Some(0)]), Ok(vec![5, 0]));
        assert!(check_ends(&copy, &[Some(5), Some(3)]).unwrap_err().contains("offsets 0 to 2 of partition 1"));
        assert!(check_ends(&copy, &[Some(4), Some(0)]).is_err());
        assert!(check_ends(&copy, &[Some(5), None]).is_err());
        assert!(check_ends(&copy, &[Some(5), Some(0), Some(0)]).is_err());
    }
}
