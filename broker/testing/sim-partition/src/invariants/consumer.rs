//! What clients were told: records that are committed, a latest offset that never goes back, no divergence below the log
//! start, no acknowledgement in a later leader epoch. Events find these and leave a note.

use crate::history::History;

pub(super) fn check(history: &mut History) -> Result<(), String> {
    match history.violations.pop() {
        Some(violation) => Err(violation),
        None => Ok(()),
    }
}
