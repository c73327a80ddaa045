//! Builds and matches names in the same way as the JMX exporter.

use fancy_regex::{Captures, Regex};

/// A JMX name with wildcards, such as `kafka.*:type=Log,*`.
#[derive(Debug)]
pub(super) struct ObjectPattern {
    domain: Regex,
    keys: Vec<(String, Regex)>,
    allows_more_keys: bool,
}

impl ObjectPattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text} is not an object name");
        let (domain, keys) = text.split_once(':').ok_or_else(malformed)?;
        let key = |entry: &str| entry.split_once('=').and_then(|(key, value)| Some((key.to_owned(), glob(value)?)));
        let listed = keys.split(',').filter(|entry| *entry != "*");
        Ok(Self {
            domain: glob(domain).ok_or_else(malformed)?,
            keys: listed.map(key).collect::<Option<_>>().ok_or_else(malformed)?,
            allows_more_keys: keys.split(',').any(|entry| entry == "*"),
        })
    }

    pub(super) fn matches(&self, domain: &str, keys: &[(&str, &str)]) -> bool {
        let fits = |pattern: &Regex, text: &str| pattern.is_match(text).unwrap_or(false);
        fits(&self.domain, domain)
            && (self.allows_more_keys || keys.len() == self.keys.len())
            && self.keys.iter().all(|(wanted, pattern)| keys.iter().any(|(key, it)| key == wanted && fits(pattern, it)))
    }
}

fn glob(text: &str) -> Option<Regex> {
    Regex::new(&format!("^{}$", fancy_regex::escape(text).replace(r"\*", ".*").replace(r"\?", "."))).ok()
}

/// Replaces `$1` and `${name}` as Java does: in `$1_$2` the first group is 1, not `1_`.
pub(super) fn expand(template: &str, found: &Captures<'_>) -> String {
    let (mut text, mut chars) = (String::new(), template.chars().peekable());
    while let Some(char) = chars.next() {
        let group = match char {
            '$' if chars.next_if_eq(&'{').is_some() => {
                found.name(&chars.by_ref().take_while(|char| *char != '}').collect::<String>())
            }
            '$' if chars.peek().is_some_and(char::is_ascii_digit) => {
                // A further digit belongs to the number only if that group exists.
                let mut number = None;
                while let Some(digit) = chars.peek().and_then(|char| char.to_digit(10))
                    && number.is_none_or(|number| number * 10 + (digit as usize) < found.len())
                {
                    number = Some(number.unwrap_or(0) * 10 + digit as usize);
                    chars.next();
                }
                number.and_then(|number| found.get(number))
            }
            _ => {
                text.extend(if char == '\\' { chars.next() } else { Some(char) });
                continue;
            }
        };
        text.push_str(group.map_or("", |group| group.as_str()));
    }
    text
}

/// Replaces each run of characters that Prometheus does not allow with one underscore.
pub(super) fn safe_name(name: &str) -> String {
    let mut safe = String::from(if name.starts_with(|char: char| char.is_ascii_digit()) { "_" } else { "" });
    for char in name.chars() {
        if char.is_ascii_alphanumeric() || char == ':' {
            safe.push(char);
        } else if !safe.ends_with('_') {
            safe.push('_');
        }
    }
    safe
}

/// Converts a name such as `OneMinuteRate` to `one_minute_rate`.
pub(super) fn snake_case(name: &str) -> String {
    let (mut snake, mut is_at_start) = (String::new(), true);
    for char in name.chars() {
        if char.is_uppercase() && !is_at_start {
            snake.push('_');
        }
        snake.push(char.to_ascii_lowercase());
        is_at_start = char.is_uppercase() || char == '_';
    }
    snake
}
