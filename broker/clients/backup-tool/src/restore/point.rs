//! The choice of the point, and the warnings about topics that an earlier point has in a better state.

use std::collections::BTreeSet;

use milena_backup::catalog::{Catalog, Refusal};
use milena_backup::history::{Advice, Changes, History, WINDOW_POINTS_MAX};
use milena_backup::manifest::Manifest;
use milena_backup::object::Name;
use milena_client::pattern::Pattern;
use milena_protocol::Timestamp;
use milena_utils::text::{counted, first_lines};

use super::{Options, Part};
use crate::error::Error;
use crate::history::{Points, Reader, Wanted, describe};
use crate::list::clock_warnings;
use crate::options::{CommandLine, exactly, patterns};
use crate::output::{Progress, now, say, time};
use crate::repository::Repository;

/// Maximum number of commands that are advised, and of marks that are shown for each.
const SHOWN_MAX: usize = 5;

/// The point that the options name, or the newest one.
struct Chosen<'a> {
    options: &'a Options,
    catalog: &'a Catalog,
    name: Name,
    manifest: &'a Manifest,
}

/// Chooses the point, and prints the marks that it lies after. Call it before the plan is printed.
///
/// If a lowered retention deleted a topic's records right after the point, the manifest has the earlier retention.
///
/// # Errors
/// The point lacks a topic of `--topics`. Or such a topic has a mark, and the options name no point.
pub(super) async fn choose(
    options: &Options,
    repository: &Repository,
    catalog: &Catalog,
) -> Result<(Name, Manifest), Error> {
    let name = named(options, repository, catalog)?;
    let mut manifest = repository.manifest(&catalog.points[&name].manifest).await?;
    let has_topics = |part: &Part| matches!(part, Part::Groups | Part::Configs | Part::Retention);
    if !options.only.is_empty() && !options.only.iter().any(has_topics) {
        return Ok((name, manifest));
    }

    // The next points show whether the retention of this one was an accident.
    let listed: Vec<_> = catalog.listed().collect();
    let end = listed.partition_point(|(it, _)| *it <= name) + WINDOW_POINTS_MAX;
    let points = &listed[..end.min(listed.len())];
    let chosen = Chosen { options, catalog, name, manifest: &manifest };

    let included = compile(&options.topics, &manifest)?;
    if let Some(index) = included.iter().position(|pattern| !manifest.topics.keys().any(|it| pattern.matches(it))) {
        let wanted = Wanted { included: patterns(&options.topics[index..=index])?, excluded: Vec::new() };
        let lines = chosen.lines_for_missing(Reader::new(repository, wanted), &listed).await?;
        let error = Error::refused(format_args!("The point has no topic that matches '{}'.", options.topics[index]));
        return Err(lines.into_iter().fold(error, Error::line));
    }

    let mut reader =
        Reader::new(repository, Wanted { included, excluded: compile(&options.exclude_topics, &manifest)? });
    let history = reader.history(points, &[name]).await?;
    if options.only != [Part::Retention] {
        chosen.check(&history, &reader)?;
    }

    for (topic, retention) in history.wrong_retentions(name) {
        let raised = manifest.topics.get_mut(topic).map(|saved| retention.raise(saved)).unwrap_or_default();
        if !raised.is_empty() {
            say(format_args!(
                "The retention of {topic} was lowered before this point, and deleted its records after it. The restore \
                 uses the earlier {}.",
                raised.join(" and ")
            ));
        }
    }
    Ok((name, manifest))
}

fn named(options: &Options, repository: &Repository, catalog: &Catalog) -> Result<Name, Error> {
    if let Some(name) = options.point {
        if catalog.unreadable_points().any(|it| it == name) {
            return Err(repository.explain(catalog, Refusal::Unreadable(name)));
        }
        let listed = catalog.listed().any(|(it, _)| it == name).then_some(name);
        return listed.ok_or_else(|| Error::refused(format_args!("The backup has no point {name}.")));
    }

    let oldest_ms = catalog.listed().map(|(_, point)| point.time_ms).min();
    let name = match (catalog.at(options.at.unwrap_or(Timestamp::MAX)), oldest_ms.zip(options.at)) {
        (Ok((name, _)), _) => name,
        (Err(Refusal::NoPoint), Some((oldest_ms, at))) => {
            return Err(Error::refused(format_args!(
                "The backup has no point at or before {}. Its oldest point is of {}.",
                time(at),
                time(oldest_ms)
            )));
        }
        (Err(refusal @ Refusal::NoPoint), None) => return Err(repository.explain(catalog, refusal)),
        (Err(refusal), _) => {
            return Err(repository.explain(catalog, refusal).and("Choose another point with --point."));
        }
    };
    let Some(at) = options.at else { return Ok(name) };

    if let Some(later) = catalog.contradiction(name, at, now()) {
        let mut error = Error::refused(format_args!(
            "The point {name} has the time {}, but was made after the point {later} of {}. One of the clocks was wrong, \
             so --at cannot choose. Nothing was changed.",
            time(catalog.points[&name].time_ms),
            time(catalog.points[&later].time_ms)
        ));
        if let Some((before, point)) = catalog.listed().rfind(|(it, _)| *it < later) {
            error = error
                .line(format_args!("To restore the point of {}, which was made before both, run:", time(point.time_ms)))
                .line(options.at_point(before).command());
        }
        return Err(error.line("If the time of the first one is right, run:").line(options.at_point(name).command()));
    }
    clock_warnings(catalog).iter().for_each(say);
    Ok(name)
}

