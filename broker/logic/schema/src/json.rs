//! JSON that keeps the order of its keys and the text of its numbers.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use crate::Error;

/// Maximum depth of arrays and objects. All code that builds a value respects this limit, so that walking one needs little stack.
pub const DEPTH_MAX: usize = 128;

/// A JSON value. `Display` prints it without white space, and the alternate form with indentation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Json {
    /// `null`
    Null,
    /// `true` or `false`
    Bool(bool),
    /// A number, as it was written.
    Number(String),
    String(String),
    Array(Vec<Json>),
    /// An object. A parsed object has each key once, at its first position and with its last value.
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Parses one value.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let mut parser = Parser { text, at: 0 };
        let value = parser.value(0).and_then(|value| parser.peek().map_or(Ok(value), |_| Err("the end")));
        value.map_err(|expected| Error(format!("invalid JSON at byte {}: expected {expected}", parser.at)))
    }

    /// Parses one value from UTF-8 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        Self::parse(str::from_utf8(bytes).map_err(|_| Error("the JSON is not UTF-8".to_owned()))?)
    }

    /// The value of a key, if this is an object.
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// The text, if this is a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The value, if this is `true` or `false`.
    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(value) = self { Some(*value) } else { None }
    }

    /// The value, if this is a number of that type.
    pub fn as_number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Self::Number(text) = self { text.parse().ok() } else { None }
    }

    /// The items, if this is an array.
    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    /// The members, if this is an object.
    pub fn as_object(&self) -> Option<&[(String, Self)]> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    /// Sorts the keys of all objects.
    pub fn sort(&mut self) {
        match self {
            Self::Array(items) => items.iter_mut().for_each(Self::sort),
            Self::Object(members) => {
                members.sort_by(|one, other| one.0.cmp(&other.0));
                for (_, value) in members {
                    value.sort();
                }
            }
            _ => {}
        }
    }

    pub(crate) fn for_each_number(&mut self, each: &mut dyn FnMut(&mut String)) {
        match self {
            Self::Number(text) => each(text),
            Self::Array(items) => items.iter_mut().for_each(|item| item.for_each_number(each)),
            Self::Object(members) => members.iter_mut().for_each(|(_, member)| member.for_each_number(each)),
            _ => {}
        }
    }

    fn write(&self, out: &mut fmt::Formatter<'_>, depth: usize) -> fmt::Result {
        let ([open, close], members): ([char; 2], Vec<(Option<&str>, &Self)>) = match self {
            Self::Null => return out.write_str("null"),
            Self::Bool(value) => return write!(out, "{value}"),
            Self::Number(text) => return out.write_str(text),
            Self::String(text) => return write_string(out, text),
            Self::Array(items) => (['[', ']'], items.iter().map(|item| (None, item)).collect()),
            Self::Object(members) => (['{', '}'], members.iter().map(|(key, value)| (Some(&**key), value)).collect()),
        };
        let is_indented = out.alternate() && !members.is_empty();
        out.write_char(open)?;
        for (index, (key, value)) in members.into_iter().enumerate() {
            out.write_str(if index == 0 { "" } else { "," })?;
            if is_indented {
                write!(out, "\n{:1$}", "", 2 * depth + 2)?;
            }
            if let Some(key) = key {
                write_string(out, key)?;
                out.write_str(if is_indented { ": " } else { ":" })?;
            }
            value.write(out, depth + 1)?;
        }
        if is_indented {
            write!(out, "\n{:1$}", "", 2 * depth)?;
        }
        out.write_char(close)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(out, 0)
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Self {
        Self::String(text.to_owned())
    }
}

impl From<i64> for Json {
    fn from(number: i64) -> Self {
        Self::Number(number.to_string())
    }
}

