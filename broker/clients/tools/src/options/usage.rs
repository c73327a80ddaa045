//! The list of options that `--help` and wrong options print, in the two columns of Kafka's tools.

use super::{Opt, Value};

const WIDTH: usize = 100;
const LEFT: usize = 40;

/// All options, by name.
pub(super) fn table(options: &[Opt]) -> String {
    let mut rows: Vec<(String, &str)> = options.iter().map(|option| (left(option), option.description)).collect();
    rows.sort();
    let headers = [("Option".to_owned(), "Description"), ("------".to_owned(), "-----------")];
    let mut lines = Vec::new();
    for (left, right) in headers.into_iter().chain(rows) {
        let mut right = wrapped(right, WIDTH - LEFT - 1).into_iter();
        // A long option has a line of its own.
        if left.len() < LEFT {
            lines.push(format!("{left:LEFT$} {}", right.next().unwrap_or_default()));
        } else {
            lines.push(left);
        }
        lines.extend(right.map(|line| format!("{:LEFT$} {line}", "")));
    }
    lines.join("\n")
}

fn left(option: &Opt) -> String {
    let names = option.names.iter().map(|name| if name.len() > 1 { format!("--{name}") } else { format!("-{name}") });
    let names = names.collect::<Vec<_>>().join(", ");
    match option.value {
        Value::None => names,
        Value::Required(what) => format!("{names} <{what}>"),
        Value::Optional(what) => format!("{names} [{what}]"),
    }
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= width => {
                line.push(' ');
                line.push_str(word);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{super::flag, *};

    #[test]
    fn options_stand_in_two_columns() {
        const LONG: &str = "word word word word word word word word word word word word word word";
        let options = [flag(&["list"], "List all topics."), flag(&["alter", "a"], LONG)];
        let table = table(&options);
        let lines: Vec<&str> = table.lines().collect();
        assert_eq!(lines[0], "Option                                   Description");
        assert!(lines[2].starts_with("--alter, -a                              word word"));
        assert!(lines[3].starts_with("                                         word"));
        assert_eq!(lines[4], "--list                                   List all topics.");
    }
}
