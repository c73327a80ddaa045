//! The code that all actions share: the requests about one mirror, and output that is safe for a terminal.

use milena_client::{
    Client, Error, ResponseError,
    mirrors::{Change, Mirror, Request, Response},
    pattern::Pattern,
};
use milena_utils::text::{first_lines, printable};

use crate::shell::Shell;

/// Maximum lines that a list prints.
const LINES_MAX: usize = 50;

/// The values of `--topics` or `--exclude`.
pub(super) struct Patterns {
    pub(super) texts: Vec<String>,
    compiled: Vec<Pattern>,
}

impl Patterns {
    pub(super) fn new(texts: Vec<&str>) -> Result<Self, Error> {
        let compiled = texts.iter().copied().map(Pattern::new).collect::<Result<Vec<_>, _>>();
        let hint = "Topics are chosen by a regular expression, such as 'orders.*'";
        let compiled = compiled.map_err(|error| Error { message: format!("{hint}: {}", error.message), ..error })?;
        Ok(Self { texts: texts.into_iter().map(str::to_owned).collect(), compiled })
    }

    pub(super) fn matches(&self, topic: &str) -> bool {
        self.compiled.iter().any(|pattern| pattern.matches(topic))
    }
}

/// One run of the command.
pub(super) struct Session<'a> {
    pub(super) client: Client,
    pub(super) shell: &'a mut Shell,
    /// Only `--list` and `--describe` may name no mirror.
    pub(super) name: Option<String>,
    pub(super) topics: Patterns,
}

impl Session<'_> {
    pub(super) fn name(&self) -> &str {
        self.name.as_deref().unwrap_or_default()
    }

    pub(super) fn say(&mut self, lines: impl IntoIterator<Item = String>) {
        for line in lines {
            self.shell.say(printable(&line));
        }
        self.shell.flush();
    }

    pub(super) async fn call(&mut self, request: &Request) -> Result<Response, Error> {
        Box::pin(self.client.operation("clusterMirrors", async |client| client.call_mirror_api(request).await)).await
    }

    /// Changes the selected topics, and returns their names.
    pub(super) async fn change(&mut self, change: Change) -> Result<Vec<String>, Error> {
        let (mirror, topics) = (self.name().to_owned(), self.topics.texts.clone());
        Ok(self.call(&Request::ChangeMirrorTopics { mirror, topics, change }).await?.topics)
    }

    /// The named mirror, or all.
    pub(super) async fn whole_mirrors(&mut self) -> Result<Vec<Mirror>, Error> {
        let name = self.name.clone();
        let described =
            self.client.operation("describeClusterMirrors", async |client| client.mirrors(name.as_deref()).await);
        let mirrors = Box::pin(described).await?;
        if mirrors.is_empty() {
            // This request fails if the broker does not support mirrors.
            self.call(&Request::DescribeClusterMirrors { mirror: name.clone() }).await?;
            if let Some(name) = name {
                return Err(refusal(format!("The mirror {name} does not exist.")));
            }
        }
        Ok(mirrors)
    }

    /// Like [`Self::whole_mirrors`], but with only the selected topics and their errors.
    pub(super) async fn mirrors(&mut self) -> Result<Vec<Mirror>, Error> {
        let mut mirrors = self.whole_mirrors().await?;
        for mirror in &mut mirrors {
            mirror.topics.retain(|topic| self.topics.matches(&topic.name));
            mirror.diverged.retain(|diverged| self.topics.matches(&diverged.topic));
            mirror.errors.retain(|error| error.topic.as_deref().is_none_or(|topic| self.topics.matches(topic)));
        }
        Ok(mirrors)
    }

    pub(super) async fn mirror(&mut self) -> Result<Mirror, Error> {
        Ok(self.mirrors().await?.pop().unwrap_or_default())
    }

    /// Makes all brokers copy topics, configs, ACLs and group offsets. Returns why one of them could not.
    pub(super) async fn refresh(&mut self) -> Result<Option<String>, Error> {
        let name = self.name().to_owned();
        match Box::pin(self.client.refresh_mirror(&name)).await.map(|mut failures| failures.pop_first()) {
            Ok(None) => Ok(None),
            Ok(Some((_, error))) if error.is(ResponseError::ClusterAuthorizationFailed) => Err(error),
            Ok(Some((broker, error))) => Ok(Some(format!(
                "Broker {broker} could not fetch the topic list, configs, ACLs and group offsets from the source \
                 cluster: {error}"
            ))),
            Err(error) if error.is_retriable => Ok(Some(format!("No broker could refresh the mirror: {error}"))),
            Err(error) => Err(error),
        }
    }

    pub(super) fn no_topics(&self) -> Error {
        refusal(format!("The mirror {} has no topic that matches {}", self.name(), self.topics.texts.join(" ")))
    }
}

/// An error of the command itself.
pub(super) fn refusal(message: impl Into<String>) -> Error {
    Error::local("InvalidRequestException", message)
}

/// Whether the error is a timeout, or is retriable.
pub(super) fn is_retriable_or_timeout(error: &Error) -> bool {
    error.is_retriable || error.class.ends_with(".TimeoutException")
}

/// Returns the title, the first `LINES_MAX` lines, and a line that counts the rest. Returns nothing if there are no
/// lines.
pub(crate) fn section(title: &str, lines: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut shown: Vec<String> = first_lines(lines, LINES_MAX).iter().map(|line| format!("  {line}")).collect();
    if !shown.is_empty() {
        shown.insert(0, title.to_owned());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_is_cut() {
        let lines = section("Title", (0..10_000).map(|number| number.to_string()));
        assert_eq!((lines.len(), &*lines[1], &*lines[51]), (52, "  0", "  and 9950 more"));
        assert!(section("Title", []).is_empty());
    }
}
