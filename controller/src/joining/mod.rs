//! How a node gets into the quorum: it forms one, returns to it, or asks its leader for admission.

pub(crate) mod admission;
pub(crate) mod formation;
pub(crate) mod participation;
