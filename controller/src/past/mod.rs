//! Whether a disk has the past that the quorum expects. It may be empty, an older copy, or of another history.

pub(crate) mod catching_up;
pub(crate) mod history;
pub(crate) mod older_copy;
pub(crate) mod starts;
