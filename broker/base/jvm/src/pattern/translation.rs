//! Reads Java's syntax and writes that of `fancy_regex`. The result has no flags and no names, and spells out every set.

use std::fmt::Write as _;

use super::PatternError;
use super::sets::{Letters, NOTHING, Set, written};

/// Bounds the recursion. `fancy_regex` allows 64 levels, and a repeated group takes two.
const DEPTH_MAX: usize = 28;
/// A class such as `\p{L}` grows to 10 KB.
const BYTES_MAX: usize = 1 << 20;

type Outcome<T = String> = Result<T, PatternError>;

#[derive(Debug, Clone)]
pub(super) struct Translation {
    pub(super) text: String,
    /// The names of the capturing groups, from group 1 on.
    pub(super) groups: Vec<Option<String>>,
}

pub(super) fn translate(pattern: &str) -> Outcome<Translation> {
    let pattern = without_quotes(pattern);
    let mut reader = Reader { rest: &pattern, flags: Flags::default(), groups: Vec::new(), open: Vec::new(), depth: 0 };
    let text = reader.alternatives()?;
    if reader.peek().is_some() {
        return Err("a closing parenthesis has no opening one".into());
    }
    Ok(Translation { text, groups: reader.groups })
}

/// Turns `\Q…\E` into escapes. Java does that first, so a quantifier after it repeats only the last character.
fn without_quotes(mut rest: &str) -> String {
    let mut plain = String::new();
    while let Some((before, escaped)) = rest.split_once('\\') {
        plain += before;
        let mut after = escaped.chars();
        rest = if let Some(quoted) = escaped.strip_prefix('Q') {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            literal.chars().for_each(|char| _ = write!(plain, r"\x{{{:x}}}", u32::from(char)));
            after
        } else {
            plain.extend(['\\'].into_iter().chain(after.next()));
            after.as_str()
        };
    }
    plain + rest
}

#[derive(Clone, Copy, Default)]
struct Flags {
    letters: Letters,
    /// `d`
    has_unix_lines: bool,
    /// `m`
    is_multiline: bool,
    /// `s`
    dot_matches_all: bool,
    /// `x`
    has_comments: bool,
}

/// One character, or a class such as `\d`.
enum Item {
    Char(char),
    Set(Set),
}

/// A part of a pattern that a quantifier can repeat.
enum Atom {
    Set(Set),
    Other(String),
}

struct Reader<'a> {
    rest: &'a str,
    flags: Flags,
    groups: Vec<Option<String>>,
    /// The numbers of the groups that have not ended.
    open: Vec<usize>,
    depth: usize,
}

impl<'a> Reader<'a> {
    fn alternatives(&mut self) -> Outcome {
        let mut text = String::new();
        while let Some(next) = self.peek().filter(|next| *next != ')') {
            if self.eat("|") {
                text.push(next);
            } else if let Some(atom) = self.atom(next)? {
                text += &self.repeated(atom)?;
            }
            if text.len() > BYTES_MAX {
                return Err("the pattern is too large".into());
            }
        }
        Ok(text)
    }

    /// `None` for a group that only sets flags.
    fn atom(&mut self, next: char) -> Outcome<Option<Atom>> {
        if next == '{' {
            return Ok(Some(Atom::Other(String::new())));
        }
        self.take();
        let Flags { has_unix_lines, is_multiline, .. } = self.flags;
        Ok(Some(match next {
            '(' => return Ok(self.nested(Self::group)?.map(Atom::Other)),
            '[' => Atom::Set(self.nested(Self::class)?),
            '*' | '+' | '?' => return Err("a quantifier (*, + or ?) has nothing before it to repeat".into()),
            '.' => {
                let ends = if has_unix_lines { "\n" } else { "\n\r\u{85}\u{2028}\u{2029}" };
                let mut set = Set::empty();
                for end in ends.chars().filter(|_| !self.flags.dot_matches_all) {
                    set.union(&Letters::default().range(end, end));
                }
                Atom::Set(negated(set, true))
            }
            '^' => Atom::Other(line_start(is_multiline, has_unix_lines).to_owned()),
            '$' => Atom::Other(line_end(is_multiline, has_unix_lines).to_owned()),
            '\\' => self.escaped_atom()?,
            char => Atom::Set(self.flags.letters.range(char, char)),
        }))
    }

