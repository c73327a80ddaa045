//! The rules of `milena dev`, and how often they have fired. This module does no IO.

use std::num::NonZeroU64;

use kafka_protocol::messages::ApiKey;
use milena_metadata::decide::validate_topic_name;
use milena_protocol::{api, definitions, errors};
use serde::{Deserialize, Serialize};

use super::message::has_topic_field;

/// What a rule does to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Effect {
    /// Responds with this error code, without executing the request.
    Fail(i16),
    /// Closes the connection without executing the request.
    LoseRequest,
    /// Executes the request, and closes the connection.
    LoseResponse,
    /// Executes the request later.
    Delay { ms: u64 },
}

/// An effect, and the requests that it applies to. A field that is `None` selects all requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rule {
    /// [`Rules::add`] sets it.
    pub(crate) id: u64,
    pub(crate) effect: Effect,
    pub(crate) api_key: i16,
    pub(crate) node: Option<u16>,
    pub(crate) topic: Option<String>,
    pub(crate) client_id: Option<String>,
}

impl Rule {
    /// Compares everything except the topic, which is in the request's body.
    pub(super) fn selects(&self, api_key: i16, node: i32, client_id: &str) -> bool {
        self.api_key == api_key
            && self.node.is_none_or(|wanted| i32::from(wanted) == node)
            && self.client_id.as_deref().is_none_or(|wanted| wanted == client_id)
    }

    /// Whether the rule works only if the request lists its partitions.
    pub(super) fn needs_partitions(&self) -> bool {
        self.topic.is_some() || matches!(self.effect, Effect::Fail(_))
    }

    /// Refuses a rule that can never fire.
    fn check(&self) -> Result<(), String> {
        let name = api::find(self.api_key).map_or("", |api| api.name);
        let key = ApiKey::try_from(self.api_key);
        if matches!(key, Ok(ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)) {
            return Err(format!("rules do not apply to {name}, because it is a part of opening a connection"));
        }
        if name.contains("ShareGroupState") {
            return Err(format!("rules apply only to clients, and only brokers send {name}"));
        }
        if self.client_id.as_deref().is_some_and(milena_console::is_own_client_id) {
            return Err("rules do not apply to the web console".to_owned());
        }

        let Some(topic) = &self.topic else { return Ok(()) };
        validate_topic_name(topic).map_err(|error| error.to_string())?;
        // These requests name a topic only when something about it changes.
        let omits_topics = name.ends_with("Heartbeat") || name.starts_with("StreamsGroup");
        if omits_topics || !definitions::request(self.api_key).is_some_and(|it| has_topic_field(it.fields())) {
            return Err(format!("a rule for {name} cannot select a topic"));
        }
        Ok(())
    }
}

/// Finds an API by Kafka's name for it. Case and underscores do not matter.
pub(crate) fn api_key(name: &str) -> Result<i16, String> {
    let plain = name.replace('_', "");
    let api = api::APIS.iter().find(|api| api.name.eq_ignore_ascii_case(&plain));
    api.map(|api| api.key).ok_or_else(|| format!("unknown API {name}; expected a name such as Produce or OffsetCommit"))
}

/// Finds an error by Kafka's name for it, or by its code.
pub(crate) fn error_code(name: &str) -> Result<i16, String> {
    let error = errors::all().iter().find(|it| it.name.eq_ignore_ascii_case(name) || name.parse() == Ok(it.code));
    error.map(|it| it.code).ok_or_else(|| {
        format!("unknown error {name}; expected Kafka's name, such as REQUEST_TIMED_OUT, or its code, such as 7")
    })
}

/// All rules that a launcher has ever had, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Rules(Vec<Counted>);

#[derive(Debug)]
struct Counted {
    rule: Rule,
    fired: u64,
    fired_max: u64,
}

impl Rules {
    /// Adds a rule that fires `count` times, or without a limit. Returns its id.
    pub(crate) fn add(&mut self, rule: Rule, count: Option<NonZeroU64>) -> Result<u64, String> {
        rule.check()?;
        let id = self.0.len() as u64 + 1;
        self.0.push(Counted { rule: Rule { id, ..rule }, fired: 0, fired_max: count.map_or(u64::MAX, u64::from) });
        Ok(id)
    }

    /// The rules that may still fire.
    pub(crate) fn active(&self) -> Vec<Rule> {
        self.0.iter().filter(|it| it.fired < it.fired_max).map(|it| it.rule.clone()).collect()
    }

    /// Fires the oldest of these rules that is still active.
    pub(crate) fn fire(&mut self, ids: &[u64]) -> Option<u64> {
        let counted = self.0.iter_mut().find(|it| it.fired < it.fired_max && ids.contains(&it.rule.id))?;
        counted.fired += 1;
        Some(counted.rule.id)
    }

    /// How often a rule has fired. `None` for an unknown id.
    pub(crate) fn fired(&self, id: u64) -> Option<u64> {
        self.0.iter().find(|it| it.rule.id == id).map(|it| it.fired)
    }

    /// Ends the rules from this id on. Their counts stay.
    pub(crate) fn end_from(&mut self, id: u64) {
        self.0.iter_mut().filter(|it| it.rule.id >= id).for_each(|it| it.fired_max = it.fired);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(api: &str, topic: Option<&str>) -> Rule {
        let (api_key, topic) = (api_key(api).unwrap(), topic.map(str::to_owned));
        Rule { id: 0, effect: Effect::LoseRequest, api_key, node: None, topic, client_id: None }
    }

    #[test]
    fn the_oldest_active_rule_fires() {
        let mut rules = Rules::default();
        let ids = [NonZeroU64::new(2), None].map(|count| rules.add(rule("produce", None), count).unwrap());
        assert_eq!([(); 4].map(|()| rules.fire(&[2, 1])), [1, 1, 2, 2].map(Some));
        assert_eq!((rules.fire(&[1]), rules.active().len()), (None, 1));

        rules.end_from(1);
        assert_eq!((rules.fire(&ids), rules.active().len()), (None, 0));
        assert_eq!([1, 2, 3].map(|id| rules.fired(id)), [Some(2), Some(2), None]);
    }

    #[test]
    fn a_topic_is_accepted_only_where_every_request_names_it() {
        for (api, is_accepted) in [
            ("OFFSET_COMMIT", true),
            ("ShareAcknowledge", true),
            ("DeleteTopics", true),
            ("EndTxn", false),
            ("ConsumerGroupHeartbeat", false),
            ("ShareFetch", true),
        ] {
            assert_eq!(rule(api, Some("orders")).check().is_ok(), is_accepted, "{api}");
        }
    }
}
