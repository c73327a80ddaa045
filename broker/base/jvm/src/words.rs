//! Splits a text into options, as the shell or Java does.

/// The words of a variable that Kafka's scripts expand. Unlike the shell, this drops quotes around whole options,
/// because `docker --env-file` leaves them in the value.
pub(crate) fn of_script(text: &str) -> Vec<String> {
    let mut open = None;
    let unquoted = text.split_whitespace().map(|mut word| {
        if open.is_none() && word.starts_with(['"', '\'']) {
            (open, word) = (word.chars().next(), &word[1..]);
        }
        if let Some(rest) = open.and_then(|quote| word.strip_suffix(quote)) {
            (open, word) = (None, rest);
        }
        word.to_owned()
    });
    unquoted.collect()
}

/// The rules by which Java splits a text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Syntax {
    /// Java's own variables and `-XX:VMOptionsFile`: quotes protect blanks.
    Quotes,
    /// An argument file (`@path`): it also has comments, and escapes within quotes.
    ArgumentFile,
}

/// The words of a text that Java splits.
pub(crate) fn of_java(text: &str, syntax: Syntax) -> Vec<String> {
    let is_file = syntax == Syntax::ArgumentFile;
    let (mut words, mut word, mut open) = (Vec::new(), String::new(), None);
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match (char, open) {
            ('"' | '\'', None) => open = Some(char),
            (_, Some(quote)) if char == quote => open = None,
            ('#', None) if is_file => while chars.next_if(|char| !matches!(char, '\n' | '\r')).is_some() {},
            ('\\', Some(_)) if is_file => match chars.next() {
                Some('\n' | '\r') => while chars.next_if(char::is_ascii_whitespace).is_some() {},
                Some('n') => word.push('\n'),
                Some('r') => word.push('\r'),
                Some('t') => word.push('\t'),
                Some('f') => word.push('\x0c'),
                other => word.extend(other),
            },
            _ if char.is_ascii_whitespace() && (open.is_none() || is_file && matches!(char, '\n' | '\r')) => {
                words.push(std::mem::take(&mut word));
                open = None;
            }
            _ => word.push(char),
        }
    }
    words.push(word);
    words
}