    fn repeated(&mut self, atom: Atom) -> Outcome {
        let mut quantifier = match self.peek() {
            Some('*' | '+' | '?') => self.take().into_iter().collect(),
            Some('{') => self.bounds().ok_or("a repetition is not {n}, {n,} or {n,m}")?,
            _ => String::new(),
        };
        if !quantifier.is_empty() && matches!(self.peek(), Some('?' | '+')) {
            quantifier.extend(self.take());
        }
        Ok(match atom {
            Atom::Set(set) => written(&set) + &quantifier,
            Atom::Other(text) if quantifier.is_empty() => text,
            // `fancy_regex` repeats an anchor or an empty group only as one of two alternatives.
            Atom::Other(text) => format!("(?:{text}|{NOTHING}){quantifier}"),
        })
    }

    fn bounds(&mut self) -> Option<String> {
        self.take();
        let min: i32 = self.take_while(char::is_ascii_digit).parse().ok()?;
        let max = if self.eat(",") { self.take_while(char::is_ascii_digit).to_owned() } else { min.to_string() };
        let is_ordered = max.is_empty() || max.parse::<i32>().ok()? >= min;
        (is_ordered && self.eat("}")).then(|| format!("{{{min},{max}}}"))
    }

    fn group(&mut self) -> Outcome<Option<String>> {
        let (outer, open_before) = (self.flags, self.open.len());
        let kind = ["?=", "?!", "?<=", "?<!", "?>"].into_iter().find(|kind| self.eat(kind));
        let kind = if let Some(kind) = kind {
            kind
        } else if self.eat("?<") {
            let name = Some(self.name()?);
            if self.groups.contains(&name) {
                return Err("two groups have the same name".into());
            }
            self.begin_capture(name)
        } else if self.eat("?") {
            self.read_flags();
            if self.eat(")") {
                return Ok(None);
            }
            self.eat(":").then_some("?:").ok_or("a group has an unknown flag or kind")?
        } else {
            self.begin_capture(None)
        };

        let inner = self.alternatives()?;
        if !self.eat(")") {
            return Err("a group is not closed".into());
        }
        self.flags = outer;
        self.open.truncate(open_before);
        Ok(Some(format!("({kind}{inner})")))
    }

