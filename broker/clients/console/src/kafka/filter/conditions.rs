//! Conditions on the fields of a record, such as `items.sku=A7 and total>=100 or header.source~shop`.

use std::{borrow::Cow, cmp::Ordering, sync::LazyLock};

use regex::Regex;
use serde_json::Value;

const EXAMPLE: &str = "such as customer.id=42 and total>100";
/// Maximum fields that a result shows as columns, and maximum characters per column.
const COLUMNS_MAX: usize = 4;
const CHARS_MAX: usize = 100;

/// A quoted text, or a word that joins two conditions.
static JOINTS: LazyLock<Regex> = LazyLock::new(|| regex(r#""(?:[^"\\]|\\.)*"|(?i)\s(and|or)(?:\s|$)"#));
static CONDITION: LazyLock<Regex> = LazyLock::new(|| regex(r"(?s)^([^=<>~!]+)(==|!=|>=|<=|=|>|<|~)(.*)$"));
/// Names with dots between them, each with any number of `[0]` or `[*]`.
static PATH: LazyLock<Regex> =
    LazyLock::new(|| regex(r#"^(?:[^.\[\]()"]+|\[(?:\d+|\*)\])(?:\.[^.\[\]()"]+|\[(?:\d+|\*)\])*$"#));
/// Matches a likely mistake in an unquoted value.
static DOUBTFUL: LazyLock<Regex> = LazyLock::new(|| regex(r#"^$|^[=<>~"']|&&|\|\||[\s,;]\S+\s*[=<>~]"#));

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the pattern is right")
}

/// A record matches if all conditions of one alternative hold.
pub(crate) struct Conditions(Vec<Vec<Condition>>);

struct Condition {
    /// The path as the user typed it. It may also be the name of a header, or of one field.
    name: String,
    path: Vec<String>,
    operator: Operator,
    /// The value without its quotes.
    text: String,
    /// The value, if it is JSON.
    json: Option<Value>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operator {
    Equals,
    Differs,
    Contains,
    /// Comparing the field with the value gives one of these results.
    Orders([Ordering; 2]),
}

/// Statistics of a search about the fields in its conditions.
#[derive(Default)]
pub(crate) struct Census {
    pub(crate) records: u64,
    /// For each of [`Conditions::names`]: how many records had that field, and one of its values as JSON.
    pub(crate) fields: Vec<(u64, Option<String>)>,
}

impl Census {
    pub(crate) fn add(&mut self, Self { records, fields }: Self) {
        self.records = self.records.saturating_add(records);
        self.fields.resize(self.fields.len().max(fields.len()), (0, None));
        for (own, (count, example)) in self.fields.iter_mut().zip(fields) {
            *own = (own.0.saturating_add(count), own.1.take().or(example));
        }
    }
}

/// A key or a value.
pub(super) struct Part<'a> {
    pub(super) bytes: Option<&'a [u8]>,
    pub(super) json: Option<Value>,
}

pub(super) struct Parts<'a> {
    pub(super) key: Part<'a>,
    pub(super) value: Part<'a>,
    pub(super) headers: Vec<(&'a [u8], &'a [u8])>,
}

impl Conditions {
    pub(super) fn parse(query: &str) -> Result<Self, String> {
        let (mut alternatives, mut all, mut start) = (Vec::new(), Vec::new(), 0);
        for joint in JOINTS.captures_iter(query).filter_map(|found| found.get(1)) {
            all.push(Condition::parse(&query[start..joint.start()])?);
            if joint.as_str().eq_ignore_ascii_case("or") {
                alternatives.push(std::mem::take(&mut all));
            }
            start = joint.end();
        }
        all.push(Condition::parse(&query[start..])?);
        alternatives.push(all);
        Ok(Self(alternatives))
    }

    /// The name in each condition.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flatten().map(|condition| condition.name.as_str())
    }

    /// The names that get a column, each with the index of its first condition. The key and the value always have
    /// columns.
    pub(crate) fn columns(&self) -> impl Iterator<Item = (usize, &str)> {
        let is_first = |index, name| self.names().position(|it| it == name) == Some(index);
        let names = self.names().enumerate().filter(move |(index, name)| is_first(*index, *name));
        names.filter(|(_, name)| !["key", "value"].contains(name)).take(COLUMNS_MAX)
    }

    /// Counts the record's fields. If it matches, returns the value for each of [`Self::columns`].
    pub(super) fn judge(&self, record: &Parts<'_>, census: &mut Census) -> Option<Vec<Option<String>>> {
        let fields: Vec<_> = self.0.iter().flatten().map(|condition| condition.fields(record)).collect();
        census.records += 1;
        census.fields.resize(fields.len(), (0, None));
        for ((count, example), found) in census.fields.iter_mut().zip(&fields).filter(|(_, found)| !found.is_empty()) {
            *count += 1;
            example.get_or_insert_with(|| shortened(&found[0].to_string()));
        }

        let mut found = fields.iter();
        let mut holds =
            |all: &Vec<Condition>| all.iter().zip(&mut found).filter(|(it, found)| !it.holds(found)).count() == 0;
        self.0.iter().any(&mut holds).then(|| {
            let text = |it: &Cow<'_, Value>| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
            let column = |found: &[Cow<'_, Value>]| {
                // An array comes before its elements, and a field may be found under two paths.
                let mut texts: Vec<_> =
                    found.iter().take(if found.first()?.is_array() { 1 } else { CHARS_MAX }).map(text).collect();
                texts.dedup();
                Some(shortened(&texts.join(", ")))
            };
            self.columns().map(|(index, _)| column(&fields[index])).collect()
        })
    }
}

fn shortened(text: &str) -> String {
    text.chars().take(CHARS_MAX).chain(text.chars().nth(CHARS_MAX).map(|_| '…')).collect()
}

impl Condition {
    fn parse(words: &str) -> Result<Self, String> {
        let words = words.trim();
        let Some((_, [name, operator, text])) = CONDITION.captures(words).map(|found| found.extract()) else {
            return Err(format!(
                "\"{words}\" is not a condition. Enter conditions {EXAMPLE}. If a value contains \"and\" or \"or\", \
                 put it in quotes."
            ));
        };
        let (name, text) = (name.trim(), text.trim());
        let path =
            name.strip_prefix("$.").or_else(|| name.strip_prefix('$').filter(|it| it.starts_with('['))).unwrap_or(name);
        if !PATH.is_match(path) {
            return Err(format!(
                "\"{name}\" is not a path to a field. Enter a path such as items[0].sku. Parentheses \
                are not supported."
            ));
        }

        let json = serde_json::from_str::<Value>(text).ok();
        if json.is_none() && DOUBTFUL.is_match(text) {
            return Err(format!(
                "The value of \"{words}\" is ambiguous. Put it in double quotes, and join conditions with \"and\" or \
                 \"or\"."
            ));
        }
        let operator = match operator {
            "!=" => Operator::Differs,
            "~" => Operator::Contains,
            ">" => Operator::Orders([Ordering::Greater; 2]),
            ">=" => Operator::Orders([Ordering::Greater, Ordering::Equal]),
            "<" => Operator::Orders([Ordering::Less; 2]),
            "<=" => Operator::Orders([Ordering::Less, Ordering::Equal]),
            _ => Operator::Equals,
        };
        let text = json.as_ref().and_then(Value::as_str).unwrap_or(text).to_owned();
        let path = path.split(['.', '[', ']']).filter(|step| !step.is_empty()).map(str::to_owned).collect();
        Ok(Self { name: name.to_owned(), path, operator, text, json })
    }

    /// Returns all fields that the name refers to. There may be several.
    fn fields<'a>(&self, Parts { key, value, headers }: &'a Parts<'_>) -> Vec<Cow<'a, Value>> {
        let as_text = |bytes: &[u8]| Value::from(String::from_utf8_lossy(bytes));
        let header = self.name.strip_prefix("header.").or_else(|| self.name.strip_prefix("headers."));
        let is_named = |name: &[u8]| name == self.name.as_bytes() || header.is_some_and(|it| name == it.as_bytes());
        let mut texts: Vec<Value> =
            headers.iter().filter(|(name, _)| is_named(name)).map(|(_, it)| as_text(it)).collect();

        let mut fields = Vec::new();
        for (name, part) in [("key", key), ("value", value)] {
            let inner = self.path.split_first().filter(|(first, _)| *first == name).map(|(_, inner)| inner);
            if inner.is_some_and(<[_]>::is_empty) {
                texts.push(part.bytes.map_or(Value::Null, as_text));
            }
            if let Some(json) = &part.json {
                fields.extend(json.get(&self.name));
                for path in [&self.path[..]].into_iter().chain(inner) {
                    collect(json, path, &mut fields);
                }
            }
        }
        fields.into_iter().map(Cow::Borrowed).chain(texts.into_iter().map(Cow::Owned)).collect()
    }

    /// One matching field is enough. For `!=`, no field may be equal.
    fn holds(&self, fields: &[Cow<'_, Value>]) -> bool {
        match self.operator {
            Operator::Equals => fields.iter().any(|field| self.equals(field)),
            Operator::Differs => !fields.is_empty() && !fields.iter().any(|field| self.equals(field)),
            Operator::Contains => {
                let wanted = self.text.to_lowercase();
                fields.iter().any(|it| {
                    it.as_str().map_or_else(|| it.to_string(), str::to_owned).to_lowercase().contains(&wanted)
                })
            }
            Operator::Orders(orders) => {
                fields.iter().any(|field| self.order_of(field).is_some_and(|it| orders.contains(&it)))
            }
        }
    }

    fn equals(&self, field: &Value) -> bool {
        field.as_str() == Some(&self.text)
            || self.json.as_ref() == Some(field)
            || field.is_number() && self.order_of(field) == Some(Ordering::Equal)
    }

    /// A number is compared with numbers, also if they are written as texts. A text is compared with texts.
    fn order_of(&self, field: &Value) -> Option<Ordering> {
        let Some(Value::Number(wanted)) = &self.json else { return Some(field.as_str()?.cmp(&self.text)) };
        let found = field.as_number().cloned().or_else(|| field.as_str()?.parse().ok())?;
        match (found.as_i128(), wanted.as_i128()) {
            (Some(found), Some(wanted)) => Some(found.cmp(&wanted)),
            _ => found.as_f64()?.partial_cmp(&wanted.as_f64()?),
        }
    }
}

/// Adds the fields at a path. If an array comes before a name or at the end of the path, each element is visited.
fn collect<'a>(json: &'a Value, path: &[String], fields: &mut Vec<&'a Value>) {
    match (json, path) {
        (_, []) => fields.extend([json].into_iter().chain(json.as_array().into_iter().flatten())),
        (Value::Object(object), [name, rest @ ..]) => {
            object.get(name).into_iter().for_each(|it| collect(it, rest, fields));
        }
        (Value::Array(all), [step, rest @ ..]) => match step.parse::<usize>() {
            Ok(index) => all.get(index).into_iter().for_each(|it| collect(it, rest, fields)),
            Err(_) => all.iter().for_each(|it| collect(it, if step == "*" { rest } else { path }, fields)),
        },
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_compare_fields_keys_and_headers() {
        let value = r#"{"id":9007199254740993,"a.b":"x","user":{"tags":["new"],"ok":true},"zip":"01","total":9.5,
            "items":[{"sku":"A7","count":2},{"sku":"B1","count":10}],"day":"2027-03-04","name":"Tom and Jerry"}"#;
        let part = |text: &'static str| Part { bytes: Some(text.as_bytes()), json: serde_json::from_str(text).ok() };
        let record = Parts { key: part(r#"{"shop":3}"#), value: part(value), headers: vec![(b"retry.count", b"12")] };
        let holds = |query: &str| {
            let conditions = Conditions::parse(query).unwrap_or_else(|problem| panic!("{problem}"));
            conditions.judge(&record, &mut Census::default()).is_some()
        };

        let right = r#"id=9007199254740993; a.b=x; user.tags.0=new; user.tags=new; user.ok=true; zip=01; zip="01"; $.user.ok==true;
            items[0].sku=A7; items.sku=B1; items[*].count>9; total>=9.50; total=9.50; day<2027-04; name="Tom and Jerry"; name~JERRY;
            key.shop=3; shop=3; key~shop; value.total<10; retry.count=12; header.retry.count>9; items.sku!=C3;
            total>1 AND zip=01; total>10 and zip=01 or user.ok=true"#;
        let wrong =
            "id=9007199254740992; id<=9007199254740992; zip=1; absent=null; absent!=1; items[1].sku=A7; items.sku!=A7;
            value.shop=3; header.retry.count<9; total>1 and zip=02; user>1";
        right.split(';').for_each(|query| assert!(holds(query), "{query}"));
        wrong.split(';').for_each(|query| assert!(!holds(query), "{query}"));
    }

    #[test]
    fn a_wrong_filter_gets_a_message() {
        let wrong = r#"no condition; =1; a=; a=1 and; a=1 and b; a=1 b=2; a=1,b=2; a=1 && b=2; a=>1; a<>1; a="open; a='x'; a..b=1;
            a[=1; a[x]=1; a[-1]=1; (a=1 or b=2) and c=3; name=Tom and Jerry"#;
        wrong.split(';').for_each(|query| assert!(Conditions::parse(query).is_err(), "{query}"));
    }
}
