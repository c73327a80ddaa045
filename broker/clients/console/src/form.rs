//! The form of an action. One function declares the fields, gets their values, and acts if the form is ready.
//!
//! GET and a POST with `preview` only show the form. A destructive action is ready only if the user has seen the effect
//! of exactly these values and has typed the name.

use std::{
    borrow::Cow,
    hash::{DefaultHasher, Hash, Hasher},
    ops::RangeInclusive,
};

use maud::{Markup, html};
use milena_client::Error;
use milena_http::Response;

use crate::{
    view::{
        self, frame,
        text::{Lines, Text},
    },
    visit::{Visit, redirect},
};

/// Kafka's size limit for a string in a request.
const LINE_BYTES_MAX: usize = i16::MAX as usize;
/// Maximum size of a text or command that is written back into the page. Escaping can multiply its size.
const ECHO_BYTES_MAX: usize = 64 * 1024;

enum Control {
    Line,
    Password,
    Area,
    /// The options, as pairs of value and label.
    Choice(Vec<(String, String)>),
}

struct Field {
    name: &'static str,
    label: &'static str,
    hint: &'static str,
    control: Control,
    value: String,
    problem: Option<String>,
}

pub(crate) struct Form<'a> {
    visit: &'a Visit<'a>,
    title: String,
    /// The page that Cancel leads to.
    back: String,
    fields: Vec<Field>,
    effect: Markup,
    command: String,
    /// The name that the user must type to confirm a destructive action.
    confirmation: Option<String>,
    /// Hash of the values whose effect the form shows.
    shown: DefaultHasher,
    /// The numbers that the effect shows.
    pinned: Vec<i64>,
    /// The HTTP status and the message of an error that belongs to no field.
    problem: Option<(u16, String)>,
}

impl<'a> Form<'a> {
    pub(crate) fn new(visit: &'a Visit<'a>, title: impl Into<String>, back: impl Into<String>) -> Self {
        Self {
            visit,
            title: title.into(),
            back: back.into(),
            fields: Vec::new(),
            effect: Markup::default(),
            command: String::new(),
            confirmation: None,
            shown: DefaultHasher::new(),
            pinned: Vec::new(),
            problem: None,
        }
    }

    fn add(&mut self, name: &'static str, label: &'static str, control: Control, default: &str) -> String {
        // Browsers send every line break as CR LF.
        let value = self.visit.fields.get(name).unwrap_or(default).replace("\r\n", "\n");
        let is_too_long = !matches!(control, Control::Area) && value.len() > LINE_BYTES_MAX;
        let value = if is_too_long { String::new() } else { value };
        if !matches!(control, Control::Password) {
            value.hash(&mut self.shown);
        }

        let problem = is_too_long.then(|| "This value is too long.".to_owned());
        self.fields.push(Field { name, label, hint: "", control, value: value.clone(), problem });
        value
    }

    /// Adds an optional text field, and returns its value.
    pub(crate) fn line(&mut self, name: &'static str, label: &'static str, default: &str) -> String {
        self.add(name, label, Control::Line, default)
    }

    /// Adds a required text field, and returns its trimmed value.
    pub(crate) fn required(&mut self, name: &'static str, label: &'static str, default: &str) -> String {
        let value = self.line(name, label, default).trim().to_owned();
        self.require(name, !value.is_empty(), "Enter a value.");
        value
    }

    pub(crate) fn password(&mut self, name: &'static str, label: &'static str) -> String {
        let value = self.add(name, label, Control::Password, "");
        self.require(name, !value.is_empty(), "Enter a password.");
        value
    }

    pub(crate) fn area(&mut self, name: &'static str, label: &'static str) -> String {
        self.area_with(name, label, "")
    }

    pub(crate) fn area_with(&mut self, name: &'static str, label: &'static str, default: &str) -> String {
        self.add(name, label, Control::Area, default)
    }

    /// Adds an integer field, and returns its value. Returns `None` if the field is empty or invalid.
    pub(crate) fn number(
        &mut self,
        name: &'static str,
        label: &'static str,
        range: RangeInclusive<i64>,
        default: &str,
    ) -> Option<i64> {
        let text = self.line(name, label, default);
        let number = text.trim().parse().ok().filter(|number| range.contains(number));
        let expected = match (range.start(), range.end()) {
            (start, &i64::MAX) => format!("Enter a whole number, at least {start}."),
            (start, end) => format!("Enter a whole number from {start} to {end}."),
        };
        self.require(name, number.is_some() || text.trim().is_empty(), &expected);
        number
    }

