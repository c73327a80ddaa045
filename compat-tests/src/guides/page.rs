//! A guide as a script, and the output that its page promises.
//!
//! All `sh` blocks of a page run in one shell. A `text` block lists lines that the `sh` block before it must print, in this order and
//! perhaps among others. `…` stands for any text, and the width of white space does not count.

/// The script prints it after each block.
const END_OF_STEP: &str = "---- end of a step ----";

/// The steps of a guide.
pub(crate) struct Page {
    pub(crate) steps: Vec<Step>,
}

/// An `sh` block, and the lines that it must print.
pub(crate) struct Step {
    pub(crate) commands: String,
    pub(crate) expected: String,
}

impl Page {
    pub(crate) fn parse(markdown: &str) -> Self {
        let mut steps: Vec<Step> = Vec::new();
        for block in markdown.split("\n```").skip(1).step_by(2) {
            match (block.split_once('\n'), steps.last_mut()) {
                (Some(("sh", commands)), _) => {
                    steps.push(Step { commands: commands.to_owned(), expected: String::new() });
                }
                (Some(("text", lines)), Some(step)) => step.expected.extend([lines, "\n"]),
                _ => {}
            }
        }
        Self { steps }
    }

    /// For bash. It ends at the first command that fails.
    pub(crate) fn script(&self) -> String {
        let steps = self.steps.iter().flat_map(|step| [&*step.commands, "\necho '", END_OF_STEP, "'\n"]);
        ["set -e -o pipefail\nexec 2>&1\n"].into_iter().chain(steps).collect()
    }

    /// Compares what the script printed with the page.
    pub(crate) fn check(&self, output: &str) -> Result<(), String> {
        if self.steps.is_empty() {
            return Err("the page has no commands".to_owned());
        }
        let mut rest = output;
        for Step { commands, expected } in &self.steps {
            let (printed, after) = rest.split_once(END_OF_STEP).ok_or_else(|| format!("{commands}\nfailed:{rest}"))?;
            let mut lines = printed.lines().map(squeezed);
            for wanted in expected.lines().map(squeezed) {
                if !lines.any(|line| matches(&wanted, &line)) {
                    return Err(format!("{commands}\ndid not print \"{wanted}\", but:{printed}"));
                }
            }
            rest = after;
        }
        Ok(())
    }
}

fn squeezed(line: &str) -> String {
    line.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn matches(pattern: &str, line: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return pattern == line };
    line.strip_prefix(start)
        .is_some_and(|line| (0..=line.len()).filter_map(|at| line.get(at..)).any(|rest| matches(pattern, rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_must_end_and_print_its_lines_in_order() {
        let page =
            Page::parse("# A\n```sh\none\n```\n\n```text\na … c\nd\n```\n```ruby\nother\n```\n```sh\ntwo\n```\n");
        assert!(page.script().contains("\ntwo\n") && !page.script().contains("other"));
        let check = |output: &str| page.check(&output.replace('|', END_OF_STEP));
        assert_eq!(check("a \tb c\nmore\nd\n||"), Ok(()));
        for wrong in ["a b c\nd\n|", "d\na b c\n||", "a b c\n|d\n|", "a b c!\nd\n||"] {
            assert!(check(wrong).is_err(), "{wrong}");
        }
    }
}
