//! `sasl.kerberos.principal.to.local.rules`: from `name/host@REALM` to a user. Source: `KerberosShortNamer`, `KerberosRule`.

use fancy_regex::{Captures, Regex};

use crate::settings::list;

/// `RULE:[components:format](filter)s/from/to/g/L`
const GRAMMAR: &str = r"\ARULE:\[([0-9]+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?";

/// The first rule that matches decides.
#[derive(Debug)]
pub(super) struct Rules {
    rules: Vec<Rule>,
    default_realm: Option<String>,
}

#[derive(Debug)]
enum Rule {
    Default,
    Format(Box<Format>),
}

#[derive(Debug)]
struct Format {
    components: usize,
    template: String,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: fn(&str) -> String,
    /// The rule has `\w`, `(?i)` or the like. These cover only ASCII in Java, and all of Unicode here.
    needs_ascii: bool,
}

#[derive(Debug)]
struct Substitution {
    from: Regex,
    to: String,
    is_global: bool,
}

impl Rules {
    pub(super) fn parse(text: &str, default_realm: Option<&str>) -> Result<Self, String> {
        let grammar = Regex::new(GRAMMAR).expect("the grammar is a valid pattern");
        let rule = |text| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => Format::parse(text, &grammar).map(Box::new).map(Rule::Format).ok_or(format!("Invalid rule: {text}")),
        };
        let rules = list(text).map(rule).collect::<Result<_, _>>()?;
        Ok(Self { rules, default_realm: default_realm.map(str::to_owned) })
    }

    /// Returns the user. After an error the client must be refused.
    pub(super) fn short_name(&self, principal: &str) -> Result<String, String> {
        let parts = parts(principal).ok_or_else(|| format!("Malformed Kerberos name: {principal}"))?;
        if parts[1..] == ["WELLKNOWN", "ANONYMOUS"] {
            return Err("the ticket is anonymous".to_owned());
        }

        for rule in &self.rules {
            let name = match rule {
                Rule::Default => (self.default_realm.as_deref() == Some(parts[0])).then(|| parts[1].to_owned()),
                // A rule that fails must not pass the decision to a later one.
                Rule::Format(rule) => {
                    rule.apply(&parts).map_err(|why| format!("A rule fails on {principal}: {why}"))?
                }
            };
            match name {
                Some(name) if name.contains(['/', '@']) => return Err(format!("Non-simple name {name} after a rule")),
                Some(name) => return Ok(name),
                None => {}
            }
        }
        Err(format!("No rules apply to {principal}"))
    }
}

/// The realm, and then one or two components. A name with escapes has no parts, because Java writes it differently.
fn parts(principal: &str) -> Option<Vec<&str>> {
    let (name, realm) = principal.split_once('@')?;
    let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
    let is_odd = |char: char| char.is_control() || ['\\', '\u{2028}', '\u{2029}'].contains(&char);
    (parts.len() <= 3 && !realm.contains(['/', '@']) && !principal.contains(is_odd)).then_some(parts)
}

impl Format {
    fn parse(text: &str, grammar: &Regex) -> Option<Self> {
        let groups = grammar.captures(text).ok()?.filter(|groups| groups[0].len() == text.len())?;
        let group = |number| groups.get(number).map(|found| found.as_str());
        // Java's expressions give these another meaning.
        let differs =
            |expression: &str| ["[:", r"\h", r"\H", r"\v", r"\<", r"\>"].iter().any(|it| expression.contains(it));
        if group(3).into_iter().chain(group(4)).any(differs) {
            return None;
        }
        let filter = group(3).map(|filter| Regex::new(&format!(r"\A(?:{filter})\z")).map_err(drop));
        let substitution = match group(4).zip(group(5)) {
            Some((from, to)) => {
                Some(Substitution { from: Regex::new(from).ok()?, to: to.to_owned(), is_global: group(6).is_some() })
            }
            None => None,
        };
        let has_class = text.split('\\').skip(1).any(|rest| rest.starts_with(char::is_alphabetic));
        Some(Self {
            components: group(1)?.parse().ok()?,
            template: group(2)?.to_owned(),
            filter: filter.transpose().ok()?,
            substitution,
            case: match group(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
            needs_ascii: has_class || text.contains("(?"),
        })
    }

    /// `None` if the rule does not match.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, String> {
        if parts.len() - 1 != self.components {
            return Ok(None);
        }

        let mut pieces = self.template.split('$');
        let mut name = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (number, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
            let part = number.parse().ok().and_then(|number: usize| parts.get(number));
            name.extend([*part.ok_or_else(|| format!("there is no ${number}"))?, text]);
        }

        if self.needs_ascii && !name.is_ascii() {
            return Err("its classes of characters need a name in ASCII".to_owned());
        }
        if let Some(filter) = &self.filter
            && !filter.is_match(&name).map_err(|error| error.to_string())?
        {
            return Ok(None);
        }
        if let Some(substitution) = &self.substitution {
            name = substitution.apply(&name)?;
        }
        Ok(Some((self.case)(&name)))
    }
}