    fn begin_capture(&mut self, name: Option<String>) -> &'static str {
        self.groups.push(name);
        self.open.push(self.groups.len());
        ""
    }

    fn name(&mut self) -> Outcome {
        let name = self.take_while(char::is_ascii_alphanumeric).to_owned();
        let is_valid = name.starts_with(|first: char| first.is_ascii_alphabetic()) && self.eat(">");
        Ok(is_valid.then_some(name).ok_or("the name of a group must be letters and digits")?)
    }

    fn read_flags(&mut self) {
        let mut is_on = true;
        while let Some(letter) = self.peek() {
            let flags = &mut self.flags;
            match letter {
                'i' => flags.letters.ignores_case = is_on,
                'u' => flags.letters.has_unicode_case = is_on,
                'U' => (flags.letters.has_unicode_case, flags.letters.has_unicode_classes) = (is_on, is_on),
                'd' => flags.has_unix_lines = is_on,
                'm' => flags.is_multiline = is_on,
                's' => flags.dot_matches_all = is_on,
                'x' => flags.has_comments = is_on,
                '-' if is_on => is_on = false,
                _ => return,
            }
            self.take();
        }
    }

    /// Reads a class after its `[`. `&&` binds less tightly than a union, and `^` negates the whole.
    fn class(&mut self) -> Outcome<Set> {
        const LONE_AND: &str = "&& in a character class needs a set on each side";
        let is_negated = self.rest.starts_with('^') && self.eat("^");
        let (mut left, mut union): (Option<Set>, Option<Set>) = (None, None);
        loop {
            let is_end = (left.is_some() || union.is_some()) && self.eat("]");
            if is_end || self.eat("&&") {
                let mut both = union.take().ok_or(LONE_AND)?;
                if let Some(left) = &left {
                    both.intersect(left);
                }
                if is_end {
                    return Ok(negated(both, is_negated));
                }
                left = Some(both);
            } else if left.is_some() && self.peek() == Some('&') {
                return Err(LONE_AND.into());
            } else {
                let more = if self.eat("[") { self.nested(Self::class)? } else { self.range()? };
                union.get_or_insert_with(Set::empty).union(&more);
            }
        }
    }

    fn range(&mut self) -> Outcome<Set> {
        let first = match self.member()? {
            Item::Set(set) => return Ok(set),
            Item::Char(first) => first,
        };
        if self.peek() != Some('-') || self.rest[1..].starts_with(['[', ']']) {
            return Ok(self.flags.letters.range(first, first));
        }
        self.take();
        match self.member()? {
            Item::Char(last) if first <= last => Ok(self.flags.letters.range(first, last)),
            _ => Err("a range in a character class is not valid".into()),
        }
    }

    fn member(&mut self) -> Outcome<Item> {
        self.peek();
        match self.take().ok_or("a class is not closed")? {
            '\\' if self.rest.starts_with("v-") => Err(r"\v cannot begin a range".into()),
            '\\' => self.escaped(),
            char => Ok(Item::Char(char)),
        }
    }

    /// Reads an escape outside a class, after its backslash.
    fn escaped_atom(&mut self) -> Outcome<Atom> {
        let letter = self.rest.chars().next().filter(|letter| "AzZbBRk123456789".contains(*letter));
        let Some(letter) = letter else {
            return Ok(Atom::Set(match self.escaped()? {
                Item::Char(char) => self.flags.letters.range(char, char),
                Item::Set(set) => set,
            }));
        };
        self.take();
        Ok(Atom::Other(match letter {
            'A' | 'z' => format!(r"\{letter}"),
            'Z' => line_end(false, self.flags.has_unix_lines).to_owned(),
            'b' | 'B' if self.flags.letters.has_unicode_classes => format!(r"\{letter}"),
            'b' => "(?:(?<=[[:word:]])(?![[:word:]])|(?<![[:word:]])(?=[[:word:]]))".to_owned(),
            'B' => "(?:(?<=[[:word:]])(?=[[:word:]])|(?<![[:word:]])(?![[:word:]]))".to_owned(),
            'R' => r"(?:\r\n|[\n-\r\x{85}\x{2028}\x{2029}])".to_owned(),
            'k' => {
                let name = self.eat("<").then(|| self.name()).transpose()?;
                let index = self.groups.iter().position(|known| name.is_some() && *known == name);
                self.reference(1 + index.ok_or(r"\k does not refer to a group")?)?
            }
            digit => {
                let mut number = digit as usize - '0' as usize;
                while let Some(longer) = self.peek().and_then(|it| it.to_digit(10)).map(|it| 10 * number + it as usize)
                    && longer <= self.groups.len()
                {
                    number = longer;
                    self.take();
                }
                self.reference(number)?
            }
        }))
    }

    fn reference(&self, number: usize) -> Outcome {
        if number > self.groups.len() || self.open.contains(&number) || self.flags.letters.ignores_case {
            return Err("a backreference must come after the group it refers to, and cannot be case-insensitive".into());
        }
        Ok(format!(r"(?:\{number})"))
    }

    /// Reads an escape that means the same inside and outside a class.
    fn escaped(&mut self) -> Outcome<Item> {
        let letter = self.take().ok_or("the pattern ends with a backslash")?;
        let (letters, char) = (self.flags.letters, |code: Option<u32>| code.and_then(char::from_u32).map(Item::Char));
        let set = |set: Option<Set>| set.map(|set| Item::Set(negated(set, letter.is_uppercase())));
        let item = match letter {
            'd' | 'D' | 's' | 'S' | 'w' | 'W' | 'h' | 'H' | 'v' | 'V' => {
                set(letters.escaped(letter.to_ascii_lowercase()))
            }
            'p' | 'P' => set(self.braced().or_else(|| self.take_bytes(1)).and_then(|name| letters.property(name))),
            'x' => char(self.braced().or_else(|| self.take_bytes(2)).and_then(hexadecimal)),
            'u' => char(self.take_bytes(4).and_then(hexadecimal)),
            'c' => char(self.take().map(|control| u32::from(control) ^ 64)),
            '0' => {
                let digits_max = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
                let count =
                    self.rest.bytes().take(digits_max).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
                char(self.take_bytes(count).and_then(|digits| u32::from_str_radix(digits, 8).ok()))
            }
            'a' => char(Some(7)),
            't' => char(Some(9)),
            'n' => char(Some(10)),
            'f' => char(Some(12)),
            'r' => char(Some(13)),
            'e' => char(Some(27)),
            _ => (!letter.is_ascii_alphanumeric()).then_some(Item::Char(letter)),
        };
        item.ok_or_else(|| PatternError(format!(r"this use of \{letter} is not valid or not supported")))
    }

    fn nested<T>(&mut self, read: fn(&mut Self) -> Outcome<T>) -> Outcome<T> {
        self.depth += 1;
        let inner = if self.depth > DEPTH_MAX { Err("the pattern is nested too deeply".into()) } else { read(self) };
        self.depth -= 1;
        inner
    }

    /// Returns the next character. With the flag `x`, it first skips whitespace and comments.
    fn peek(&mut self) -> Option<char> {
        while self.flags.has_comments && self.rest.starts_with(['#', ' ', '\t', '\n', '\x0b', '\x0c', '\r']) {
            if self.take() == Some('#') {
                self.take_while(|char| !['\n', '\r'].contains(char));
            }
        }
        self.rest.chars().next()
    }

    fn eat(&mut self, expected: &str) -> bool {
        self.peek();
        self.rest.starts_with(expected) && self.take_bytes(expected.len()).is_some()
    }

    fn take(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|char| self.rest = &self.rest[char.len_utf8()..])
    }

    fn take_bytes(&mut self, count: usize) -> Option<&'a str> {
        let taken;
        (taken, self.rest) = self.rest.split_at_checked(count)?;
        Some(taken)
    }

    fn take_while(&mut self, is_wanted: fn(&char) -> bool) -> &'a str {
        self.take_bytes(self.rest.find(|char| !is_wanted(&char)).unwrap_or(self.rest.len())).unwrap_or_default()
    }

    fn braced(&mut self) -> Option<&'a str> {
        let inner;
        (inner, self.rest) = self.rest.strip_prefix('{')?.split_once('}')?;
        Some(inner)
    }
}

