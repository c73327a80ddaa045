//! Selects the source's topics that a mirror begins to copy, and the mirrored topics that an operator's change affects.

use milena_metadata::decide::{is_internal, validate_topic_name};
use milena_metadata::mirror::{MirrorChange, MirrorState, Rule};
use uuid::Uuid;

use crate::api::Change;
use crate::patterns::{Patterns, check_count, compile};
use crate::settings::Settings;

/// Why a paused topic cannot begin its cutover.
pub const PAUSED: &str = "is PAUSED. Records that the source has deleted since the pause would be deleted here too \
    during a cutover. To keep the copy as it is, check its retention.ms and run --stop --force. To accept the \
    source's deletions and config changes, run --resume";

/// Selects topics that are not mirrored yet. A mirrored topic stays mirrored even if its name no longer matches.
#[derive(Debug)]
pub struct Selection {
    /// The patterns of each rule, and whether the rule includes or excludes.
    rules: Vec<(Patterns, bool)>,
}

impl Selection {
    /// Compiles the rules of a mirror.
    pub fn new(rules: &[Rule]) -> Result<Self, String> {
        let rules = rules.iter().map(|rule| Patterns::new(&[&*rule.pattern]).map(|pattern| (pattern, rule.includes)));
        Ok(Self { rules: rules.collect::<Result<_, _>>()? })
    }

    /// `mirror.topics.exclude` decides first, then the last rule that matches, then `mirror.topics.include`.
    pub fn includes(&self, settings: &Settings, topic: &str) -> bool {
        let is_kafkas = is_internal(topic) || topic == "__cluster_metadata" || topic == "__remote_log_metadata";
        if is_kafkas || validate_topic_name(topic).is_err() || settings.topics_exclude.excludes(topic) {
            return false;
        }
        for (pattern, includes) in self.rules.iter().rev() {
            let matches = if *includes { pattern.includes(topic) } else { pattern.excludes(topic) };
            if matches {
                return *includes;
            }
        }
        settings.topics_include.includes(topic)
    }
}

/// The rules of StartMirrorTopics.
pub fn start_rules(include: &[String], exclude: &[String]) -> Result<Vec<Rule>, String> {
    if include.is_empty() {
        return Err("no topic pattern is specified".to_owned());
    }
    include.iter().chain(exclude).try_for_each(|pattern| crate::patterns::check_meant_for_topics(pattern))?;
    Patterns::new(include)?;
    Patterns::new(exclude)?;
    Ok([rules(include, true), rules(exclude, false)].concat())
}

fn rules(patterns: &[String], includes: bool) -> Vec<Rule> {
    patterns.iter().map(|pattern| Rule { pattern: pattern.as_str().into(), includes }).collect()
}

/// A topic of a mirror.
#[derive(Debug, Clone, Copy)]
pub struct Mirrored<'a> {
    /// Its id in this cluster.
    pub id: Uuid,
    pub name: &'a str,
    pub state: MirrorState,
}

/// The topics that match one of the patterns. Each pattern must match a topic.
pub fn matching<'a>(patterns: &[String], topics: &[Mirrored<'a>]) -> Result<Vec<Mirrored<'a>>, String> {
    if patterns.is_empty() {
        return Err("no topic pattern is specified".to_owned());
    }
    check_count(patterns.len())?;
    let mut is_matched = vec![false; topics.len()];
    for text in patterns {
        let (pattern, mut is_used) = (compile(text)?, false);
        for (topic, is_matched) in topics.iter().zip(&mut is_matched) {
            let matches =
                pattern.matches(topic.name).map_err(|error| format!("'{text:.100}' cannot be evaluated: {error}"))?;
            *is_matched |= matches;
            is_used |= matches;
        }
        if !is_used {
            return Err(format!("'{text:.100}' matches no topic of this mirror"));
        }
    }
    Ok(topics.iter().zip(is_matched).filter_map(|(topic, is_matched)| is_matched.then_some(*topic)).collect())
}

