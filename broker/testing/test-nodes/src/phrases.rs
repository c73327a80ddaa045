//! Parts of messages that tests expect to be absent.
//!
//! Such a check passes for ever once the message is reworded. So a test here fails if a phrase is no longer in the code that
//! prints it.

macro_rules! phrases {
    ($($(#[$doc:meta])* $name:ident = $phrase:literal in $file:literal;)*) => {
        $($(#[$doc])* pub const $name: &str = $phrase;)*

        #[cfg(test)]
        const SOURCES: &[(&str, &str)] = &[$(($name, $file)),*];
    };
}

phrases! {
    /// A follower truncates its log. The partition's name follows.
    TRUNCATING = "Truncating " in "broker/node/replica/src/replica/partition/following.rs";
    /// A replica has replaced its log with a copy.
    REBUILT = "has rebuilt" in "broker/node/replica/src/scrubbing/repair/rebuild.rs";
    /// A replica has given up records.
    DECLARED_LOST = "declared the offsets" in "broker/node/replica/src/scrubbing/repair/giving_up.rs";
    /// The note beside the quarantined log of such a replica.
    DECLARED_LOST_NOTE = "declared its offsets" in "broker/node/replica/src/scrubbing/repair/giving_up.rs";
    /// A file has invalid bytes.
    CORRUPT = " is corrupt" in "broker/storage/src/error.rs";
    /// A coordinator aborts a transaction.
    TRANSACTION_TIMED_OUT = "because it exceeded its timeout" in "broker/node/server/src/coordinators/effects.rs";
    /// The session of a broker has ended. The broker's id follows.
    FENCING = "Fencing broker " in "controller/src/active/writer.rs";
    /// A node has become a voter.
    CAN_VOTE = "can now vote" in "controller/src/raft/mod.rs";
    /// A change of the voters has failed.
    VOTER_CHANGE_FAILED = "was not completed" in "controller/src/raft/voters.rs";
    /// A controller knows no active controller.
    NO_QUORUM_LEADER = "quorum has no leader" in "controller/src/raft/missing_voters.rs";
    /// A mirror has stopped, and its target accepts records.
    PRODUCERS_CAN_WRITE = "Producers can write" in "broker/clients/tools/src/tools/cluster_mirrors/stop.rs";
    /// A dry run could not read the configuration of a Kafka broker.
    CONFIG_NOT_COMPARED = "not compared" in "broker/node/server/src/startup/adoption/differences.rs";
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use super::SOURCES;

    /// Ignores comment lines and tests, and joins the lines of a continued string.
    fn has_phrase(source: &str, phrase: &str) -> bool {
        let lines = source.lines().map(str::trim_start).take_while(|line| *line != "mod tests {");
        let code: Vec<_> = lines.filter(|line| !line.starts_with("//")).collect();
        code.join("\n").replace("\\\n", "").contains(phrase)
    }

    #[test]
    fn each_phrase_is_in_the_code_that_prints_it() {
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        for (phrase, file) in SOURCES {
            let source = fs::read_to_string(workspace.join(file)).unwrap_or_else(|error| panic!("{file}: {error}"));
            assert!(has_phrase(&source, phrase), "{file} no longer prints {phrase:?}: update the phrase");
        }
    }

    #[test]
    fn a_phrase_in_a_comment_or_a_test_does_not_count() {
        assert!(has_phrase("warn!(\"it has \\\n    rebuilt\")", "has rebuilt"));
        assert!(!has_phrase("// has rebuilt\nwarn!(\"has copied\")\nmod tests {\n\"has rebuilt\"", "has rebuilt"));
    }
}
