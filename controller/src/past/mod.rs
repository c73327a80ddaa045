//! Checks that a disk has the history that the quorum expects. It may be empty, an older copy, or from a diverged
//! history.

pub(crate) mod catching_up;
pub(crate) mod history;
pub(crate) mod older_copy;
pub(crate) mod starts;