/// Returns the change for the controller, if any, and the names of the topics that have the wanted state afterwards.
pub fn decide(
    change: Change,
    patterns: &[String],
    matched: &[Mirrored<'_>],
) -> Result<(Option<MirrorChange>, Vec<String>), String> {
    let (mut topics, mut names) = (Vec::new(), Vec::new());
    for topic in matched {
        match step(change, topic.state) {
            Step::Change => topics.push(topic.id),
            Step::Done => {}
            Step::Skip => continue,
            Step::Refuse(reason) => return Err(format!("the topic {} {reason}", topic.name)),
        }
        names.push(topic.name.to_owned());
    }

    let state = match change {
        Change::Pause => MirrorState::Paused,
        Change::Resume => MirrorState::Mirroring,
        Change::Stop => MirrorState::Stopping,
        Change::End => MirrorState::Ending,
        Change::Force => MirrorState::Forced,
        Change::Recover => return Ok(((!topics.is_empty()).then_some(MirrorChange::Recover(topics)), names)),
    };
    // The mirror must not create a stopped topic again after it is deleted.
    let excluded = if matches!(change, Change::End | Change::Force) { rules(patterns, false) } else { Vec::new() };
    let is_needed = !topics.is_empty() || !excluded.is_empty();
    Ok((is_needed.then_some(MirrorChange::SetState { topics, state, rules: excluded }), names))
}

enum Step {
    Change,
    Done,
    Skip,
    Refuse(&'static str),
}

fn step(change: Change, state: MirrorState) -> Step {
    use MirrorState::{Ending, Failed, Forced, Mirroring, Paused, Stopped, Stopping};
    match (change, state) {
        (Change::Pause | Change::Stop, Mirroring)
        | (Change::Resume, Paused | Stopping | Failed)
        | (Change::End, Stopping)
        | (Change::Force, Mirroring | Paused | Stopping | Ending | Failed)
        | (Change::Recover, Failed) => Step::Change,
        (Change::Pause, Paused)
        | (Change::Resume, Mirroring)
        | (Change::Stop, Stopping | Ending | Forced | Stopped)
        | (Change::End, Ending | Forced | Stopped)
        | (Change::Force, Forced | Stopped) => Step::Done,
        (Change::Pause, Stopped | Failed) | (Change::Resume, Stopped) | (Change::Recover, _) => Step::Skip,
        (Change::Stop, Paused) => Step::Refuse(PAUSED),
        (Change::Pause, Stopping) => Step::Refuse("is STOPPING; resume it first"),
        (Change::Pause | Change::Resume, Ending | Forced) => {
            Step::Refuse("is at the end of its cutover, which cannot be undone")
        }
        (Change::Stop | Change::End, Failed) => {
            Step::Refuse("has FAILED; resume or recover it, or stop it by force (--stop --force)")
        }
        (Change::End, Mirroring | Paused) => Step::Refuse("is not STOPPING; stop it first"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::of_lines;

    fn strings(texts: &[&str]) -> Vec<String> {
        texts.iter().copied().map(str::to_owned).collect()
    }

    #[test]
    fn the_last_rule_counts_unless_the_key_excludes_the_topic() {
        let starts = [start_rules(&strings(&[".*"]), &strings(&["tmp.*"])), start_rules(&strings(&["tmp1"]), &[])];
        let (settings, rules) = (Settings::default(), starts.map(Result::unwrap).concat());
        let selection = Selection::new(&rules).unwrap();
        let included = ["a", "tmp1", "tmp2", "__a", "*"].map(|topic| selection.includes(&settings, topic));
        assert_eq!(included, [true, true, false, false, false]);
        assert!(!Selection::new(&[]).unwrap().includes(&settings, "a"));
    }

    #[test]
    fn no_key_includes_kafkas_internal_topics() {
        let settings = of_lines("mirror.topics.include=.*\nmirror.topics.exclude=").unwrap();
        let selection = Selection::new(&[]).unwrap();
        assert_eq!(["__a", "__consumer_offsets"].map(|topic| selection.includes(&settings, topic)), [true, false]);
    }

    fn change(change: Change, patterns: &[&str]) -> Result<(Option<MirrorChange>, Vec<String>), String> {
        let topic = |id, name, state| Mirrored { id: Uuid::from_u128(id), name, state };
        let topics = [
            topic(1, "mirroring", MirrorState::Mirroring),
            topic(2, "stopping", MirrorState::Stopping),
            topic(3, "stopped", MirrorState::Stopped),
            topic(4, "failed", MirrorState::Failed),
        ];
        let patterns = strings(patterns);
        decide(change, &patterns, &matching(&patterns, &topics)?)
    }

    #[test]
    fn a_cut_over_ends_only_if_every_matching_topic_has_begun_it() {
        let rules = vec![Rule { pattern: "stop.*".into(), includes: false }];
        let ending = MirrorChange::SetState { topics: vec![Uuid::from_u128(2)], state: MirrorState::Ending, rules };
        assert_eq!(change(Change::End, &["stop.*"]), Ok((Some(ending), strings(&["stopping", "stopped"]))));
        for other in ["mirroring", "failed", "missing"] {
            assert!(change(Change::End, &["stop.*", other]).unwrap_err().contains(other));
        }
        assert_eq!(change(Change::Stop, &["stop.*"]), Ok((None, strings(&["stopping", "stopped"]))));
    }

    #[test]
    fn resume_skips_stopped_topics_and_recover_takes_only_failed_ones() {
        assert_eq!(change(Change::Resume, &[".*"]).unwrap().1, ["mirroring", "stopping", "failed"]);
        let recover = MirrorChange::Recover(vec![Uuid::from_u128(4)]);
        assert_eq!(change(Change::Recover, &[".*"]), Ok((Some(recover), strings(&["failed"]))));
    }
}
