//! Compares two texts line by line.

use maud::{Markup, html};

use super::text::Lines;

/// Maximum pairs of lines that are compared. A larger change is shown as one removed and one added block.
const PAIRS_MAX: usize = 1 << 20;
/// The number of unchanged lines that are shown on each side of a change.
const CONTEXT_LINES: usize = 6;

/// Renders the changed lines with their neighbours.
pub(crate) fn render(old: &str, new: &str) -> Markup {
    let (old, new): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
    let lines = compare(&old, &new);
    let is_shown = |index: usize| {
        let near = &lines[index.saturating_sub(CONTEXT_LINES)..lines.len().min(index + CONTEXT_LINES + 1)];
        near.iter().any(|(sign, _)| *sign != ' ')
    };
    html! {
        pre.payload.difference {
            @for (index, (sign, line)) in lines.iter().enumerate() {
                @if *sign == '-' {
                    del.bad { "- " (Lines(line)) }
                } @else if *sign == '+' {
                    ins.good { "+ " (Lines(line)) }
                } @else if is_shown(index) {
                    span { "  " (Lines(line)) }
                } @else if index == 0 || is_shown(index - 1) {
                    span.faint { "  …" }
                }
            }
        }
    }
}

/// Returns each line with `-` if only `old` has it, `+` if only `new` has it, and otherwise a space.
fn compare<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<(char, &'a str)> {
    let head = old.iter().zip(new).take_while(|(one, other)| one == other).count();
    let tail = old[head..].iter().rev().zip(new[head..].iter().rev()).take_while(|(one, other)| one == other).count();
    let (removed, added) = (&old[head..old.len() - tail], &new[head..new.len() - tail]);
    let mut lines: Vec<_> = old[..head].iter().map(|line| (' ', *line)).collect();

    let (mut row, mut column) = (0, 0);
    if removed.len().saturating_mul(added.len()) <= PAIRS_MAX {
        let shared = shared_lines(removed, added);
        while row < removed.len() && column < added.len() {
            if removed[row] == added[column] {
                lines.push((' ', removed[row]));
                (row, column) = (row + 1, column + 1);
            } else if shared[row + 1][column] >= shared[row][column + 1] {
                lines.push(('-', removed[row]));
                row += 1;
            } else {
                lines.push(('+', added[column]));
                column += 1;
            }
        }
    }

    for (sign, rest) in [('-', &removed[row..]), ('+', &added[column..]), (' ', &old[old.len() - tail..])] {
        lines.extend(rest.iter().map(|line| (sign, *line)));
    }
    lines
}

/// For each pair of positions, the length of the longest common subsequence of the lines from there on.
fn shared_lines(old: &[&str], new: &[&str]) -> Vec<Vec<u32>> {
    let mut shared = vec![vec![0_u32; new.len() + 1]; old.len() + 1];
    for (row, one) in old.iter().enumerate().rev() {
        for (column, other) in new.iter().enumerate().rev() {
            let (both, either) = (shared[row + 1][column + 1], shared[row + 1][column].max(shared[row][column + 1]));
            shared[row][column] = if one == other { both + 1 } else { either };
        }
    }
    shared
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(old: &str, new: &str) -> String {
        let (old, new): (Vec<&str>, Vec<&str>) = (old.split_whitespace().collect(), new.split_whitespace().collect());
        compare(&old, &new).iter().map(|(sign, line)| format!("{sign}{line}")).collect::<Vec<_>>().concat()
    }

    #[test]
    fn only_changed_lines_are_marked() {
        assert_eq!(changes("a b c d e", "a x c e f"), " a-b+x c-d e+f");
        assert_eq!(changes("a a", "a a a"), " a a+a");
        assert_eq!(changes("a", ""), "-a");
    }

    #[test]
    fn a_huge_change_is_one_removed_and_one_added_block() {
        let changed = changes(&"a b ".repeat(1000), &"b a ".repeat(1000));
        assert_eq!(changed, "-a-b".repeat(1000) + &"+b+a".repeat(1000));
    }
}