fn hexadecimal(digits: &str) -> Option<u32> {
    u32::from_str_radix(digits, 16).ok().filter(|_| !digits.starts_with('+'))
}

fn negated(mut set: Set, is_negated: bool) -> Set {
    if is_negated {
        set.negate();
    }
    set
}

/// `^`. No line begins at the end of the text, or inside `\r\n`.
fn line_start(is_multiline: bool, has_unix_lines: bool) -> &'static str {
    match (is_multiline, has_unix_lines) {
        (false, _) => r"\A",
        (true, true) => r"(?:(?<![^\n])(?!\z))",
        (true, false) => r"(?:(?<![^\n\r\x{85}\x{2028}\x{2029}])(?!(?<=\r)\n)(?!\z))",
    }
}

/// `$`. It also matches before the line break that ends the text, but not inside `\r\n`.
fn line_end(is_multiline: bool, has_unix_lines: bool) -> &'static str {
    match (is_multiline, has_unix_lines) {
        (false, true) => r"(?=\n?\z)",
        (true, true) => r"(?![^\n])",
        (false, false) => r"(?:(?=(?:\r\n|[\n\r\x{85}\x{2028}\x{2029}])?\z)(?!(?<=\r)\n))",
        (true, false) => r"(?:(?![^\n\r\x{85}\x{2028}\x{2029}])(?!(?<=\r)\n))",
    }
}
