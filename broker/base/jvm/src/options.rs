//! The options that Kafka's JVM would get from an environment.
//!
//! Source: `kafka-run-class.sh`, `kafka-server-start.sh`, and the manual of the `java` command.

use std::collections::BTreeMap;
use std::{env, fmt, fs};

use crate::properties;
use crate::words::{self, Syntax};

/// Only `kafka-server-start.sh` reads it.
const EXTRA_ARGS: &str = "EXTRA_ARGS";

/// The variables in the order in which the JVM sees them. The last value of a property wins.
const VARIABLES: [&str; 12] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_LOG4J_CMD_OPTS",
    "JAVA_DEBUG_OPTS",
    "KAFKA_OPTS",
    EXTRA_ARGS,
    "_JAVA_OPTIONS",
];

/// The prefixes of the system properties that impose restrictions.
const LIMITS: [&str; 8] = [
    "com.redhat.fips",
    "com.sun.net.ssl.checkRevocation",
    "https.cipherSuites",
    "https.protocols",
    "jdk.tls.",
    "org.apache.kafka.",
    "org.bouncycastle.fips.",
    "semeru.fips",
];

/// Maximum nesting of files: an argument file may name a `-XX:VMOptionsFile`.
const FILES_DEEP_MAX: usize = 2;

type Properties = BTreeMap<String, String>;

/// A file with options cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the file named by the JVM option {option}: {reason}")]
pub struct OptionsError {
    option: String,
    reason: String,
}

/// The system properties that `-D` sets, and the security properties in the file of `java.security.properties`.
#[derive(Clone)]
pub struct JvmOptions {
    system: Properties,
    /// What follows each `-javaagent:`.
    agents: Vec<String>,
    /// The environment variables that Strimzi's OAuth library may read.
    oauth_variables: Properties,
    /// An error is reported only when TLS or SASL reads these properties.
    security: Result<Properties, OptionsError>,
}

impl Default for JvmOptions {
    fn default() -> Self {
        Self {
            system: Properties::new(),
            agents: Vec::new(),
            oauth_variables: Properties::new(),
            security: Ok(Properties::new()),
        }
    }
}

/// Prints only the names, because values may be passwords.
impl fmt::Debug for JvmOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_list().entries(self.system.keys()).finish()
    }
}

impl JvmOptions {
    /// The options of a node with this environment.
    pub fn of_node(environment: &[(String, String)]) -> Result<Self, OptionsError> {
        let value = |name: &str| environment.iter().find(|(it, _)| it == name).map(|(_, value)| value.as_str());
        let is_debugged = value("KAFKA_DEBUG").is_some_and(|value| !value.is_empty());
        let oauth_variables = environment.iter().filter(|(name, _)| is_of_oauth(name)).cloned().collect();
        let mut options = Self { oauth_variables, ..Self::default() };
        for name in VARIABLES.into_iter().filter(|name| is_debugged || *name != "JAVA_DEBUG_OPTS") {
            let text = value(name).unwrap_or_default();
            let is_of_java = name.ends_with("_OPTIONS");
            options.take(if is_of_java { words::of_java(text, Syntax::Quotes) } else { words::of_script(text) }, 0)?;
        }
        if let Some(path) = options.path("java.security.properties") {
            options.security = security_file(path);
        }
        Ok(options)
    }

    /// The options of a tool that runs in this process.
    pub fn of_tool() -> Result<Self, OptionsError> {
        let mut variables = Self::variables();
        variables.retain(|(name, _)| name != EXTRA_ARGS);
        Self::of_node(&variables)
    }

    /// The environment variables of this process that can hold JVM options, or options of Strimzi's OAuth library.
    pub fn variables() -> Vec<(String, String)> {
        let value = |name: &str| Some((name.to_owned(), env::var_os(name)?.to_string_lossy().into_owned()));
        let of_oauth = env::vars_os().filter_map(|(name, _)| value(name.to_str().filter(|name| is_of_oauth(name))?));
        VARIABLES.into_iter().chain(["KAFKA_DEBUG"]).filter_map(value).chain(of_oauth).collect()
    }

    /// Returns only the options that impose restrictions. They name no credentials, no truststore and no proxy.
    #[must_use]
    pub fn only_limits(&self) -> Self {
        let mut system = self.system.clone();
        system.retain(|name, _| LIMITS.iter().any(|start| name.starts_with(start)));
        Self { system, security: self.security.clone(), ..Self::default() }
    }

