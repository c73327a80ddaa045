//! Configs and modes. A subject takes each value from itself, from its context, or from the context `__GLOBAL`.

use milena_schema::Json;

use super::{Call, Decision, Need};
use crate::contract::Contract;
use crate::level::Level;
use crate::members::{member, object, set};
use crate::record::{Key, Kind};
use crate::response::Response;
use crate::subject::{self, GLOBAL};

pub(super) const READWRITE: &str = "READWRITE";
pub(super) const IMPORT: &str = "IMPORT";
/// A mode that, when set on a context, overrides the modes of the context's subjects.
const READONLY_OVERRIDE: &str = "READONLY_OVERRIDE";
/// Marks a subject's READWRITE that does not override the mode of its context, because a topic's owner has set it.
const FOLLOWS: &str = "followsContext";
const LEVEL: &str = "compatibilityLevel";
const CONTRACTS: [[&str; 2]; 2] = [["defaultMetadata", "defaultRuleSet"], ["overrideMetadata", "overrideRuleSet"]];
/// Members of a stored config that are not settings.
const BOOKKEEPING: [&str; 3] = ["subject", "offset", "ts"];

impl<'a> Call<'a> {
    pub(super) fn config(&self, subject: &str, name: &str) -> Option<&'a Json> {
        self.inherited(Kind::Config, subject).find_map(|config| member(config, name))
    }

    pub(super) fn level(&self, subject: &str) -> Level {
        self.config(subject, LEVEL)
            .and_then(|level| level.as_str()?.parse().ok())
            .unwrap_or(self.settings.compatibility)
    }

    pub(super) fn normalizes(&self, subject: &str) -> bool {
        self.config(subject, "normalize") == Some(&Json::Bool(true))
    }

    /// The defaults and the overrides.
    pub(super) fn configured_contracts(&self, subject: &str) -> [Contract; 2] {
        CONTRACTS.map(|names| {
            let [metadata, rule_set] = names.map(|name| self.config(subject, name).cloned());
            Contract { metadata, rule_set }
        })
    }

    pub(super) fn mode(&self, subject: &str) -> &'a str {
        let own = || self.inherited(Kind::Mode, subject).filter(|value| value.get(FOLLOWS).is_none());
        let modes = || own().filter_map(|value| value.get("mode")?.as_str());
        modes().find(|mode| *mode == READONLY_OVERRIDE).or_else(|| modes().next()).unwrap_or(READWRITE)
    }

    /// A mode that is unknown here counts as read-only.
    pub(super) fn check_writable(&self, subject: &str) -> Result<(), Response> {
        match self.mode(subject) {
            READWRITE | IMPORT => Ok(()),
            _ if subject.is_empty() => Err(Response::not_permitted("The registry is in read-only mode")),
            _ => Err(Response::not_permitted(format!("Subject {subject} is in read-only mode"))),
        }
    }

    /// Resolves an alias. Fails if the caller may not describe the subject that the alias names.
    pub(super) fn resolve_alias(&self, name: &str) -> Result<String, Response> {
        let Some(subject) = self.image.aliased(name) else { return Ok(name.to_owned()) };
        if !self.may_see(&subject) {
            return Err(Response::error(
                403,
                40301,
                format!("User is denied operation Describe on Subject: {subject}"),
            ));
        }
        Ok(subject)
    }

    pub(super) fn get_setting(&self, kind: Kind, scope: &str) -> Result<Json, Response> {
        let inherits = scope.is_empty() || self.request.has("defaultToGlobal");
        if !inherits && self.image.setting(kind, scope).is_none() {
            let (code, name) = if kind == Kind::Config { (40408, "compatibility") } else { (40409, "mode") };
            return Err(Response::error(
                404,
                code,
                format!("Subject '{scope}' does not have subject-level {name} configured"),
            ));
        }
        Ok(self.shown_setting(kind, scope, inherits))
    }

    pub(super) fn put_setting(&self, kind: Kind, scope: &str, body: &Json) -> Decision {
        if !subject::is_valid(scope) {
            return Err(Response::error(422, 42208, format!("The specified subject '{scope}' is not valid.")));
        }
        let changes = match kind {
            Kind::Config => self.config_changes(scope, body)?,
            Kind::Mode => vec![("mode", self.new_mode(scope, body)?)],
        };
        let mut value = self.image.setting(kind, scope).cloned().unwrap_or(Json::Object(Vec::new()));
        for (name, change) in &changes {
            set(&mut value, name, Some(change.clone()));
        }
        if kind == Kind::Mode {
            let follows = self.follows_context(scope, &value)?;
            set(&mut value, FOLLOWS, follows.then_some(Json::Bool(true)));
        }
        let echo =
            changes.into_iter().map(|(name, change)| (if name == LEVEL { "compatibility" } else { name }, change));
        Ok((object(echo), self.image.records(&Key::Setting(kind, scope.to_owned()), Some(&value))))
    }

    /// Deletes a config or a mode, and responds with its previous value.
    pub(super) fn delete_setting(&self, kind: Kind, scope: &str) -> Decision {
        if kind == Kind::Config {
            self.check_writable(scope)?;
        }
        let records = match self.image.setting(kind, scope) {
            Some(_) => self.image.records(&Key::Setting(kind, scope.to_owned()), None),
            None if scope.is_empty() => Vec::new(),
            None => return Err(Response::no_subject(scope)),
        };
        Ok((self.shown_setting(kind, scope, false), records))
    }

    fn inherited(&self, kind: Kind, scope: &str) -> impl Iterator<Item = &'a Json> + use<'a> {
        [scope, subject::context(scope), GLOBAL].map(|scope| self.image.setting(kind, scope)).into_iter().flatten()
    }

    fn shown_setting(&self, kind: Kind, scope: &str, inherits: bool) -> Json {
        let own = self.image.setting(kind, scope);
        if kind == Kind::Mode {
            let own = own.filter(|own| !inherits && own.get(FOLLOWS).is_none()).and_then(|own| own.get("mode"));
            return object([("mode", own.cloned().unwrap_or_else(|| self.mode(scope).into()))]);
        }
        let mut shown = object([(LEVEL, self.level(scope).name().into())]);
        let configs: Vec<&Json> =
            if inherits { self.inherited(kind, scope).collect() } else { own.into_iter().collect() };
        for (name, value) in configs.into_iter().filter_map(Json::as_object).flatten() {
            if *value != Json::Null && !BOOKKEEPING.contains(&name.as_str()) && shown.get(name).is_none() {
                set(&mut shown, name, Some(value.clone()));
            }
        }
        shown
    }

    fn config_changes<'b>(&self, scope: &str, body: &'b Json) -> Result<Vec<(&'b str, Json)>, Response> {
        self.check_writable(scope)?;
        let mut changes = Vec::new();
        if let Some(level) = member(body, "compatibility").or_else(|| member(body, LEVEL)) {
            let level = level.as_str().unwrap_or_default().parse::<Level>();
            changes.push((LEVEL, level.map_err(|message| Response::error(422, 42203, message))?.name().into()));
        }
        for names in CONTRACTS {
            Contract::read(body, names).check()?;
        }
        for (name, value) in body.as_object().unwrap_or_default() {
            let value = match (name.as_str(), value) {
                ("compatibility" | LEVEL, _) | (_, Json::Null) => continue,
                ("compatibilityPolicy", Json::String(policy))
                    if ["STRICT", "LENIENT"].contains(&&*policy.to_uppercase()) =>
                {
                    Json::String(policy.to_uppercase())
                }
                ("alias", Json::String(_)) if !subject::is_context(scope) => value.clone(),
                ("normalize" | "validateNewSchemas", Json::Bool(_))
                | ("compatibilityGroup", Json::String(_))
                | ("validateFields" | "validateRules", Json::Bool(false)) => value.clone(),
                (name, _) if CONTRACTS.as_flattened().contains(&name) => value.clone(),
                _ => {
                    return Err(Response::unprocessable(format!(
                        "The setting {name} is unknown, or does not support this value"
                    )));
                }
            };
            changes.push((name, value));
        }
        Ok(changes)
    }

    /// Whether a subject's new mode must yield to its context. Ids belong to the whole context. So IMPORT needs
    /// the right on the cluster, and so does READWRITE in a context that is read-only or importing.
    fn follows_context(&self, scope: &str, value: &Json) -> Result<bool, Response> {
        let is_open = self.mode(subject::context(scope)) == READWRITE;
        match value.get("mode").and_then(Json::as_str).filter(|_| !subject::is_context(scope)) {
            Some(READWRITE) if is_open => Ok(self.require(&Need::AlterCluster).is_err()),
            Some(READWRITE | IMPORT) => self.require(&Need::AlterCluster).map(|()| false),
            _ => Ok(false),
        }
    }

    fn new_mode(&self, scope: &str, body: &Json) -> Result<Json, Response> {
        let mode = body.get("mode").and_then(Json::as_str).unwrap_or_default().to_uppercase();
        if ![READWRITE, "READONLY", READONLY_OVERRIDE, IMPORT].contains(&mode.as_str()) {
            let message = "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT.";
            return Err(Response::error(422, 42204, message));
        }
        let begins_import = mode == IMPORT && self.mode(scope) != IMPORT && !self.request.has("force");
        if begins_import && self.image.within(scope).any(|version| !version.is_deleted) {
            return Err(Response::not_permitted(
                "Cannot import since found existing subjects. Set force=true to import anyway.",
            ));
        }
        Ok(Json::String(mode))
    }
}
