//! RE2's syntax, checked and rewritten for the `regex` crate.
//!
//! The differences: in RE2, `[` and `&&` are literal inside a class, a brace that is not a repetition count is literal,
//! `\Q` quotes, and `\d`, `\s`, `\w` and `\b` cover only ASCII. Errors are found in RE2J's order. Source:
//! `com.google.re2j.Parser`.

use regex_syntax::is_meta_character;

use super::SyntaxError;

/// The largest repetition count.
const REPEAT_MAX: u32 = 1_000;
/// The names in `[:name:]`.
const ASCII_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// The characters of the texts that a pattern is compared with.
#[derive(Clone, Copy)]
pub(super) struct Alphabet {
    /// The translation of a dot.
    dot: &'static str,
    /// A prefix that restricts each class to the alphabet.
    limit: &'static str,
}

pub(super) const ASCII: Alphabet = Alphabet { dot: r"[\x00-\x7F]", limit: r"\x00-\x7F&&" };
pub(super) const UNICODE: Alphabet = Alphabet { dot: ".", limit: "" };

/// Translates a pattern for the `regex` crate. The result is equivalent for texts of this alphabet.
pub(super) fn translate(pattern: &str, alphabet: Alphabet) -> Result<String, SyntaxError> {
    let (output, names) = (String::with_capacity(pattern.len()), Vec::new());
    Translator { alphabet, rest: pattern, output, operand: Operand::Nothing, open_groups: 0, names }.run()
}

/// What a repetition operator would repeat.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operand {
    Nothing,
    Atom,
    Repetition,
}

/// Walks over a pattern once.
struct Translator<'a> {
    alphabet: Alphabet,
    rest: &'a str,
    output: String,
    operand: Operand,
    open_groups: usize,
    names: Vec<&'a str>,
}

impl<'a> Translator<'a> {
    fn run(mut self) -> Result<String, SyntaxError> {
        while let Some(character) = self.next() {
            match character {
                '(' => self.group()?,
                ')' => {
                    self.open_groups = self.open_groups.checked_sub(1).ok_or(SyntaxError::UnexpectedParenthesis)?;
                    self.atom(")");
                }
                '|' => {
                    self.output.push('|');
                    self.operand = Operand::Nothing;
                }
                '[' => self.class()?,
                '*' => self.repeat("*")?,
                '+' => self.repeat("+")?,
                '?' => self.repeat("?")?,
                '{' => match self.counts() {
                    Some(counts) => self.repeat_counted(counts)?,
                    None => self.literal('{'),
                },
                '^' => self.atom("^"),
                '$' => self.atom("$"),
                '.' => self.atom(self.alphabet.dot),
                '\\' => self.escape()?,
                literal => self.literal(literal),
            }
        }
        if self.open_groups > 0 { Err(SyntaxError::MissingParenthesis) } else { Ok(self.output) }
    }

    fn next(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    /// Consumes `text` if it comes next.
    fn skip(&mut self, text: &str) -> bool {
        let rest = self.rest.strip_prefix(text);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn atom(&mut self, text: &str) {
        self.output.push_str(text);
        self.operand = Operand::Atom;
    }

    fn literal(&mut self, character: char) {
        self.put_literal(character);
        self.operand = Operand::Atom;
    }

    fn put_literal(&mut self, character: char) {
        if is_meta_character(character) {
            self.output.push('\\');
        }
        self.output.push(character);
    }

    fn repeat(&mut self, operator: &str) -> Result<(), SyntaxError> {
        self.output.push_str(operator);
        if self.skip("?") {
            self.output.push('?');
        }
        match std::mem::replace(&mut self.operand, Operand::Repetition) {
            Operand::Atom => Ok(()),
            Operand::Nothing => Err(SyntaxError::MissingRepeatArgument),
            Operand::Repetition => Err(SyntaxError::NestedRepeat),
        }
    }

    /// Consumes and returns a repetition count: `n`, `n,` or `n,m`. `None` if the brace is a literal character.
    fn counts(&mut self) -> Option<&'a str> {
        let (counts, rest) = self.rest.split_once('}')?;
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|digit| digit.is_ascii_digit());
        let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
        if !is_number(min) || !max.is_empty() && !is_number(max) {
            return None;
        }
        self.rest = rest;
        Some(counts)
    }

