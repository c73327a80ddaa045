//! Compares a new schema with the versions of its subject.

use milena_schema::{Incompatibility, Json, Schema};

use super::Call;
use crate::contract::Contract;
use crate::level::Level;
use crate::members::object;
use crate::record::Version;
use crate::request::{SubmittedSchema, VersionSelector};
use crate::response::Response;

/// Maximum number of problems that a response lists for each direction.
const PROBLEMS_MAX: usize = 20;

impl Call<'_> {
    pub(super) fn test_compatibility(
        &self,
        subject: &str,
        which: Option<VersionSelector>,
        submitted: &SubmittedSchema,
    ) -> Result<Json, Response> {
        let only = match which {
            Some(VersionSelector::Number(number)) => Some(
                self.version(subject, VersionSelector::Number(number), false)
                    .map_err(|_| Response::no_version(number))?,
            ),
            Some(VersionSelector::Latest) => self.newest(subject, false).next(),
            None => None,
        };
        let searched = self.searched_schema(subject, submitted)?;
        let schema = self.parse_as_new(&searched)?;
        let problems = self.problems(subject, &schema, &self.effective_contract(&searched), only);

        let is_compatible = Json::Bool(problems.is_empty());
        let messages = Json::Array(problems.into_iter().map(Json::String).collect());
        let messages = self.request.has("verbose").then_some(("messages", messages));
        Ok(object([("is_compatible", is_compatible)].into_iter().chain(messages)))
    }

    pub(super) fn check_compatibility(&self, subject: &str, new: &Schema, contract: &Contract) -> Result<(), Response> {
        let problems = self.problems(subject, new, contract, None);
        if problems.is_empty() {
            return Ok(());
        }
        let details = problems.join("; ");
        let message = format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{details}]"
        );
        Err(Response::error(409, 409, message))
    }

    /// The incompatibilities with the newest version that is incompatible.
    fn problems(&self, subject: &str, new: &Schema, contract: &Contract, only: Option<&Version>) -> Vec<String> {
        let level = self.level(subject);
        if level == Level::None {
            return Vec::new();
        }
        let setting = |name| self.config(subject, name).and_then(Json::as_str);
        let is_lenient = setting("compatibilityPolicy").is_some_and(|policy| policy.eq_ignore_ascii_case("LENIENT"));
        let group = |contract: &Contract| setting("compatibilityGroup").and_then(|name| contract.property(name));

        self.newest(subject, false)
            .filter(|old| only.is_none_or(|only| only.key == old.key))
            .filter(|old| group(&old.definition.contract) == group(contract))
            .take(if level.is_transitive() { usize::MAX } else { 1 })
            .map(|old| self.problems_with(old, new, level, is_lenient))
            .find(|problems| !problems.is_empty())
            .unwrap_or_default()
    }

    fn problems_with(&self, old: &Version, new: &Schema, level: Level, is_lenient: bool) -> Vec<String> {
        let number = old.number();
        let old = match self.image.parsed(old) {
            Ok(old) => old,
            Err(reason) => {
                return vec![format!(
                    "The old schema (version {number}) cannot be parsed: {reason}. Delete that version, or set the \
                     compatibility level to NONE."
                )];
            }
        };
        let old_name = format!("the old schema (version {number})");
        let mut problems = Vec::new();
        let mut add = |found: Vec<Incompatibility>, lead: String, roles: [&str; 2]| {
            problems
                .extend(found.iter().take(PROBLEMS_MAX).map(|problem| describe_problem(problem, &lead, roles, level)));
        };
        if level.is_backward() {
            let lead = format!("The new schema cannot read data of {old_name}");
            add(new.problems_reading(&old, is_lenient), lead, ["new", "old"]);
        }
        if level.is_forward() {
            let lead = format!("Data of the new schema cannot be read with {old_name}");
            add(old.problems_reading(new, is_lenient), lead, ["old", "new"]);
        }
        problems
    }
}

fn describe_problem(problem: &Incompatibility, lead: &str, [reader, writer]: [&str; 2], level: Level) -> String {
    let Incompatibility { rule, path, message } = problem;
    // The patterns omit the first letter, so that they match both "the" and "The".
    let message = message
        .replace("he reader", &format!("he {reader} schema"))
        .replace("he writer", &format!("he {writer} schema"));
    let at = if path.is_empty() { String::new() } else { format!(" at {path}") };
    format!("{lead}{at}: {} (rule {rule}, level {level})", message.trim_end_matches('.'))
}
