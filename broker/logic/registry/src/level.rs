//! Compatibility levels.

use std::fmt;
use std::str::FromStr;

/// The versions of a subject with which a new version must be compatible, and the direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Level {
    /// Nothing is checked.
    None,
    /// The new schema reads the data of the latest version.
    #[default]
    Backward,
    /// The new schema reads the data of all versions.
    BackwardTransitive,
    /// The latest version reads the data of the new schema.
    Forward,
    /// All versions read the data of the new schema.
    ForwardTransitive,
    /// Both directions, for the latest version.
    Full,
    /// Both directions, for all versions.
    FullTransitive,
}

const NAMES: [(Level, &str); 7] = [
    (Level::None, "NONE"),
    (Level::Backward, "BACKWARD"),
    (Level::BackwardTransitive, "BACKWARD_TRANSITIVE"),
    (Level::Forward, "FORWARD"),
    (Level::ForwardTransitive, "FORWARD_TRANSITIVE"),
    (Level::Full, "FULL"),
    (Level::FullTransitive, "FULL_TRANSITIVE"),
];

impl Level {
    /// The name in the API and in records.
    pub fn name(self) -> &'static str {
        NAMES[self as usize].1
    }

    pub(crate) fn is_backward(self) -> bool {
        matches!(self, Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive)
    }

    pub(crate) fn is_forward(self) -> bool {
        matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive)
    }

    pub(crate) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

impl FromStr for Level {
    type Err = String;

    /// Takes a name in upper or lower case.
    fn from_str(text: &str) -> Result<Self, String> {
        NAMES.iter().find(|(_, name)| name.eq_ignore_ascii_case(text)).map(|(level, _)| *level).ok_or_else(|| {
            "Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, \
             forward_transitive, and full_transitive"
                .to_owned()
        })
    }
}

impl fmt::Display for Level {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}
