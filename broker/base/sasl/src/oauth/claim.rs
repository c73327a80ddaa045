//! Names a claim of a token, which may be inside other claims.

use serde_json::Value;

/// The names of the members that lead to a claim. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim(Vec<String>);

impl Claim {
    /// A claim at the top level.
    pub(crate) fn named(name: &str) -> Self {
        Self(vec![name.to_owned()])
    }

    /// Reads a JSONPath that only names members, such as `$.a.b` or `['a'].['b']`. `None` for any other query.
    pub(crate) fn at(path: &str) -> Option<Self> {
        let is_plain = |char: char| char.is_alphanumeric() || "_-:/".contains(char);
        let rooted = if path.starts_with('$') { path.to_owned() } else { format!("$.{path}") };
        let (mut rest, mut names) = (&rooted[1..], Vec::new());
        while !rest.is_empty() {
            let name;
            (name, rest) = if let Some(bracketed) = rest.strip_prefix(".[").or_else(|| rest.strip_prefix('[')) {
                let quote = bracketed.chars().next().filter(|quote| ['\'', '"'].contains(quote))?;
                let (name, after) = bracketed[1..].split_once(quote).filter(|(name, _)| !name.contains('\\'))?;
                (name, after.strip_prefix(']')?)
            } else {
                let member = rest.strip_prefix('.')?;
                member.split_at(member.find(|char| !is_plain(char)).unwrap_or(member.len()))
            };
            names.push(name.to_owned());
        }
        (!names.is_empty() && !names.iter().any(String::is_empty)).then_some(Self(names))
    }

    /// The name of the claim at the top level that contains this one, or is this one.
    pub(crate) fn outermost(&self) -> &str {
        &self.0[0]
    }

    /// The value in a token's claims, which may be null.
    pub(crate) fn value<'a>(&self, claims: &'a Value) -> Option<&'a Value> {
        self.0.iter().try_fold(claims, |outer, name| outer.get(name))
    }

    /// Whether a claim that should contain this one is neither an object nor null.
    pub(crate) fn is_obstructed(&self, claims: &Value) -> bool {
        let mut outer = claims;
        self.0.iter().any(|name| {
            let is_other = !outer.is_object() && !outer.is_null();
            outer = &outer[name];
            is_other
        })
    }
}

impl std::fmt::Display for Claim {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0.join("."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_only_names_members() {
        let names = |path| Claim::at(path).map(|claim| claim.0.join("|"));
        for path in ["$.a.b-c", "a.b-c", "$['a']['b-c']", "['a'].['b-c']", "$.[\"a\"].b-c"] {
            assert_eq!(names(path).as_deref(), Some("a|b-c"), "{path}");
        }
        assert_eq!(names("['https://shop.test/é']").as_deref(), Some("https://shop.test/é"));
        for path in ["", "$", "$a", "$.", "$..a", "$.a[*]", "$.a[0]", "$.*", "$['a','b']", "$.a.length()", "['a", "[é]"]
        {
            assert_eq!(names(path), None, "{path}");
        }
    }
}
