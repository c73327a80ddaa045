//! `ssl.principal.mapping.rules` (KIP-371): from the subject of a client's certificate to its principal.

use std::collections::BTreeSet;

use milena_jvm::Pattern;
use milena_protocol::principal::Principal;
use parking_lot::Mutex;

use crate::{Error, names};

/// Maximum names that cause a warning, because clients choose their number.
const WARNINGS_MAX: usize = 100;

/// A list of `DEFAULT` and `RULE:pattern/replacement/[LU]`. The first rule that matches the whole subject decides.
#[derive(Debug)]
pub struct PrincipalRules {
    rules: Vec<Rule>,
    /// The names that have caused a warning.
    warned: Mutex<BTreeSet<String>>,
}

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace(Box<Replace>),
}

#[derive(Debug, Clone)]
struct Replace {
    pattern: Pattern,
    replacement: String,
    case: fn(&str) -> String,
}

impl PrincipalRules {
    /// Reads the value of the key.
    ///
    /// # Errors
    /// A rule or its pattern is malformed.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let invalid = || Error::from(format!("Invalid rule: {rest}"));
            let parts = rest.strip_prefix("RULE:").and_then(until_slash);
            let parts = parts.and_then(|(pattern, rest)| Some((pattern, until_slash(rest)?)));
            let tail = parts.map_or(rest, |(_, (_, tail))| tail);
            let (word, next) = tail.split_once(',').unwrap_or((tail, ""));
            match (parts, word.trim()) {
                (None, "") => {}
                (None, "DEFAULT") => rules.push(Rule::Default),
                (None, _) => return Err(invalid()),
                (Some((pattern, (replacement, _))), flag) => {
                    let replace =
                        Replace::new(pattern, replacement, flag).map_err(|why| format!("{}: {why}", invalid()))?;
                    rules.push(Rule::Replace(Box::new(replace)));
                }
            }
            rest = next.trim_start();
        }
        Ok(Self { rules, warned: Mutex::default() })
    }

    /// The principal of a client with this verified certificate, or without one.
    ///
    /// # Errors
    /// No rule matches. The client must be refused.
    pub fn principal(&self, certificate: Option<&[u8]>) -> Result<Principal, Error> {
        let Some(certificate) = certificate else { return Ok(Principal::anonymous()) };
        Ok(Principal::user(&self.name(&names::subject(&names::parse(certificate)?))?))
    }

    fn name(&self, subject: &str) -> Result<String, Error> {
        // A pattern that exceeds its limits must not pass the decision to a later rule.
        let failed = |error| Error::from(format!("A principal mapping rule cannot be applied to {subject}: {error}"));
        for rule in &self.rules {
            let Rule::Replace(rule) = rule else { return Ok(subject.to_owned()) };
            let Some(whole) = rule.pattern.groups(subject).map_err(failed)? else { continue };

            // Kafka 4.4 searches the subject again, and replaces each match. Another meaning would rename users.
            let name = (rule.case)(&rule.pattern.replace(subject, &rule.replacement, usize::MAX).map_err(failed)?);
            let of_whole = (rule.case)(&whole.expand(&rule.replacement).map_err(failed)?);
            if name != of_whole && self.is_first_warning(&name) {
                tracing::warn!(
                    "ssl.principal.mapping.rules maps {subject:.200} to the user {name:.200}, because the pattern also \
                     matches a part of the subject. Kafka after 4.4 maps it to {of_whole:.200}. To get that name, put \
                     the pattern between ^ and $, and change the user's ACLs"
                );
            }
            return Ok(name);
        }
        Err(format!("No rules apply to {subject}").into())
    }

    fn is_first_warning(&self, name: &str) -> bool {
        let mut warned = self.warned.lock();
        warned.len() < WARNINGS_MAX && warned.insert(name.to_owned())
    }
}

impl Replace {
    fn new(source: &str, replacement: &str, flag: &str) -> Result<Self, String> {
        let pattern = Pattern::new(source).map_err(|error| error.to_string())?;
        let case = match flag {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err("only L (lower case) or U (upper case) may follow the replacement in a rule".to_owned()),
        };
        Ok(Self { replacement: with_missing_groups_escaped(replacement, pattern.group_count()), pattern, case })
    }
}

