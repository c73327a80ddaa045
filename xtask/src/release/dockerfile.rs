//! Reads `docker/Dockerfile`, so that the image of a release and that of `docker build` have one description.
//!
//! It understands only the forms that this file uses, and refuses all others.

use serde_json::{Map, Value, json};

use crate::shell::Outcome;

const DOCKERFILE: &str = include_str!("../../../docker/Dockerfile");

/// The Debian packages that the Dockerfile installs, separated by spaces.
pub(crate) fn packages() -> Outcome<&'static str> {
    let list = DOCKERFILE.lines().find_map(|line| line.strip_prefix("ARG PACKAGES="));
    Ok(list.ok_or("docker/Dockerfile has no ARG PACKAGES")?.trim_matches('"'))
}

/// The `config` of the image, in the format of the OCI image specification.
pub(super) fn configuration() -> Outcome<Value> {
    let (_, stage) = DOCKERFILE.split_once("\nFROM scratch\n").ok_or("docker/Dockerfile has no FROM scratch")?;
    configuration_of(stage)
}

fn configuration_of(stage: &str) -> Outcome<Value> {
    let mut config = json!({});
    let (mut arguments, mut variables) = (Vec::<(String, String)>::new(), Vec::<String>::new());
    for line in stage.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let unknown = || format!("a release cannot follow this line of docker/Dockerfile: {line}");
        let expanded = arguments.iter().fold(line.to_owned(), |line, (name, value)| line.replace(name, value));
        let (instruction, rest) = expanded.split_once(' ').ok_or_else(unknown)?;
        if rest.contains(['$', '\\', '\'']) || (rest.contains('"') && !rest.ends_with(']')) {
            return Err(unknown().into());
        }
        let keys = |suffix: &str| {
            let key = |word: &str| if word.contains('/') { word.to_owned() } else { format!("{word}{suffix}") };
            rest.split(' ').map(|word| (key(word), json!({}))).collect::<Map<_, _>>()
        };

        match instruction {
            "COPY" if rest == "--from=assemble /image /" => {}
            "ARG" => {
                let (name, value) = rest.split_once('=').ok_or_else(unknown)?;
                arguments.push((format!("${{{name}}}"), value.to_owned()));
            }
            "ENV" => variables.extend(rest.split(' ').map(str::to_owned)),
            "WORKDIR" => config["WorkingDir"] = rest.into(),
            "USER" => config["User"] = rest.into(),
            "EXPOSE" if config["ExposedPorts"].is_null() => config["ExposedPorts"] = keys("/tcp").into(),
            "VOLUME" if config["Volumes"].is_null() => config["Volumes"] = keys("").into(),
            "CMD" => config["Cmd"] = words(rest).ok_or_else(unknown)?.into(),
            "HEALTHCHECK" => config["Healthcheck"] = health_check(rest).ok_or_else(unknown)?,
            _ => return Err(unknown().into()),
        }
    }
    config["Env"] = variables.into();
    Ok(config)
}

/// Docker's extension of the format. Its times are in nanoseconds.
fn health_check(text: &str) -> Option<Value> {
    let (options, command) = text.split_once("CMD ")?;
    let mut test = words(command)?;
    test.insert(0, "CMD".to_owned());
    let mut check = json!({ "Test": test });
    for option in options.split_whitespace() {
        let (name, time) = option.split_once('=')?;
        let key = match name {
            "--interval" => "Interval",
            "--start-period" => "StartPeriod",
            _ => return None,
        };
        let seconds = match time.strip_suffix('m') {
            Some(minutes) => 60 * minutes.parse::<u64>().ok()?,
            None => time.strip_suffix('s')?.parse::<u64>().ok()?,
        };
        check[key] = (seconds * 1_000_000_000).into();
    }
    Some(check)
}

fn words(list: &str) -> Option<Vec<String>> {
    serde_json::from_str(list).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_dockerfile_of_the_image() {
        assert!(packages().unwrap().split(' ').any(|name| name == "busybox"));
        let config = configuration().unwrap();
        assert_eq!(config["User"], "1000:0");
        assert_eq!(config["ExposedPorts"]["9092/tcp"], json!({}));
        assert_eq!(config["Healthcheck"]["Test"], json!(["CMD", "milena", "health"]));
    }

    #[test]
    fn refuses_what_it_would_misread() {
        let lines = [
            "RUN true",
            "COPY a /",
            "CMD milena",
            "USER ${UNSET}",
            "ENV A=\"b c\"",
            "ENV A=b \\",
            "EXPOSE 1\nEXPOSE 2",
            "HEALTHCHECK --retries=3 CMD [\"true\"]",
        ];
        for line in lines {
            assert!(configuration_of(line).is_err(), "{line}");
        }
    }
}
