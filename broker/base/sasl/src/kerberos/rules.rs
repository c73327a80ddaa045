//! `sasl.kerberos.principal.to.local.rules`: from `name/host@REALM` to a user. Source: `KerberosShortNamer`, `KerberosRule`.

use milena_jvm::Pattern;

use crate::settings::list;

/// `RULE:[components:format](filter)s/from/to/g/L`
const GRAMMAR: &str = r"RULE:\[([0-9]+):([^\]]*)\](?:\(([^)]*)\))?(?:s/([^/]*)/([^/]*)/(g)?)?/?([LU])?";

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
    filter: Option<Pattern>,
    substitution: Option<Substitution>,
    case: fn(&str) -> String,
}

#[derive(Debug)]
struct Substitution {
    from: Pattern,
    to: String,
    /// How many matches it replaces.
    count: usize,
}

impl Rules {
    pub(super) fn parse(text: &str, default_realm: Option<&str>) -> Result<Self, String> {
        let grammar = Pattern::new(GRAMMAR).expect("the grammar is a valid pattern");
        let rule = |text| match text {
            "DEFAULT" => Ok(Rule::Default),
            _ => Format::parse(text, &grammar)
                .map(Box::new)
                .map(Rule::Format)
                .map_err(|why| format!("Invalid rule: {text}: {why}")),
        };
        let rules = list(text).map(rule).collect::<Result<_, _>>()?;
        Ok(Self { rules, default_realm: default_realm.map(str::to_owned) })
    }

    /// Returns the user. After an error the client must be refused.
    pub(super) fn short_name(&self, principal: &str) -> Result<String, String> {
        let parts = parts(principal).ok_or_else(|| format!("Malformed Kerberos name: {principal}"))?;
        if parts[1..] == ["WELLKNOWN", "ANONYMOUS"] {
            return Err("anonymous Kerberos tickets are not accepted".to_owned());
        }

        for rule in &self.rules {
            let name = match rule {
                Rule::Default => (self.default_realm.as_deref() == Some(parts[0])).then(|| parts[1].to_owned()),
                // A rule that fails must not pass the decision to a later one.
                Rule::Format(rule) => {
                    rule.apply(&parts).map_err(|why| format!("A principal mapping rule fails on {principal}: {why}"))?
                }
            };
            match name {
                Some(name) if name.contains(['/', '@']) => {
                    return Err(format!(
                        "A principal mapping rule returns the non-simple name {name}, which contains / or @"
                    ));
                }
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
    fn parse(text: &str, grammar: &Pattern) -> Result<Self, Box<dyn std::error::Error>> {
        let groups = grammar.groups(text)?.ok_or("expected DEFAULT or RULE:[n:format](filter)s/from/to/g/L")?;
        let substitution = match groups.get(4).zip(groups.get(5)) {
            Some((from, to)) => {
                let count = groups.get(6).map_or(1, |_| usize::MAX);
                Some(Substitution { from: Pattern::new(from)?, to: to.to_owned(), count })
            }
            None => None,
        };
        Ok(Self {
            components: groups.get(1).unwrap_or_default().parse()?,
            template: groups.get(2).unwrap_or_default().to_owned(),
            filter: groups.get(3).map(Pattern::new).transpose()?,
            substitution,
            case: match groups.get(7) {
                Some("L") => str::to_lowercase,
                Some(_) => str::to_uppercase,
                None => str::to_owned,
            },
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

        if let Some(filter) = &self.filter
            && !filter.matches(&name).map_err(|error| error.to_string())?
        {
            return Ok(None);
        }
        if let Some(Substitution { from, to, count }) = &self.substitution {
            name = from.replace(&name, to, *count).map_err(|error| error.to_string())?;
        }
        Ok(Some((self.case)(&name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, principal: &str) -> Option<String> {
        Rules::parse(rules, Some("SHOP")).unwrap().short_name(principal).ok()
    }

    /// Kafka 4.3.1 gives these results.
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
            ("RULE:[1:$1](\\w+)/U,DEFAULT", "änn@SHOP", Some("änn")),
            ("RULE:[1:$1]([[:alpha:]]+)", "ann@X", None),
            (r"RULE:[1:$1]([\w-.]\p{Alnum}+)", "ann@X", Some("ann")),
            (r"RULE:[1:$1@$0](.*@\QSHOP.TEST\E$)s/@\QSHOP.TEST\E$//", "ann@SHOP.TEST", Some("ann")),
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
        for rules in ["default", "DEFAULT/L", "RULE:[:$1]", "RULE:[1:$1]/LU", "RULE:[1:$1]([)", "RULE:[1:$1]s/a/b"] {
            assert!(Rules::parse(rules, None).is_err(), "{rules}");
        }
    }
}
