//! The sets of characters that Java's classes stand for.

use std::fmt::Write as _;

use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, HirKind};

pub(super) type Set = ClassUnicode;

/// Java's name, the set in Rust's syntax, and the set under the flag `U`.
const NAMED: [(&str, &str, &str); 16] = [
    ("Lower", "[a-z]", r"\p{Lowercase}"),
    ("Upper", "[A-Z]", r"\p{Uppercase}"),
    ("Alpha", "[[:alpha:]]", r"\p{Alphabetic}"),
    ("Digit", "[0-9]", r"\d"),
    ("Alnum", "[[:alnum:]]", r"[\p{Alphabetic}\d]"),
    ("Punct", "[[:punct:]]", r"\p{P}"),
    ("Graph", "[[:graph:]]", r"[^\s\p{Cc}\p{Cn}]"),
    ("Print", "[[:print:]]", r"[^\p{Zl}\p{Zp}\p{Cc}\p{Cn}]"),
    ("Blank", r"[ \t]", r"[\p{Zs}\t]"),
    ("Cntrl", "[[:cntrl:]]", r"\p{Cc}"),
    ("XDigit", "[[:xdigit:]]", r"[\d\p{Hex_Digit}]"),
    ("Space", "[[:space:]]", r"\s"),
    ("ASCII", "[[:ascii:]]", "[[:ascii:]]"),
    (r"\w", "[[:word:]]", r"\w"),
    (r"\h", r"[\p{Zs}\t\x{180e}]", r"[\p{Zs}\t\x{180e}]"),
    (r"\v", r"[\n-\r\x{85}\x{2028}\x{2029}]", r"[\n-\r\x{85}\x{2028}\x{2029}]"),
];

/// The flags that change a set.
#[derive(Clone, Copy, Default)]
pub(super) struct Letters {
    /// `i`
    pub(super) ignores_case: bool,
    /// `u`: `i` also applies outside ASCII.
    pub(super) has_unicode_case: bool,
    /// `U`: `\w`, `\p{Alpha}` and the like cover all of Unicode.
    pub(super) has_unicode_classes: bool,
}

impl Letters {
    /// The characters from `first` to `last`, inclusive.
    pub(super) fn range(self, first: char, last: char) -> Set {
        let mut set = Set::new([ClassUnicodeRange::new(first, last)]);
        if self.ignores_case && self.has_unicode_case {
            set.case_fold_simple();
            // Java treats the Turkish dotted and dotless i as cases of `i`. Unicode's simple folding does not.
            let is_in = |letter| set.iter().any(|range| (range.start()..=range.end()).contains(&letter));
            if ['i', 'İ', 'ı'].into_iter().any(is_in) {
                set.union(&Set::new(['i', 'I', 'İ', 'ı'].map(|letter| ClassUnicodeRange::new(letter, letter))));
            }
        } else if self.ignores_case {
            let others =
                (first..=last.min('z')).filter(char::is_ascii_alphabetic).map(|it| char::from(it as u8 ^ 0x20));
            set.union(&Set::new(others.map(|other| ClassUnicodeRange::new(other, other))));
        }
        set
    }

    /// The set of `\d`, `\s`, `\w`, `\h` or `\v`, by that letter.
    pub(super) fn escaped(self, letter: char) -> Option<Set> {
        match letter {
            'd' => self.named("Digit"),
            's' => self.named("Space"),
            _ => self.named(&format!(r"\{letter}")),
        }
    }

    /// The set of `\p{name}`.
    pub(super) fn property(self, name: &str) -> Option<Set> {
        let bare = name.strip_prefix("Is");
        let is_case = ["Lu", "Ll", "Lt"].contains(&bare.unwrap_or(name));
        let is_category =
            name.len() <= 2 && name.starts_with(char::is_uppercase) && !name[1..].contains(char::is_uppercase);
        let is_assigned = ["sc=", "script=", "gc=", "general_category="].iter().any(|key| name.starts_with(key));
        match (name, bare) {
            _ if !name.chars().all(|char| char.is_ascii_alphanumeric() || "_=".contains(char)) => None,
            _ if is_case && self.ignores_case => parsed(r"\p{LC}"),
            ("Lower" | "Upper", _) if self.ignores_case && !self.has_unicode_classes => self.named("Alpha"),
            ("Lower" | "Upper", _) | (_, Some("Lower" | "Upper" | "Lowercase" | "Uppercase")) if self.ignores_case => {
                parsed(r"\p{Cased}")
            }
            (_, Some(bare)) => {
                Self { has_unicode_classes: true, ..self }.named(bare).or_else(|| parsed(&format!(r"\p{{{bare}}}")))
            }
            _ if is_category || is_assigned => parsed(&format!(r"\p{{{name}}}")),
            _ => self.named(name),
        }
    }

    fn named(self, name: &str) -> Option<Set> {
        let (_, ascii, unicode) = NAMED.iter().find(|(known, ..)| *known == name)?;
        parsed(if self.has_unicode_classes { unicode } else { ascii })
    }
}

fn parsed(class: &str) -> Option<Set> {
    match regex_syntax::parse(class).ok()?.into_kind() {
        HirKind::Class(Class::Unicode(set)) => Some(set),
        HirKind::Literal(only) => {
            str::from_utf8(&only.0).ok()?.chars().next().map(|it| Letters::default().range(it, it))
        }
        _ => None,
    }
}

/// Matches no text.
pub(super) const NOTHING: &str = r"[^\s\S]";

/// The set in Rust's syntax.
pub(super) fn written(set: &Set) -> String {
    let mut text = String::new();
    match set.ranges() {
        [] => text += NOTHING,
        [only] if only.start() == only.end() => _ = write!(text, r"\x{{{:x}}}", u32::from(only.start())),
        ranges => {
            text.push('[');
            for range in ranges {
                _ = write!(text, r"\x{{{:x}}}-\x{{{:x}}}", u32::from(range.start()), u32::from(range.end()));
            }
            text.push(']');
        }
    }
    text
}
