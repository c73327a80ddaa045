//! The words, numbers, strings and option values of a `.proto` text.

use std::fmt::Write as _;

use super::tree::{Literal, NAME_BYTES_MAX, NESTING_MAX};
use crate::Error;

/// Maximum number of values in the options of a file.
const LITERALS_MAX: usize = 50_000;

/// A cursor at the next token, after white space and comments.
#[derive(Clone, Copy)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    rest: &'a str,
    literal_count: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let mut lexer = Self { text, rest: text.trim_start_matches('\u{feff}'), literal_count: 0 };
        lexer.advance(0);
        lexer
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn error(&self, what: &str) -> Error {
        let before = &self.text[..self.text.len() - self.rest.len()];
        let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
        Error(format!("line {}, column {column}: {what}", before.matches('\n').count() + 1))
    }

    /// Skips `bytes`, and then white space and comments. An unterminated comment is not skipped, so parsing fails there.
    fn advance(&mut self, bytes: usize) {
        self.rest = &self.rest[bytes..];
        loop {
            self.rest = self.rest.trim_start();
            if self.rest.starts_with("//") {
                self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest);
            } else if let Some((_, rest)) = self.rest.strip_prefix("/*").and_then(|rest| rest.split_once("*/")) {
                self.rest = rest;
            } else {
                return;
            }
        }
    }

    /// Takes a keyword or a symbol, if it is next.
    pub(super) fn take(&mut self, token: &str) -> bool {
        let is_whole = |rest: &str| !(token.starts_with(is_in_word) && rest.starts_with(is_in_word));
        let is_next = self.rest.strip_prefix(token).is_some_and(is_whole);
        if is_next {
            self.advance(token.len());
        }
        is_next
    }

    /// Takes both tokens or none.
    pub(super) fn take_pair(&mut self, first: &str, second: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.take(first) && ahead.take(second);
        if is_next {
            *self = ahead;
        }
        is_next
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<(), Error> {
        if self.take(token) { Ok(()) } else { Err(self.error(&format!("expected \"{token}\""))) }
    }

    pub(super) fn identifier(&mut self) -> Result<String, Error> {
        let word = &self.rest[..self.rest.find(|char| !is_in_word(char)).unwrap_or(self.rest.len())];
        if !is_identifier(word) {
            return Err(self.error(if word.len() > NAME_BYTES_MAX {
                "the name is too long"
            } else {
                "expected a name"
            }));
        }
        self.advance(word.len());
        Ok(word.to_owned())
    }

    /// Identifiers with dots between them.
    pub(super) fn dotted(&mut self) -> Result<String, Error> {
        let mut name = self.identifier()?;
        while self.take(".") {
            name = name + "." + &self.identifier()?;
        }
        if name.len() > NAME_BYTES_MAX { Err(self.error("the name is too long")) } else { Ok(name) }
    }

    /// The same, perhaps with a leading dot.
    pub(super) fn type_name(&mut self) -> Result<String, Error> {
        Ok(if self.take(".") { "." } else { "" }.to_owned() + &self.dotted()?)
    }

    pub(super) fn integer(&mut self) -> Result<i32, Error> {
        let start = *self;
        let number = self.word().ok().and_then(|word| decimal(&word).parse().ok());
        number.ok_or_else(|| start.error("expected a 32-bit integer"))
    }

    /// A number or an identifier, with its sign.
    fn word(&mut self) -> Result<String, Error> {
        let sign = if self.take("-") { "-" } else { "" };
        let is_decimal = self.rest.starts_with(|char| matches!(char, '.' | '0'..='9')) && !self.rest.starts_with("0x");
        let mut previous = ' ';
        let end = self.rest.find(|char| {
            let is_exponent_sign = is_decimal && matches!((previous, char), ('e' | 'E', '+' | '-'));
            previous = char;
            !(is_in_word(char) || char == '.' || is_exponent_sign)
        });
        let word = &self.rest[..end.unwrap_or(self.rest.len())];
        if word.is_empty() {
            return Err(self.error("expected a value"));
        }
        self.advance(word.len());
        Ok(format!("{sign}{word}"))
    }

    pub(super) fn is_at_name(&self) -> bool {
        self.rest.starts_with(|first: char| is_in_word(first) && !first.is_ascii_digit())
    }

    pub(super) fn is_at_string(&self) -> bool {
        self.rest.starts_with(['"', '\''])
    }

    /// Reads a string. Adjacent strings are concatenated.
    fn bytes(&mut self) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while self.is_at_string() {
            let quote = self.rest.as_bytes()[0];
            let mut is_escaped = false;
            let length = self.rest.bytes().skip(1).position(|byte| {
                let is_end = byte == quote && !is_escaped;
                is_escaped = byte == b'\\' && !is_escaped;
                is_end
            });
            let length = length.ok_or_else(|| self.error("the string is not terminated"))?;
            let part = unescape(&self.rest.as_bytes()[1..=length]);
            bytes.extend(part.ok_or_else(|| self.error("the string has an invalid escape sequence"))?);
            self.advance(length + 2);
        }
        Ok(bytes)
    }

    pub(super) fn string(&mut self) -> Result<String, Error> {
        if !self.is_at_string() {
            return Err(self.error("expected a string"));
        }
        String::from_utf8(self.bytes()?).map_err(|_| self.error("the string is not UTF-8"))
    }

    /// `name = value`
    pub(super) fn option(&mut self) -> Result<(Vec<String>, Literal), Error> {
        let mut path = Vec::new();
        while path.is_empty() || self.take(".") {
            if self.take("(") {
                path.push(format!("({})", self.type_name()?));
                self.expect(")")?;
            } else {
                path.push(self.identifier()?);
            }
        }
        self.expect("=")?;
        let value = self.literal(path.len())?;
        Ok((path, value))
    }

    fn literal(&mut self, depth: usize) -> Result<Literal, Error> {
        self.literal_count += 1;
        if self.literal_count > LITERALS_MAX {
            return Err(self.error("the options have too many values"));
        }
        if depth > NESTING_MAX {
            return Err(self.error("the option is nested too deeply"));
        }
        let Some((_, close)) = [("{", "}"), ("<", ">")].into_iter().find(|(open, _)| self.take(open)) else {
            return if self.is_at_string() { self.bytes().map(Literal::Text) } else { self.word().map(Literal::Word) };
        };
        let mut members = Vec::new();
        while !self.take(close) {
            let name = self.member_name()?;
            self.take(":");
            if self.take("[") {
                while !self.take("]") {
                    members.push((name.clone(), self.literal(depth + 1)?));
                    self.take(",");
                }
            } else {
                members.push((name, self.literal(depth + 1)?));
            }
            _ = self.take(",") || self.take(";");
        }
        Ok(Literal::Message(members))
    }

    fn member_name(&mut self) -> Result<String, Error> {
        if !self.take("[") {
            return self.identifier();
        }
        let mut name = self.type_name()?;
        if self.take("/") {
            name = name + "/" + &self.dotted()?;
        }
        self.expect("]")?;
        Ok(format!("[{name}]"))
    }
}

