//! The proxy for HTTPS. Source: Java's `DefaultProxySelector`.

use crate::JvmOptions;

/// Java adds these to `http.nonProxyHosts`, unless that is empty.
const LOCAL_HOSTS: &str = "localhost|127.*|[::1]|0.0.0.0|[::0]";

impl JvmOptions {
    /// The host and the port of the proxy through which Java reaches `host` by HTTPS.
    pub fn https_proxy(&self, host: &str) -> Option<(&str, u16)> {
        let value = |name| self.get(name).map(|value| value.trim_matches(['"', '\'']));
        let proxy = ["https.proxyHost", "proxyHost"].into_iter().filter_map(value).find(|host| !host.is_empty())?;
        let port = ["https.proxyPort", "proxyPort"].into_iter().find_map(|name| value(name)?.parse().ok());
        let direct = match value("http.nonProxyHosts") {
            Some("") => String::new(),
            listed => format!("{}|{LOCAL_HOSTS}", listed.unwrap_or_default()).to_lowercase(),
        };
        let is_direct = direct.split('|').any(|pattern| matches(pattern, &host.to_lowercase()));
        (!is_direct).then_some((proxy, port.unwrap_or(443)))
    }
}

/// A `*` may stand at either end of the pattern.
fn matches(pattern: &str, host: &str) -> bool {
    let fixed = pattern.trim_matches('*');
    match (pattern.starts_with('*'), pattern.ends_with('*')) {
        (true, true) => host.contains(fixed),
        (true, false) => host.ends_with(fixed),
        (false, true) => host.starts_with(fixed),
        (false, false) => host == fixed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proxy_is_chosen_as_in_java() {
        for (options, host, port) in [
            ("-Dhttps.proxyHost=proxy", "login.example", Some(443)),
            ("-DproxyHost=proxy -Dhttps.proxyPort=3128", "login.example", Some(3128)),
            ("-Dhttp.proxyHost=proxy", "login.example", None),
            ("-Dhttps.proxyHost=proxy -Dhttp.nonProxyHosts=a|*.EXAMPLE", "Login.example", None),
            ("-Dhttps.proxyHost=proxy -Dhttp.nonProxyHosts=login|example*", "login.example", Some(443)),
            ("-Dhttps.proxyHost=proxy -Dhttp.nonProxyHosts=a", "127.0.0.1", None),
            ("-Dhttps.proxyHost=proxy -Dhttp.nonProxyHosts=", "127.0.0.1", Some(443)),
        ] {
            let jvm = JvmOptions::of_node(&[("KAFKA_OPTS".to_owned(), options.to_owned())]).unwrap();
            assert_eq!(jvm.https_proxy(host), port.map(|port| ("proxy", port)), "{options}");
        }
    }
}