    /// Adds a list of `(value, label)` options, and returns the selected value. The first option is the default.
    pub(crate) fn choice<V: Into<String>, L: Into<String>>(
        &mut self,
        name: &'static str,
        label: &'static str,
        options: impl IntoIterator<Item = (V, L)>,
    ) -> String {
        let options: Vec<(String, String)> = options.into_iter().map(|(it, label)| (it.into(), label.into())).collect();
        let default = options.first().map(|(value, _)| value.clone()).unwrap_or_default();
        let is_known = self.visit.fields.get(name).is_none_or(|sent| options.iter().any(|(value, _)| value == sent));
        let value = self.add(name, label, Control::Choice(options), &default);
        self.require(name, is_known, "Choose one of the options.");
        value
    }

    /// Adds a hint to the last field.
    pub(crate) fn hint(&mut self, hint: &'static str) {
        if let Some(field) = self.fields.last_mut() {
            field.hint = hint;
        }
    }

    /// Shows the message beside the field if the condition is false.
    pub(crate) fn require(&mut self, name: &str, condition: bool, message: &str) {
        match self.fields.iter_mut().find(|field| field.name == name) {
            _ if condition => {}
            Some(field) => _ = field.problem.get_or_insert_with(|| message.to_owned()),
            None => self.problem = Some((422, message.to_owned())),
        }
    }

    /// Shows the broker's error beside the field, or above the buttons if no value caused it.
    pub(crate) fn refuse(&mut self, name: &str, error: &Error) {
        match view::status_of(error) {
            status @ (403 | 502) => self.problem = Some((status, error.message.clone())),
            _ => self.require(name, false, &error.message),
        }
    }

    /// Returns whether all values so far are valid.
    pub(crate) fn is_valid(&self) -> bool {
        self.problem.is_none() && self.fields.iter().all(|field| field.problem.is_none())
    }

    /// Shows what the action will do.
    pub(crate) fn effect(&mut self, effect: Markup) {
        self.effect = effect;
    }

    /// Adds a fact that, like the fields, must not change between the preview and the action.
    pub(crate) fn depends_on(&mut self, fact: impl Hash) {
        fact.hash(&mut self.shown);
    }

    /// Replaces changing numbers, such as end offsets, with those that the user saw in the preview. Call it after all
    /// fields and after every [`Self::depends_on`].
    pub(crate) fn pin(&mut self, numbers: Vec<&mut i64>) {
        let seen = self.visit.text("pinned").split_terminator(',').map(|it| it.parse().ok().filter(|it| *it >= 0));
        let seen = seen.collect::<Option<Vec<i64>>>().filter(|seen| seen.len() == numbers.len());
        let is_confirming = self.is_submitted() && self.has_same_values();
        self.require("", !is_confirming || seen.is_some(), "Check the effect of this change, and confirm again.");

        self.pinned = seen.filter(|_| is_confirming).unwrap_or_else(|| numbers.iter().map(|it| **it).collect());
        for (number, pinned) in numbers.into_iter().zip(&self.pinned) {
            *number = *pinned;
        }
    }

    /// Marks the action as destructive: the user must type this name to confirm it.
    pub(crate) fn confirm(&mut self, name: &str) {
        self.confirmation = Some(name.to_owned());
    }

    /// Shows the equivalent shell command.
    pub(crate) fn command(&mut self, tool: &str, arguments: &[&str]) {
        let arguments: Vec<_> = arguments.iter().map(|argument| quoted(argument)).collect();
        self.command = format!("milena {tool} {} {}", self.visit.servers, arguments.join(" "));
    }

    /// Pipes this text into the command that the form shows.
    pub(crate) fn pipe(&mut self, input: &str) {
        self.command = format!(r"printf '%s\n' {} | {}", quoted(input), self.command);
    }

    fn is_submitted(&self) -> bool {
        self.visit.is_post() && self.visit.fields.get("preview").is_none()
    }

    fn is_confirmed(&self) -> bool {
        self.confirmation.as_ref().is_none_or(|name| self.visit.text("confirm") == typed(name))
    }

    fn has_same_values(&self) -> bool {
        self.visit.text("shown") == self.shown.finish().to_string()
    }