/// The name of a saved topic selects only that topic, even if it has a dot.
fn compile(texts: &[String], manifest: &Manifest) -> Result<Vec<Pattern>, Error> {
    let escaped = |text: &String| if manifest.topics.contains_key(text) { exactly(text) } else { text.clone() };
    patterns(&texts.iter().map(escaped).collect::<Vec<_>>())
}

impl Chosen<'_> {
    /// Prints the marks, or refuses because of them.
    fn check(&self, history: &History, reader: &Reader) -> Result<(), Error> {
        let Options { at, point, topics, only, .. } = self.options;
        let mut advice = self.advice(history);
        advice.retain(|it| it.is_recent || self.manifest.topics.contains_key(it.topic));
        let mut lines = self.lines(&advice);
        lines.extend(self.doubts(reader));

        let may_refuse = !topics.is_empty() && at.is_none() && point.is_none() && only.is_empty();
        let Some(first) = advice.first().filter(|first| may_refuse && first.point.is_some()) else {
            lines.iter().chain(&self.restores(history)).for_each(say);
            return Ok(());
        };

        let offsets = self.manifest.topics.get(first.topic).into_iter().flat_map(|topic| &topic.partitions);
        let offsets = offsets.filter_map(|it| it.saved).map(|saved| saved.end.saturating_sub(saved.start).max(0));
        let accepting = [
            format!(
                "To restore the newest point, of {}, with {} of {}, run:",
                self.time_of(self.name),
                counted(offsets.fold(0, i64::saturating_add) as usize, "offset"),
                first.topic
            ),
            self.options.at_point(self.name).command().to_string(),
        ];
        // The first command is the one that is most probably right.
        let lines = if first.is_recent { [&lines[..], &accepting[..]] } else { [&accepting[..], &lines[..]] };
        let error = Error::refused(format_args!(
            "The newest point lacks records of {} that an earlier point has. Nothing was changed. Choose a point.",
            first.topic
        ));
        Err(lines.concat().into_iter().fold(error, Error::line))
    }

    /// The advice for a pattern that matches no topic of the point. The reader wants only that pattern.
    async fn lines_for_missing(&self, mut reader: Reader, listed: &Points<'_>) -> Result<Vec<String>, Error> {
        let Some(index) = newest_with(&mut reader, listed).await? else { return Ok(self.doubts(&reader)) };
        let last = listed[index].0;
        let known: Vec<Name> = listed[index..].iter().take(2).map(|(name, _)| *name).chain([self.name]).collect();
        let points = &listed[..listed.partition_point(|(name, _)| *name <= self.name)];
        let history = reader.history(points, &known).await?;

        // The last topic with this name may be one that a producer has created after the accident.
        let advice = self.advice(&history);
        let mut lines = self.lines(&advice);
        if !advice.iter().any(|it| it.point == Some(last)) {
            let command = [
                format!("To restore the last point that has it, of {}, run:", self.time_of(last)),
                self.options.at_point(last).command().to_string(),
            ];
            let position = if advice.first().is_some_and(|it| it.is_recent) { lines.len() } else { 0 };
            lines.splice(position..position, command);
        }
        lines.extend(self.doubts(&reader));
        Ok(lines)
    }

    fn advice<'a>(&self, history: &'a History) -> Vec<Advice<'a>> {
        let listed: BTreeSet<Name> = self.catalog.listed().map(|(name, _)| name).collect();
        history.advice(&listed, self.name, self.manifest)
    }

    /// A sentence for each mark. A command follows the marks that it undoes.
    fn lines(&self, advice: &[Advice<'_>]) -> Vec<String> {
        let groups: Vec<_> = advice.chunk_by(|one, next| self.command(one) == self.command(next)).collect();
        let mut lines = Vec::new();
        for marks in groups.iter().take(SHOWN_MAX) {
            let sentence = |it: &Advice<'_>| {
                format!("Warning: before {}, {} {}.", self.time_of(it.after), it.topic, describe(it.mark))
            };
            lines.extend(first_lines(marks.iter().map(sentence), SHOWN_MAX));

            let first = &marks[0];
            let Some((point, command)) = first.point.zip(self.command(first)) else {
                lines.push("The backup no longer has a point from before that.".to_owned());
                continue;
            };
            let how = if self.needs_new_name(first) { ", under another name" } else { "" };
            lines.extend([
                format!("To restore the last point before that, of {}{how}, run:", self.time_of(point)),
                command,
            ]);
        }

        if groups.len() > SHOWN_MAX || groups.iter().any(|marks| marks.len() > SHOWN_MAX) {
            lines.extend(["To see all marks, run:".to_owned(), self.list_command()]);
        }
        lines
    }

    /// The command that restores the point before a mark.
    fn command(&self, advice: &Advice<'_>) -> Option<String> {
        let mut options = self.options.at_point(advice.point?);
        if self.restores_everything() {
            options.topics = vec![exactly(advice.topic)];
            options.exclude_topics.clear();
            // A topic's name has at most 249 characters.
            options.new_name = self.needs_new_name(advice).then(|| format!("{:.240}.restored", advice.topic));
            options.acls = false;
            options.quotas = false;
            options.schemas = false;
        }
        Some(options.command().to_string())
    }

    /// Such a restore goes on, so an advised command must work in the cluster that it leaves.
    fn restores_everything(&self) -> bool {
        self.options.topics.is_empty() && self.options.only.is_empty() && !self.options.dry_run
    }

    fn needs_new_name(&self, advice: &Advice<'_>) -> bool {
        self.restores_everything() && self.manifest.topics.contains_key(advice.topic)
    }

    /// The topics whose marks are not shown, because they look undone.
    fn restores(&self, history: &History) -> Vec<String> {
        let restores = history.restores(self.name).filter(|(topic, ..)| self.manifest.topics.contains_key(*topic));
        let sentence = |(topic, after, from): (&str, Name, Name)| {
            format!("Before {}, {topic} was created again, and looks like a restore of {from}.", self.time_of(after))
        };
        first_lines(restores.map(sentence), SHOWN_MAX)
    }

    /// Why marks may be missing.
    fn doubts(&self, reader: &Reader) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(damage) = &reader.damage {
            lines.push(format!("Warning: the history of the topics is incomplete. {damage}"));
        }
        if reader.is_cut_short {
            lines
                .push("Warning: only some of the older points were searched for marks. To search all, run:".to_owned());
            lines.push(self.list_command());
        }
        lines
    }

    fn list_command(&self) -> String {
        let all = [".*".to_owned()];
        let topics = if self.options.topics.is_empty() { &all[..] } else { &self.options.topics[..] };
        CommandLine::backup(&self.options.store, "list").list("--topics", topics).to_string()
    }

    fn time_of(&self, point: Name) -> String {
        time(self.catalog.points[&point].time_ms)
    }
}

/// The position of the newest point with a wanted topic.
async fn newest_with(reader: &mut Reader, listed: &Points<'_>) -> Result<Option<usize>, Error> {
    let mut progress = Progress::new();
    let mut seen = BTreeSet::new();
    for (index, (name, point)) in listed.iter().enumerate().rev() {
        // The next point lacks the topic. If this one had it, the next one would record that, unless a prune has
        // removed points between them.
        let next = listed.get(index + 1).filter(|(_, next)| next.parent == Some(*name));
        let changes = next.and_then(|(_, next)| next.changes.as_ref());
        let is_unchanged = |changes: &Changes| !changes.keys().any(|topic| reader.wanted.includes(topic));
        if changes.is_some_and(is_unchanged) || !seen.insert(point.manifest.name) {
            continue;
        }

        progress.show(|| format!("Looking for the topic in the point of {}.", time(point.time_ms)));
        let manifest = reader.manifest(point).await?;
        if manifest.is_some_and(|manifest| manifest.topics.keys().any(|topic| reader.wanted.includes(topic))) {
            return Ok(Some(index));
        }
    }
    Ok(None)
}
