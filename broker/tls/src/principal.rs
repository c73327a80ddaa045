//! `ssl.principal.mapping.rules` (KIP-371): from the subject of a client's certificate to its principal.

use fancy_regex::{Captures, Regex};
use milena_protocol::principal::Principal;

use crate::{Error, names};

/// A list of `DEFAULT` and `RULE:pattern/replacement/[LU]`. The first rule that matches the whole subject decides.
#[derive(Debug, Clone)]
pub struct PrincipalRules(Vec<Rule>);

#[derive(Debug, Clone)]
enum Rule {
    Default,
    Replace(Box<Replace>),
}

#[derive(Debug, Clone)]
struct Replace {
    whole: Regex,
    pattern: Regex,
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
                    let replace = Replace::new(pattern, replacement, flag).ok_or_else(invalid)?;
                    rules.push(Rule::Replace(Box::new(replace)));
                }
            }
            rest = next.trim_start();
        }
        Ok(Self(rules))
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
        // A pattern that gives up must not pass the decision to a later rule.
        let failed = |error| Error::from(format!("A rule cannot be applied to {subject}: {error}"));
        for rule in &self.0 {
            let Rule::Replace(rule) = rule else { return Ok(subject.to_owned()) };
            if rule.whole.is_match(subject).map_err(failed)? {
                let expanded = |groups: &Captures<'_>| expand(&rule.replacement, groups);
                return Ok((rule.case)(&rule.pattern.try_replacen(subject, 0, expanded).map_err(failed)?));
            }
        }
        Err(format!("No rules apply to {subject}").into())
    }
}

impl Replace {
    fn new(pattern: &str, replacement: &str, flag: &str) -> Option<Self> {
        Some(Self {
            whole: Regex::new(&format!(r"\A(?:{pattern})\z")).ok()?,
            pattern: Regex::new(pattern).ok()?,
            replacement: replacement.to_owned(),
            case: match flag {
                "" => str::to_owned,
                "L" => str::to_lowercase,
                "U" => str::to_uppercase,
                _ => return None,
            },
        })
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

/// Java's replacements: `$1`, `${name}`, and `\` before a literal. A group that does not exist stays as it is written.
fn expand(replacement: &str, groups: &Captures<'_>) -> String {
    let mut expanded = String::new();
    let mut chars = replacement.chars();
    while let Some(char) = chars.next() {
        match (char, group(chars.as_str(), groups)) {
            ('\\', _) => expanded.extend(chars.next()),
            ('$', Some((text, rest))) => {
                expanded.push_str(text);
                chars = rest.chars();
            }
            _ => expanded.push(char),
        }
    }
    expanded
}

/// The text of the group that `reference` begins with, and the rest. A number is as long as such a group exists.
fn group<'a, 'b>(reference: &'a str, groups: &Captures<'b>) -> Option<(&'b str, &'a str)> {
    let (found, rest) = if let Some(named) = reference.strip_prefix('{') {
        named.split_once('}').map(|(name, rest)| (groups.name(name), rest))?
    } else {
        let digits = reference.bytes().take_while(u8::is_ascii_digit).count();
        (1..=digits).rev().find_map(|length| {
            let number = reference[..length].parse().ok().filter(|number| *number < groups.len())?;
            Some((groups.get(number), &reference[length..]))
        })?
    };
    Some((found.map_or("", |found| found.as_str()), rest))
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

    #[test]
    fn malformed_rules_are_refused() {
        for rules in ["default", "DEFAULT/L", "RULE:a/b", "RULE:a/b/LU", "rule:a/b/", "RULE:(/b/", "RULE:a)(b/c/"] {
            assert!(PrincipalRules::parse(rules).is_err(), "{rules}");
        }
    }
}