/// Estimates the memory of the parsed form of a text, without parsing it. That can be 40 times the size of the text.
pub fn weight(text: &[u8]) -> usize {
    let (mut weight, mut is_in_string, mut is_escaped) = (0, false, false);
    for byte in text {
        weight += match byte {
            b'\\' if is_in_string && !is_escaped => 0,
            b'[' | b'{' if !is_in_string => 88,
            b',' if !is_in_string => 72,
            b':' if !is_in_string => 56,
            _ => 1,
        };
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    weight
}

/// Escapes what Java's Jackson escapes.
fn write_string(out: &mut fmt::Formatter<'_>, mut text: &str) -> fmt::Result {
    out.write_char('"')?;
    while let Some(at) = text.bytes().position(is_special) {
        out.write_str(&text[..at])?;
        let byte = text.as_bytes()[at];
        match ESCAPES.iter().find(|(_, plain)| *plain == byte) {
            Some((letter, _)) => write!(out, "\\{}", char::from(*letter))?,
            None => write!(out, "\\u{byte:04X}")?,
        }
        text = &text[at + 1..];
    }
    out.write_str(text)?;
    out.write_char('"')
}

/// The letter after a backslash, and what it stands for.
const ESCAPES: [(u8, u8); 8] =
    [(b'"', b'"'), (b'\\', b'\\'), (b'/', b'/'), (b'b', 8), (b'f', 12), (b'n', b'\n'), (b'r', b'\r'), (b't', b'\t')];

fn is_special(byte: u8) -> bool {
    byte < b' ' || byte == b'"' || byte == b'\\'
}

/// A JSON parser. Its errors say what was expected at `at`.
struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl Parser<'_> {
    fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    /// The next byte after white space.
    fn peek(&mut self) -> Option<u8> {
        self.at += self.rest().bytes().take_while(|byte| b" \t\r\n".contains(byte)).count();
        self.rest().bytes().next()
    }

    fn take(&mut self, word: &str) -> bool {
        let is_next = self.rest().starts_with(word);
        self.at += if is_next { word.len() } else { 0 };
        is_next
    }

    fn take_token(&mut self, word: &str) -> bool {
        self.peek();
        self.take(word)
    }

    fn value(&mut self, depth: usize) -> Result<Json, &'static str> {
        match self.peek() {
            Some(b'[' | b'{') if depth >= DEPTH_MAX => Err("fewer levels of nesting"),
            Some(b'[') => {
                let mut items = Vec::new();
                self.list("]", |parser| parser.value(depth + 1).map(|item| items.push(item)))?;
                items.shrink_to_fit();
                Ok(Json::Array(items))
            }
            Some(b'{') => self.object(depth),
            Some(b'"') => self.string().map(Json::String),
            Some(b'-' | b'0'..=b'9') => self.number().ok_or("a digit"),
            _ if self.take("null") => Ok(Json::Null),
            _ if self.take("true") => Ok(Json::Bool(true)),
            _ if self.take("false") => Ok(Json::Bool(false)),
            _ => Err("a value"),
        }
    }

    fn list(
        &mut self,
        close: &str,
        mut item: impl FnMut(&mut Self) -> Result<(), &'static str>,
    ) -> Result<(), &'static str> {
        self.at += 1;
        if self.take_token(close) {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.take_token(",") {
                return if self.take(close) { Ok(()) } else { Err("a comma or a closing bracket") };
            }
        }
    }

    fn object(&mut self, depth: usize) -> Result<Json, &'static str> {
        let mut members = Vec::new();
        self.list("}", |parser| {
            let key = parser.string()?;
            parser.take_token(":").then_some(()).ok_or("a colon")?;
            members.push((key, parser.value(depth + 1)?));
            Ok(())
        })?;

        let mut positions = BTreeMap::new();
        let positions: Vec<usize> = members
            .iter()
            .map(|(key, _)| {
                let next = positions.len();
                *positions.entry(key.as_str()).or_insert(next)
            })
            .collect();
        let mut unique = Vec::with_capacity(members.len());
        for (member, position) in members.into_iter().zip(positions) {
            match unique.get_mut(position) {
                Some(earlier) => *earlier = member,
                None => unique.push(member),
            }
        }
        Ok(Json::Object(unique))
    }

    fn string(&mut self) -> Result<String, &'static str> {
        self.take_token("\"").then_some(()).ok_or("a string")?;
        let mut string = String::new();
        loop {
            let plain = self.rest().bytes().position(is_special).ok_or("the end of the string")?;
            string.push_str(&self.rest()[..plain]);
            self.at += plain;
            if self.take("\"") {
                return Ok(string);
            }
            string.push(self.escape().ok_or("a valid escape sequence")?);
        }
    }

    fn escape(&mut self) -> Option<char> {
        let letter = self.rest().strip_prefix('\\')?.bytes().next()?;
        if let Some((_, plain)) = ESCAPES.iter().find(|(known, _)| *known == letter) {
            self.at += 2;
            return Some(char::from(*plain));
        }
        let first = self.unit()?;
        let second = if (0xD800..0xDC00).contains(&first) { Some(self.unit()?) } else { None };
        char::decode_utf16([first].into_iter().chain(second)).next()?.ok()
    }

    fn unit(&mut self) -> Option<u16> {
        let digits = self.rest().strip_prefix("\\u")?.get(..4).filter(|digits| !digits.starts_with('+'))?;
        let unit = u16::from_str_radix(digits, 16).ok()?;
        self.at += 6;
        Some(unit)
    }

    fn number(&mut self) -> Option<Json> {
        let start = self.at;
        self.take("-");
        if !self.take("0") {
            self.digits()?;
        }
        if self.take(".") {
            self.digits()?;
        }
        if self.take("e") || self.take("E") {
            _ = self.take("+") || self.take("-");
            self.digits()?;
        }
        Some(Json::Number(self.text[start..self.at].to_owned()))
    }

    fn digits(&mut self) -> Option<()> {
        let count = self.rest().bytes().take_while(u8::is_ascii_digit).count();
        self.at += count;
        (count > 0).then_some(())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// SplitMix64.
    pub(crate) struct Random(u64);

    impl Random {
        /// Prints its seed. `MILENA_SEED` sets another one.
        pub(crate) fn seeded() -> Self {
            let seed = std::env::var_os("MILENA_SEED").map_or(1, |seed| seed.to_string_lossy().parse().unwrap());
            println!("MILENA_SEED={seed}");
            Self(seed)
        }

        pub(crate) fn below(&mut self, bound: usize) -> usize {
            self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            (mixed ^ (mixed >> 31)) as usize % bound
        }

        pub(crate) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
            choices[self.below(choices.len())]
        }

        /// Replaces up to two bytes with one byte, or with none.
        pub(crate) fn corrupted(&mut self, bytes: &[u8]) -> Vec<u8> {
            let start = self.below(bytes.len());
            let end = bytes.len().min(start + self.below(3));
            let new = [self.pick(b"\"\\{}[],:-0.eu#~%/ \xc3")];
            [&bytes[..start], &new[..self.below(2)], &bytes[end..]].concat()
        }

        fn text(&mut self) -> String {
            (0..self.below(4)).map(|_| self.pick(&['a', '"', '\\', '/', '\0', '\n', '\u{1f}', 'é', '😀'])).collect()
        }

        fn value(&mut self, depth: usize) -> Json {
            let count = self.below(4);
            match self.below(if depth == 0 { 4 } else { 8 }) {
                0 => Json::Null,
                1 => Json::Bool(count < 2),
                2 => Json::Number(self.pick(&["0", "-0.10", "1E+400", "18446744073709551616", "2.5e-3"]).to_owned()),
                3 => Json::String(self.text()),
                4 | 5 => Json::Array((0..count).map(|_| self.value(depth - 1)).collect()),
                _ => Json::Object(
                    (0..count).map(|key| (format!("{}{key}", self.text()), self.value(depth - 1))).collect(),
                ),
            }
        }
    }

    #[test]
    fn printed_values_parse_back_and_damaged_ones_cause_no_panic() {
        let mut random = Random::seeded();
        for _ in 0..2_000 {
            let value = random.value(3);
            for text in [value.to_string(), format!("{value:#}")] {
                assert_eq!(Json::parse(&text).as_ref(), Ok(&value), "{text}");
                if let Ok(other) = Json::from_bytes(&random.corrupted(text.as_bytes())) {
                    assert_eq!(Json::parse(&other.to_string()), Ok(other));
                }
            }
        }
    }

    #[test]
    fn order_and_numbers_stay_as_they_are_written() {
        let text = r#" { "b" : [1.50, -0, 1E+3, {}], "a": null, "b": [true, "\u00e9\ud83d\ude00\/\u0001\n"] } "#;
        let value = Json::parse(text).unwrap();
        assert_eq!(value.to_string(), r#"{"b":[true,"é😀/\u0001\n"],"a":null}"#);
        assert_eq!(
            format!("{:#}", Json::parse("[1.50,{},{\"a\":-0}]").unwrap()),
            "[\n  1.50,\n  {},\n  {\n    \"a\": -0\n  }\n]"
        );
    }

    #[test]
    fn what_is_no_json_is_refused() {
        let deep = "[".repeat(DEPTH_MAX + 1) + &"]".repeat(DEPTH_MAX + 1);
        for text in
            ["", "01", "1.", "[1,]", "{\"a\"}", "\"\n\"", "\"\\ud83d\"", "\"\\u+123\"", "\"\\é\"", "nul", "1 2", &deep]
        {
            assert!(Json::parse(text).is_err(), "{text}");
        }
    }
}
