//! Builds and matches names in the same way as the JMX exporter.

use milena_jvm::Pattern;

/// A JMX name with wildcards, such as `kafka.*:type=Log,*`.
#[derive(Debug)]
pub(super) struct ObjectPattern {
    domain: Pattern,
    keys: Vec<(String, Pattern)>,
    allows_more_keys: bool,
}

impl ObjectPattern {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text} is not an object name (a JMX MBean name)");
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
        let fits = |pattern: &Pattern, text: &str| pattern.matches(text).unwrap_or(false);
        fits(&self.domain, domain)
            && (self.allows_more_keys || keys.len() == self.keys.len())
            && self.keys.iter().all(|(wanted, pattern)| keys.iter().any(|(key, it)| key == wanted && fits(pattern, it)))
    }
}

fn glob(text: &str) -> Option<Pattern> {
    Pattern::new(&format!(r"\Q{}", text.replace('*', r"\E.*\Q").replace('?', r"\E.\Q"))).ok()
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
