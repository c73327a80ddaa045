//! JAAS configuration: the value of `sasl.jaas.config`, and the file that `java.security.auth.login.config` names.
//!
//! ```text
//! file:   { section "{" { module } "}" ";" }
//! module: class flag { option "=" value } ";"
//! ```
//!
//! Errors do not quote the text: after a misplaced quote any word may be a part of a password.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::iter::Peekable;

use milena_jvm::JvmOptions;

use crate::mechanism::Mechanism;
use crate::secret::Secret;
use crate::settings::{ConfigError, Settings};

const KEY: &str = "sasl.jaas.config";
const PROPERTY: &str = "java.security.auth.login.config";

/// The file that the JVM options name.
pub fn path_in(jvm: &JvmOptions) -> Option<&str> {
    jvm.path(PROPERTY)
}

/// The names of the options in a client's `sasl.jaas.config`, whatever its login module.
pub(crate) fn option_names(settings: Settings<'_>, jvm: &JvmOptions) -> Result<Vec<String>, ConfigError> {
    let module = Module::of_key(settings.text(KEY).ok_or_else(|| ConfigError(format!("the login needs {KEY}")))?)?;
    crate::jvm::check_module(&module.class, jvm)?;
    Ok(module.options.into_keys().collect())
}

/// The sections of a JAAS file.
#[derive(Debug, Clone)]
pub struct JaasFile(BTreeMap<String, Vec<Module>>);

impl JaasFile {
    /// Reads a file. As in Java, bytes that are not UTF-8 become U+FFFD, so a comment may have any encoding.
    pub fn parse(bytes: impl AsRef<[u8]>) -> Result<Self, ConfigError> {
        let (mut tokens, lines) = tokens(&String::from_utf8_lossy(bytes.as_ref()));
        Self::of_tokens(&mut tokens).map_err(|error| {
            let line = lines.iter().rev().nth(tokens.len()).unwrap_or(&1);
            ConfigError(format!("line {line}: {error}"))
        })
    }

    fn of_tokens(tokens: &mut Tokens) -> Result<Self, ConfigError> {
        let mut sections = BTreeMap::new();
        while let Some(first) = tokens.next() {
            let (Token::Text(name), Some(Token::Sign('{'))) = (first, tokens.next()) else {
                return Err(invalid("a section of a JAAS file must begin with its name and '{'"));
            };
            let mut modules = Vec::new();
            while tokens.next_if_eq(&Token::Sign('}')).is_none() {
                modules.push(Module::parse(tokens)?);
            }
            tokens.next_if_eq(&Token::Sign(';'));
            if sections.insert(name, modules).is_some() {
                return Err(invalid("two sections of the JAAS file have the same name"));
            }
        }
        Ok(Self(sections))
    }

    /// Replaces `${name}` in values with the system property that `-Dname=value` sets, as Java does.
    #[must_use]
    pub fn with_properties(mut self, jvm: &JvmOptions) -> Self {
        for (name, value) in jvm.properties() {
            for option in self.0.values_mut().flatten().flat_map(|module| module.options.values_mut()) {
                *option = Secret::new(&option.expose().replace(&format!("${{{name}}}"), value));
            }
        }
        self
    }
}

#[derive(Debug, Clone)]
struct Module {
    class: String,
    options: BTreeMap<String, Secret>,
}

impl Module {
    fn of_key(text: &str) -> Result<Self, ConfigError> {
        let (mut tokens, _) = tokens(text);
        let module = Self::parse(&mut tokens)?;
        if tokens.next().is_some() {
            return Err(invalid("JAAS config property contains several login modules, should be 1 module"));
        }
        Ok(module)
    }

    fn parse(tokens: &mut Tokens) -> Result<Self, ConfigError> {
        let Some(Token::Text(class)) = tokens.next() else {
            return Err(invalid("Login module not specified in JAAS config"));
        };
        let Some(Token::Text(flag)) = tokens.next() else {
            return Err(invalid("Login module control flag not specified in JAAS config"));
        };
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_lowercase().as_str()) {
            return Err(invalid("Invalid login module control flag in JAAS config"));
        }
        let mut options = BTreeMap::new();
        loop {
            let name = match tokens.next() {
                Some(Token::Sign(';')) => return Ok(Self { class, options }),
                Some(Token::Text(name)) => name,
                _ => return Err(invalid("JAAS config entry not terminated by semi-colon")),
            };
            let (Some(Token::Sign('=')), Some(Token::Text(value))) = (tokens.next(), tokens.next()) else {
                return Err(invalid(&format!("Value not specified for option {} in JAAS config", options.len() + 1)));
            };
            options.insert(name, Secret::new(&value));
        }
    }
}

/// The login modules of one section or key, and the options of the JVM in which they would run.
pub(crate) struct Modules(Vec<Module>, pub(crate) JvmOptions);

impl Modules {
    /// The modules of a listener: from its key for the mechanism, else from its section of the file, else from the
    /// section for all listeners.
    pub(crate) fn of_listener(
        listener: &str,
        settings: Settings<'_>,
        file: Option<&JaasFile>,
        jvm: &JvmOptions,
    ) -> Result<Self, ConfigError> {
        let listener = listener.to_lowercase();
        let own = format!("{listener}.KafkaServer");
        Self::find(settings.prefixed(KEY), file, &[&own, "KafkaServer"], jvm)?.ok_or_else(|| {
            let mechanism = settings.mechanism.map_or("", Mechanism::name).to_lowercase();
            ConfigError(format!(
                "Could not find a 'KafkaServer' or '{own}' entry in the JAAS configuration: set \
                 listener.name.{listener}.{mechanism}.{KEY}, or specify a file with such an entry in \
                 KAFKA_OPTS=-D{PROPERTY}=FILE"
            ))
        })
    }