impl Substitution {
    /// Unlike Rust's `replace_all`, Java's also replaces an empty match right behind another match.
    fn apply(&self, name: &str) -> Result<String, String> {
        let (mut result, mut copied, mut next) = (String::new(), 0, 0);
        while next <= name.len()
            && let Some(groups) = self.from.captures_from_pos(name, next).map_err(|error| error.to_string())?
            && let Some(found) = groups.get(0)
        {
            result += name.get(copied..found.start()).unwrap_or_default();
            result += &expand(&self.to, &groups).ok_or_else(|| format!("{} is no valid replacement", self.to))?;
            copied = found.end();
            if !self.is_global {
                break;
            }
            let step = name[copied..].chars().next().map_or(1, char::len_utf8);
            next = if found.range().is_empty() { copied + step } else { copied };
        }
        Ok(result + &name[copied..])
    }
}

/// Java's replacements: `$1`, `${name}`, and `\` before a literal. `None` where Java throws.
fn expand(replacement: &str, groups: &Captures<'_>) -> Option<String> {
    let (mut expanded, mut chars) = (String::new(), replacement.chars());
    while let Some(char) = chars.next() {
        match char {
            '\\' => expanded.push(chars.next()?),
            '$' => {
                let reference = chars.as_str();
                let (group, rest) = if let Some(named) = reference.strip_prefix('{') {
                    let (name, rest) = named.split_once('}')?;
                    (Some(groups.name(name)?), rest)
                } else {
                    // A number is as long as such a group exists.
                    let digits = reference.bytes().take_while(u8::is_ascii_digit).count();
                    (1..=digits).rev().find_map(|length| {
                        let number = reference[..length].parse().ok().filter(|number| *number < groups.len())?;
                        Some((groups.get(number), &reference[length..]))
                    })?
                };
                expanded += group.map_or("", |group| group.as_str());
                chars = rest.chars();
            }
            _ => expanded.push(char),
        }
    }
    Some(expanded)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, principal: &str) -> Option<String> {
        Rules::parse(rules, Some("SHOP")).unwrap().short_name(principal).ok()
    }

    /// Kafka 4.3.1 gives these answers.
    #[test]
    fn rules_give_the_users_that_kafka_gives() {
        for (rules, principal, expected) in [
            ("DEFAULT", "ann@SHOP", Some("ann")),
            ("DEFAULT", "kafka/host@SHOP", Some("kafka")),
            ("DEFAULT", "ann@OTHER", None),
            ("DEFAULT", "ann@shop", None),
            ("DEFAULT", "a/b/c@SHOP", None),
            ("DEFAULT", "a@b@SHOP", None),
            ("", "ann@SHOP", None),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*///L , DEFAULT", "Ann@OTHER", Some("ann")),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*///L , DEFAULT", "Ann@SHOP", Some("Ann")),
            ("RULE:[1:$1@$0](.*@OTHER)s/@.*//", "ann@OTHER2", None),
            ("RULE:[1:$1](a|ann)", "ann@X", Some("ann")),
            ("RULE:[2:$2-$1]/U", "kafka/host@X", Some("HOST-KAFKA")),
            ("RULE:[2:$1]", "ann@SHOP", None),
            ("RULE:[1:$1]s/n/x/", "ann@X", Some("axn")),
            ("RULE:[1:$1]s/n/x/g", "ann@X", Some("axx")),
            ("RULE:[1:$1]s/.*/x/g", "ann@X", Some("xx")),
            ("RULE:[1:$1]s/(a)(?<rest>.*)/${rest}$12\\$/", "ann@X", Some("nna2$")),
            ("RULE:[1:$1]s/a/$1/,DEFAULT", "ann@SHOP", None),
            ("RULE:[1:$2],DEFAULT", "ann@SHOP", None),
            ("RULE:[1:$1@$0],DEFAULT", "ann@SHOP", None),
            ("RULE:[1:$1](\\w+)", "änn@X", None),
            ("RULE:[1:$1](.+)", "änn@X", Some("änn")),
        ] {
            assert_eq!(user(rules, principal).as_deref(), expected, "{rules} {principal}");
        }
    }

    #[test]
    fn anonymous_and_escaped_names_are_refused() {
        for principal in ["WELLKNOWN/ANONYMOUS@SHOP", "WELLKNOWN/ANONYMOUS@WELLKNOWN:ANONYMOUS", "a\\/b@SHOP", "ann"] {
            assert_eq!(user("DEFAULT,RULE:[2:$1]", principal), None, "{principal}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for rules in [
            "default",
            "DEFAULT/L",
            "RULE:[:$1]",
            "RULE:[1:$1]/LU",
            "RULE:[1:$1]([)",
            "RULE:[1:$1]s/a/b",
            "RULE:[1:$1]([[:alpha:]]+)",
        ] {
            assert!(Rules::parse(rules, None).is_err(), "{rules}");
        }
    }
}