    /// The value of a system property.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.system.get(name).map(String::as_str)
    }

    /// The value that overrides a JAAS option of Strimzi's OAuth library, such as `oauth.client.id`: the system property,
    /// or else the variable `OAUTH_CLIENT_ID`, or else the variable with the option's own name.
    pub fn oauth_option(&self, name: &str) -> Option<&str> {
        let variable = |name: &str| self.oauth_variables.get(name).map(String::as_str);
        self.get(name).or_else(|| variable(&name.to_uppercase().replace('.', "_"))).or_else(|| variable(name))
    }

    /// Whether a system property is `true`.
    pub fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.trim_matches(['"', '\'']).eq_ignore_ascii_case("true"))
    }

    /// The items of a comma-separated system property; `None` if it is missing or empty.
    pub fn list(&self, name: &str) -> Option<Vec<&str>> {
        Some(items(self.get(name)?.trim_matches('"'))).filter(|items| !items.is_empty())
    }

    /// The file that a system property names. Java also takes `-Dname==path` and a URL.
    pub fn path(&self, name: &str) -> Option<&str> {
        let path = self.get(name)?.trim_start_matches('=').trim_matches(['"', '\'']);
        Some(path.strip_prefix("file:").unwrap_or(path)).filter(|path| !path.is_empty())
    }

    /// The names and values of all system properties.
    pub fn properties(&self) -> impl Iterator<Item = (&str, &str)> {
        self.system.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The jar of each `-javaagent` option, and the arguments for that agent.
    pub fn agents(&self) -> impl Iterator<Item = (&str, &str)> {
        self.agents.iter().map(|agent| agent.split_once('=').unwrap_or((agent, "")))
    }

    /// The properties in the file of `java.security.properties`, each with its items.
    pub fn security_properties(&self) -> Result<BTreeMap<&str, Vec<&str>>, OptionsError> {
        let properties = self.security.as_ref().map_err(Clone::clone)?;
        Ok(properties.iter().map(|(name, value)| (name.as_str(), items(value.trim_matches('"')))).collect())
    }

    fn take(&mut self, words: Vec<String>, files_deep: usize) -> Result<(), OptionsError> {
        for word in words {
            let argument_file = word.strip_prefix('@').map(|path| (path, Syntax::ArgumentFile));
            let options_file = word.strip_prefix("-XX:VMOptionsFile=").map(|path| (path, Syntax::Quotes));
            if let Some(property) = word.strip_prefix("-D") {
                let (name, value) = property.split_once('=').unwrap_or((property, ""));
                self.system.insert(name.to_owned(), value.to_owned());
            } else if let Some(agent) = word.strip_prefix("-javaagent:") {
                self.agents.push(agent.to_owned());
            } else if let Some((path, syntax)) = argument_file.or(options_file) {
                let failed = |reason: String| OptionsError { option: word.clone(), reason };
                if files_deep == FILES_DEEP_MAX {
                    return Err(failed("the option files include each other too many levels deep".to_owned()));
                }
                let bytes = fs::read(path).map_err(|error| failed(error.to_string()))?;
                self.take(words::of_java(&String::from_utf8_lossy(&bytes), syntax), files_deep + 1)?;
            }
        }
        Ok(())
    }
}

fn is_of_oauth(variable: &str) -> bool {
    variable.starts_with("OAUTH_") || variable.starts_with("oauth.")
}

fn items(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

fn security_file(path: &str) -> Result<Properties, OptionsError> {
    let failed = |reason: String| OptionsError { option: format!("-Djava.security.properties={path}"), reason };
    let bytes = fs::read(path).map_err(|error| failed(error.to_string()))?;
    let properties = properties::parse(&bytes).map_err(|error| failed(error.to_string()))?;
    if properties.contains_key("include") {
        return Err(failed("it includes another file; put all properties into one file".to_owned()));
    }
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<JvmOptions, OptionsError> {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        JvmOptions::of_node(&variables.collect::<Vec<_>>())
    }

    #[test]
    fn every_variable_counts_and_the_later_one_wins() {
        for pair in VARIABLES.windows(2) {
            let options = read(&[(pair[1], "-Da=2"), (pair[0], "-Xmx1g -Da=1 -Db"), ("KAFKA_DEBUG", "y")]).unwrap();
            assert_eq!((options.get("a"), options.get("b")), (Some("2"), Some("")), "{pair:?}");
        }
        assert_eq!(read(&[("JAVA_DEBUG_OPTS", "-Da=1"), ("JAVA_OPTS", "-Da=1")]).unwrap().get("a"), None);
    }

    #[test]
    fn java_takes_quotes_away_and_the_shell_does_not() {
        for (name, text, value) in [
            ("JAVA_TOOL_OPTIONS", "-Da='b \"c' -Dd", "b \"c"),
            ("JDK_JAVA_OPTIONS", "\"-Da=b \\c\"#", "b \\c#"),
            ("KAFKA_OPTS", "-Da='b'", "'b'"),
            ("KAFKA_OPTS", "\"-Dd=e -Da=b\"", "b"),
        ] {
            assert_eq!(read(&[(name, text)]).unwrap().get("a"), Some(value), "{text}");
        }
    }

    #[test]
    fn a_path_may_have_javas_forms() {
        for value in ["/a.conf", "=/a.conf", "file:/a.conf", "\"/a.conf\""] {
            assert_eq!(read(&[("KAFKA_OPTS", &format!("-Da={value} -Db"))]).unwrap().path("a"), Some("/a.conf"));
        }
    }

    #[test]
    fn options_may_be_in_files() {
        let dir = tempfile::tempdir().unwrap();
        let [outer, inner] = ["outer", "inner"].map(|name| dir.path().join(name).display().to_string());
        fs::write(&outer, format!("# -Dc=1\n-Da=\"x\\\\y\\\n   z\"\n-XX:VMOptionsFile={inner}")).unwrap();
        let variables = [("KAFKA_OPTS", &*format!("@{outer}"))];
        assert!(read(&variables).unwrap_err().to_string().contains(&inner));
        fs::write(&inner, "-Db='1 2'").unwrap();
        assert_eq!(read(&variables).unwrap().properties().collect::<Vec<_>>(), [("a", "x\\yz"), ("b", "1 2")]);
        fs::write(&inner, variables[0].1).unwrap();
        assert!(read(&variables).is_err());
    }

    #[test]
    fn the_limits_name_no_store_no_proxy_and_no_user() {
        let text = "-Djavax.net.ssl.trustStore=a -Dhttps.proxyHost=a -Dsun.security.krb5.principal=a -Djdk.tls.b=a";
        let limits = read(&[("KAFKA_OPTS", text)]).unwrap().only_limits();
        assert_eq!(limits.properties().collect::<Vec<_>>(), [("jdk.tls.b", "a")]);
    }

    #[test]
    fn debug_output_shows_no_value() {
        assert_eq!(format!("{:?}", read(&[("KAFKA_OPTS", "-Dpassword=pencil")]).unwrap()), "[\"password\"]");
    }
}