    pub(crate) fn of_client(
        settings: Settings<'_>,
        file: Option<&JaasFile>,
        jvm: &JvmOptions,
    ) -> Result<Self, ConfigError> {
        Self::find(settings.text(KEY), file, &["KafkaClient"], jvm)?.ok_or_else(|| {
            ConfigError(format!("Could not find a 'KafkaClient' entry in the JAAS configuration: set {KEY}"))
        })
    }

    fn find(
        text: Option<&str>,
        file: Option<&JaasFile>,
        sections: &[&str],
        jvm: &JvmOptions,
    ) -> Result<Option<Self>, ConfigError> {
        let modules = if let Some(text) = text {
            vec![Module::of_key(text)?]
        } else {
            let Some(modules) = sections.iter().find_map(|name| file?.0.get(*name)) else { return Ok(None) };
            // Java refuses the file. Here the reference would become a password that anybody can guess.
            let is_reference = |value: &str| value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
            if modules.iter().flat_map(|module| module.options.values()).any(|value| is_reference(value.expose())) {
                return Err(invalid("the JAAS file refers to a system property that KAFKA_OPTS does not set"));
            }
            modules.clone()
        };
        modules.iter().try_for_each(|module| crate::jvm::check_module(&module.class, jvm))?;
        let known = Mechanism::ALL.map(Mechanism::login_module);
        match modules.iter().find(|module| !known.contains(&module.class.as_str())) {
            Some(Module { class, .. }) => Err(ConfigError(format!(
                "the login module {class} is not supported: use Krb5LoginModule, or Kafka's own login module for \
                 PLAIN, SCRAM or OAUTHBEARER"
            ))),
            None => Ok(Some(Self(modules, jvm.clone()))),
        }
    }

    /// Replaces the value of an option, if `new` returns another one.
    pub(crate) fn replace(
        &mut self,
        name: &str,
        new: impl Fn(&str) -> Result<Option<String>, String>,
    ) -> Result<(), String> {
        for value in self.0.iter_mut().filter_map(|module| module.options.get_mut(name)) {
            if let Some(text) = new(value.expose())? {
                *value = Secret::new(&text);
            }
        }
        Ok(())
    }

    /// How many of the modules are the mechanism's own.
    pub(crate) fn count(&self, mechanism: Mechanism) -> usize {
        self.0.iter().filter(|module| module.class == mechanism.login_module()).count()
    }

    /// The options of a mechanism's own modules whose names begin with `prefix`, without it.
    pub(crate) fn with_prefix(&self, mechanism: Mechanism, prefix: &str) -> BTreeMap<String, Secret> {
        // In reverse, so that the first module wins.
        let own = self.0.iter().rev().filter(|module| module.class == mechanism.login_module());
        let options = own.flat_map(|module| &module.options);
        options.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    }

    /// An option of the mechanism's own module, else of any: Kafka's PLAIN and SCRAM share their credentials.
    pub(crate) fn option(&self, mechanism: Mechanism, name: &str) -> Option<&str> {
        let own = self.0.iter().filter(|module| module.class == mechanism.login_module());
        own.chain(&self.0).find_map(|module| module.options.get(name)).map(Secret::expose)
    }
}

#[derive(PartialEq)]
enum Token {
    /// A word, or text in quotes.
    Text(String),
    Sign(char),
}

type Tokens = Peekable<std::vec::IntoIter<Token>>;

/// The tokens of a text, and the line of each.
fn tokens(text: &str) -> (Tokens, Vec<usize>) {
    let is_blank = |char: char| char <= ' ' || char.is_whitespace();
    let is_in_word = |char: &char| !is_blank(*char) && !"{};=\"'/".contains(*char);
    let text = text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n");
    let line = Cell::new(1);
    let mut chars = text.chars().inspect(|char| line.set(line.get() + usize::from(*char == '\n'))).peekable();
    let (mut tokens, mut lines) = (Vec::new(), Vec::new());
    while let Some(first) = chars.next() {
        let first_line = line.get();
        match first {
            '{' | '}' | ';' | '=' => tokens.push(Token::Sign(first)),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut chars, first))),
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.next().is_some_and(|char| char != '*' || chars.next_if_eq(&'/').is_none()) {}
            }
            // For Java's `StreamTokenizer` one slash begins a comment, too.
            '/' => while chars.next_if(|char| *char != '\n').is_some() {},
            _ if is_blank(first) => {}
            _ => tokens.push(Token::Text(std::iter::successors(Some(first), |_| chars.next_if(is_in_word)).collect())),
        }
        lines.resize(tokens.len(), first_line);
    }
    (tokens.into_iter().peekable(), lines)
}

/// The text up to the closing quote or the end of the line, with the escapes of `StreamTokenizer`.
fn quoted(chars: &mut Peekable<impl Iterator<Item = char>>, quote: char) -> String {
    let mut text = String::new();
    while let Some(char) = chars.next().filter(|char| ![quote, '\n'].contains(char)) {
        text.extend(if char == '\\' { escaped(chars) } else { Some(char) });
    }
    text
}

fn escaped(chars: &mut Peekable<impl Iterator<Item = char>>) -> Option<char> {
    Some(match chars.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            let more = std::iter::from_fn(|| chars.next_if(|char| char.is_digit(8))?.to_digit(8));
            let more = more.take(if first <= '3' { 2 } else { 1 });
            char::from_u32(more.fold(first.to_digit(8)?, |code, digit| code * 8 + digit))?
        }
        other => other,
    })
}

fn invalid(reason: &str) -> ConfigError {
    ConfigError(reason.to_owned())
}