fn is_in_word(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

pub(super) fn is_identifier(word: &str) -> bool {
    word.len() <= NAME_BYTES_MAX
        && word.chars().all(is_in_word)
        && word.starts_with(|first: char| !first.is_ascii_digit())
}

/// Converts a hexadecimal or octal number, and leaves any other word as it is.
pub(super) fn decimal(word: &str) -> String {
    let (sign, digits) = word.strip_prefix('-').map_or(("", word), |digits| ("-", digits));
    let number = match digits.split_at_checked(2) {
        Some(("0x" | "0X", digits)) => u64::from_str_radix(digits, 16).ok(),
        _ => digits.strip_prefix('0').and_then(|digits| u64::from_str_radix(digits, 8).ok()),
    };
    number.map_or_else(|| word.to_owned(), |number| format!("{sign}{number}"))
}

/// The inside of a string with these bytes.
pub(super) fn escape(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for char in chunk.valid().chars() {
            match char {
                '"' | '\\' | '\n' | '\r' | '\t' => text.extend(char.escape_default()),
                '\0'..' ' | '\x7f' => _ = write!(text, "\\{:03o}", char as u8),
                _ => text.push(char),
            }
        }
        for byte in chunk.invalid() {
            _ = write!(text, "\\{byte:03o}");
        }
    }
    text
}

pub(super) fn unescape(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(&byte) = rest.split_off_first() {
        if byte != b'\\' {
            bytes.push(byte);
            continue;
        }
        if rest.first()?.is_ascii_digit() {
            bytes.push(digits(&mut rest, 8, 3)? as u8);
            continue;
        }
        match *rest.split_off_first()? {
            b'x' | b'X' => bytes.push(digits(&mut rest, 16, 2)? as u8),
            letter @ (b'u' | b'U') => {
                let mut code = digits(&mut rest, 16, if letter == b'u' { 4 } else { 8 })?;
                if (0xd800..0xdc00).contains(&code) {
                    rest = rest.strip_prefix(b"\\u")?;
                    code = char::decode_utf16([code as u16, digits(&mut rest, 16, 4)? as u16]).next()?.ok()?.into();
                }
                bytes.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).bytes());
            }
            letter => {
                bytes.push(b"abtnvfr".iter().position(|known| *known == letter).map_or(letter, |at| at as u8 + 7));
            }
        }
    }
    Some(bytes)
}

fn digits(rest: &mut &[u8], radix: u32, count_max: usize) -> Option<u32> {
    let count = rest.iter().take(count_max).take_while(|byte| char::from(**byte).is_digit(radix)).count();
    u32::from_str_radix(str::from_utf8(rest.split_off(..count)?).ok()?, radix).ok()
}