    fn was_shown(&self) -> bool {
        self.confirmation.is_none() || self.has_same_values()
    }

    /// Returns whether the form is submitted, valid and confirmed, so that the action can run.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_submitted() && self.is_valid() && self.is_confirmed() && self.was_shown()
    }

    /// Redirects to a page that reports the success.
    pub(crate) fn done(&self, page: &str) -> Response {
        redirect(&format!("{page}{}done={}", if page.contains('?') { '&' } else { '?' }, self.visit.route))
    }

    /// Renders the form, with the errors if it was submitted.
    pub(crate) fn show(&self, button: &str) -> Response {
        let is_submitted = self.is_submitted();
        let form = html! {
            form.action method="post" action=(self.visit.link_with(&[])) autocomplete="off" {
                h1 { (Text(&self.title)) }
                .fields { @for field in &self.fields { (field.render(is_submitted)) } }
                .preview {
                    (self.effect)
                    @if let Some((_, problem)) = &self.problem { p.notice.bad role="alert" { (Lines(problem)) } }
                    input type="hidden" name="shown" value=(self.shown.finish());
                    @let pinned: Vec<_> = self.pinned.iter().map(i64::to_string).collect();
                    input type="hidden" name="pinned" value=(pinned.join(","));
                    @if (1..=ECHO_BYTES_MAX).contains(&self.command.len()) { (view::command(&self.command)) }
                }
                @if let Some(name) = &self.confirmation {
                    label.field {
                        span { "To confirm, type " code { (typed(name)) } }
                        input name="confirm" spellcheck="false";
                        @if is_submitted && !self.is_confirmed() { span.problem { "The name does not match." } }
                    }
                }
                @if is_submitted && self.is_valid() && !self.was_shown() {
                    p.notice.warn role="alert" { "Check the effect of these values, and confirm again." }
                }
                footer {
                    button.button.primary.danger[self.confirmation.is_some()] { (button) }
                    button.button.without-script name="preview" value="1" { "Preview" }
                    a.button href=(self.back) data-close { "Cancel" }
                }
            }
        };
        let status = if is_submitted { self.problem.as_ref().map_or(422, |(status, _)| *status) } else { 200 };
        view::html(status, frame::still(self.visit, &self.title, form))
    }
}

impl Field {
    fn render(&self, is_submitted: bool) -> Markup {
        let problem = self.problem.as_ref().filter(|_| is_submitted);
        let (name, invalid) = (self.name, problem.map(|_| "true"));
        html! {
            label.field.wide[matches!(self.control, Control::Area)] {
                span { (self.label) }
                @match &self.control {
                    Control::Line => { input name=(name) value=(self.value) spellcheck="false" aria-invalid=[invalid]; }
                    Control::Password => {
                        input name=(name) type="password" autocomplete="new-password" aria-invalid=[invalid];
                    }
                    // Browsers drop the first line break of a text area.
                    Control::Area => textarea name=(name) rows="4" spellcheck="false" aria-invalid=[invalid] {
                        "\n" @if self.value.len() <= ECHO_BYTES_MAX { (self.value) }
                    },
                    Control::Choice(options) => select name=(name) aria-invalid=[invalid] {
                        @for (value, label) in options {
                            option value=(value) selected[*value == self.value] { (Text(label)) }
                        }
                    },
                }
                @if let Some(problem) = problem {
                    span.problem role="alert" { (Lines(problem)) }
                } @else if self.value.len() > ECHO_BYTES_MAX {
                    span.problem { "Your text is too long to be shown again. Enter it again." }
                } @else if !self.hint.is_empty() {
                    span.hint { (self.hint) }
                }
            }
        }
    }
}

/// Returns a name as the page displays it, which is the form that the user can type or copy.
fn typed(name: &str) -> String {
    Text(name).to_string().trim().to_owned()
}

/// Quotes a word for the shell if necessary.
fn quoted(word: &str) -> Cow<'_, str> {
    if !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:=,/@+".contains(&byte)) {
        return word.into();
    }
    format!("'{}'", word.replace('\'', r"'\''")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_word_of_the_shell() {
        assert_eq!(["a.b", "", "a b", "$(x)", "it's"].map(quoted), ["a.b", "''", "'a b'", "'$(x)'", r"'it'\''s'"]);
    }
}
