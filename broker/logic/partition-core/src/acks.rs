//! What a producer waits for.

/// When an append is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// `acks=0`: the producer gets no response.
    None,
    /// `acks=1`: when the leader has the records.
    Leader,
    /// `acks=all`: when all in-sync replicas have them. It needs `min.insync.replicas` of these.
    All,
}

impl Acks {
    /// Parses the field `acks` of a Produce request.
    pub fn from_code(code: i16) -> Option<Self> {
        match code {
            0 => Some(Self::None),
            1 => Some(Self::Leader),
            -1 => Some(Self::All),
            _ => None,
        }
    }
}