/// Splits at the first slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|char| {
        let is_end = char == '/' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_end
    })
}

/// Kafka keeps `$4` as text if the pattern has groups, but fewer than four.
fn with_missing_groups_escaped(replacement: &str, group_count: usize) -> String {
    let missing = (group_count + 1..=9).filter(|_| group_count > 0);
    missing.fold(replacement.to_owned(), |text, number| text.replace(&format!("${number}"), &format!(r"\${number}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(rules: &str, subject: &str) -> Option<String> {
        PrincipalRules::parse(rules).unwrap().name(subject).ok()
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_decides() {
        let rules = "RULE:^CN=(.*?),OU=apps.*$/$1/L, RULE:CN=(.*?),O=(.*)/$1@$2/U,,\n DEFAULT";
        assert_eq!(name(rules, "CN=Orders,OU=apps,O=shop").unwrap(), "orders");
        assert_eq!(name(rules, "CN=ann,O=shop").unwrap(), "ANN@SHOP");
        assert_eq!(name(rules, "UID=1,CN=ann,O=shop").unwrap(), "UID=1,CN=ann,O=shop");
        assert_eq!(name("RULE:CN=ann/x/", "CN=anna"), None);
    }

    #[test]
    fn replacements_are_read_as_java_reads_them() {
        for (replacement, expected) in
            [("$1_x", "a_x"), ("$12", "a2"), ("$1@$4", "a@$4"), (r"\$1\/", "$1/"), ("${who}!", "a!")]
        {
            assert_eq!(name(&format!(r"RULE:^CN=(?<who>.*)\/b$/{replacement}/"), "CN=a/b").unwrap(), expected);
        }
    }

    /// Kafka 4.3.1 gives these results.
    #[test]
    fn a_rule_has_the_meaning_that_it_has_in_java() {
        for (rule, subject, expected) in [
            (r"^CN=([\w.-]+),.*$/$1/", "CN=Jürgen,O=shop", Some("CN=Jürgen,O=shop")),
            (r"^CN=(\w+),.*$/$1/L", "CN=\u{212a}afka,O=shop", Some("CN=\u{212a}afka,O=shop")),
            (r"^CN=(\w+),.*$/$1/U", "CN=admın,O=shop", Some("CN=admın,O=shop")),
            ("^CN=([[:alnum:]]+),.*$/$1/", "CN=bob,O=shop", Some("CN=bob,O=shop")),
            (r"^CN=([\w-.]\p{Alnum}+),\QO=shop\E$/$1/", "CN=bob,O=shop", Some("bob")),
            (".*/guest/", "CN=bob", Some("guestguest")),
            ("^CN=(.*?),.*$/${x}/", "CN=bob,O=shop", None),
            ("^CN=.*$/$1/", "CN=bob", None),
        ] {
            assert_eq!(name(&format!("RULE:{rule},DEFAULT"), subject).as_deref(), expected, "{rule}");
        }
    }

    #[test]
    fn a_name_that_differs_from_that_of_the_whole_match_causes_one_warning() {
        let rules = PrincipalRules::parse("RULE:CN=(.*?),OU=(.*?)/$1/").unwrap();
        assert_eq!(rules.name("CN=bob,OU=eng").unwrap(), "bobeng");
        assert!(!rules.is_first_warning("bobeng"));
        for number in 0..2 * WARNINGS_MAX {
            rules.name(&format!("CN={number},OU=eng")).unwrap();
        }
        assert_eq!(rules.warned.lock().len(), WARNINGS_MAX);

        let anchored = PrincipalRules::parse("RULE:^CN=(.*?),OU=(.*?)$/$1/").unwrap();
        assert_eq!(anchored.name("CN=bob,OU=eng").unwrap(), "bob");
        assert!(anchored.warned.lock().is_empty());
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["default", "DEFAULT/L", "RULE:a/b", "RULE:a/b/LU", "rule:a/b/", "RULE:(/b/", "RULE:a)(b/c/"] {
            assert!(PrincipalRules::parse(rules).is_err(), "{rules}");
        }
    }
}