    fn repeat_counted(&mut self, counts: &str) -> Result<(), SyntaxError> {
        let count = |text: &str| text.parse().ok().filter(|count: &u32| *count <= REPEAT_MAX);
        let (min, max) = counts.split_once(',').unwrap_or((counts, counts));
        let min = count(min).ok_or(SyntaxError::RepeatCount)?;
        if !max.is_empty() && count(max).is_none_or(|max| max < min) {
            return Err(SyntaxError::RepeatCount);
        }
        self.repeat(&format!("{{{counts}}}"))
    }

    /// Continues after an opening parenthesis. No group captures, because only the match itself is needed.
    fn group(&mut self) -> Result<(), SyntaxError> {
        self.operand = Operand::Nothing;
        if self.skip("?P<") || self.skip("?<") {
            self.group_name()?;
        } else if self.skip("?") {
            return self.flags();
        }
        self.output.push_str("(?:");
        self.open_groups += 1;
        Ok(())
    }

    fn group_name(&mut self) -> Result<(), SyntaxError> {
        let (name, rest) = self.rest.split_once('>').ok_or(SyntaxError::NamedCapture)?;
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            return Err(SyntaxError::NamedCapture);
        }
        if self.names.contains(&name) {
            return Err(SyntaxError::DuplicateName);
        }
        self.names.push(name);
        self.rest = rest;
        Ok(())
    }

    /// `(?flags)` for what follows, or `(?flags:` for a group.
    fn flags(&mut self) -> Result<(), SyntaxError> {
        let length = self.rest.find([':', ')']).ok_or(SyntaxError::PerlSyntax)?;
        let (flags, rest) = self.rest.split_at(length);
        let (on, off) = flags.split_once('-').unwrap_or((flags, "i"));
        if off.is_empty() || !on.bytes().chain(off.bytes()).all(|flag| b"imsU".contains(&flag)) {
            return Err(SyntaxError::PerlSyntax);
        }
        self.rest = rest;
        // The `regex` crate rejects a repeated flag, and an empty `(?)`.
        let once = |flags: &str| "imsU".chars().filter(|flag| flags.contains(*flag)).collect::<String>();
        let off = if flags.contains('-') { format!("-{}", once(off)) } else { String::new() };
        let on: String = once(on).chars().filter(|flag| !off.contains(*flag)).collect();
        if self.skip(":") {
            self.output.extend(["(?", &on, &off, ":"]);
            self.open_groups += 1;
        } else {
            self.skip(")");
            if !flags.is_empty() {
                self.output.extend(["(?", &on, &off, ")"]);
            }
        }
        Ok(())
    }

    /// After a backslash, outside of a class.
    fn escape(&mut self) -> Result<(), SyntaxError> {
        if self.skip("Q") {
            let (quoted, rest) = self.rest.split_once(r"\E").unwrap_or((self.rest, ""));
            quoted.chars().for_each(|character| self.literal(character));
            self.rest = rest;
        } else if self.skip("A") {
            self.atom(r"\A");
        } else if self.skip("z") {
            self.atom(r"\z");
        } else if self.skip("b") {
            self.atom(r"(?-u:\b)");
        } else if self.skip("B") {
            self.atom(r"(?-u:\B)");
        } else if let Some(class) = self.class_escape()? {
            self.atom(&format!("[{}[{class}]]", self.alphabet.limit));
        } else {
            let character = self.character_escape()?;
            self.literal(character);
        }
        Ok(())
    }

    /// Translates `\d` and similar escapes, and Unicode classes, into the form that they have inside a class.
    fn class_escape(&mut self) -> Result<Option<String>, SyntaxError> {
        for (name, class) in [
            ("d", "0-9"),
            ("D", "^0-9"),
            ("s", r"\t\n\f\r "),
            ("S", r"^\t\n\f\r "),
            ("w", "0-9A-Za-z_"),
            ("W", "^0-9A-Za-z_"),
        ] {
            if self.skip(name) {
                return Ok(Some(format!("[{class}]")));
            }
        }
        let mut is_negated = self.rest.starts_with('P');
        if !self.skip("p") && !self.skip("P") {
            return Ok(None);
        }
        let name = if self.skip("{") {
            let (name, rest) = self.rest.split_once('}').ok_or(SyntaxError::ClassRange)?;
            self.rest = rest;
            name
        } else {
            let rest = self.rest;
            let character = self.next().ok_or(SyntaxError::ClassRange)?;
            &rest[..character.len_utf8()]
        };
        is_negated ^= name.starts_with('^');
        let name = name.trim_start_matches('^');
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_') {
            return Err(SyntaxError::ClassRange);
        }
        Ok(Some(format!(r"\{}{{{name}}}", if is_negated { 'P' } else { 'p' })))
    }

    /// After a backslash: one character.
    fn character_escape(&mut self) -> Result<char, SyntaxError> {
        let rest = self.rest;
        let character = self.next().ok_or(SyntaxError::TrailingBackslash)?;
        let code = |digits: &str, radix| u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
        match character {
            'a' => Ok('\x07'),
            'f' => Ok('\x0C'),
            'n' => Ok('\n'),
            'r' => Ok('\r'),
            't' => Ok('\t'),
            'v' => Ok('\x0B'),
            '0'..='7' => {
                let length = rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
                // One digit alone would refer to a group, except for 0.
                if length == 1 && character != '0' {
                    return Err(SyntaxError::Escape);
                }
                self.rest = &rest[length..];
                code(&rest[..length], 8).ok_or(SyntaxError::Escape)
            }
            'x' => {
                let digits = if self.skip("{") {
                    let (digits, rest) = self.rest.split_once('}').ok_or(SyntaxError::Escape)?;
                    self.rest = rest;
                    digits
                } else {
                    let (digits, rest) = self.rest.split_at_checked(2).ok_or(SyntaxError::Escape)?;
                    self.rest = rest;
                    digits
                };
                let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
                code(digits, 16).filter(|_| is_hex).ok_or(SyntaxError::Escape)
            }
            character if character.is_ascii_alphanumeric() => Err(SyntaxError::Escape),
            character => Ok(character),
        }
    }

    /// After an opening bracket.
    fn class(&mut self) -> Result<(), SyntaxError> {
        self.output.extend(["[", self.alphabet.limit, "["]);
        if self.skip("^") {
            self.output.push('^');
        }
        let mut is_first = true;
        while is_first || !self.rest.starts_with(']') {
            is_first = false;
            if let Some((name, rest)) = self.rest.strip_prefix("[:").and_then(|rest| rest.split_once(":]")) {
                if !ASCII_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                    return Err(SyntaxError::ClassRange);
                }
                self.output.extend(["[:", name, ":]"]);
                self.rest = rest;
                continue;
            }
            let rest = self.rest;
            if self.skip("\\")
                && let Some(class) = self.class_escape()?
            {
                self.output.push_str(&class);
                continue;
            }
            self.rest = rest;
            let first = self.class_character()?;
            self.put_literal(first);
            if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
                self.skip("-");
                let last = self.class_character()?;
                if last < first {
                    return Err(SyntaxError::ClassRange);
                }
                self.output.push('-');
                self.put_literal(last);
            }
        }
        self.skip("]");
        self.atom("]]");
        Ok(())
    }

    fn class_character(&mut self) -> Result<char, SyntaxError> {
        match self.next().ok_or(SyntaxError::MissingBracket)? {
            '\\' => self.character_escape(),
            character => Ok(character),
        }
    }
}
