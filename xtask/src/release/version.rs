//! The version in `Cargo.toml`, as each package format spells it.
//!
//! npm, Helm and image tags accept every supported version unchanged. Wheels and Debian packages need their own spelling.

use super::VERSION;
use crate::shell::Outcome;

/// The kinds of numbered pre-releases, as Cargo and PEP 440 name them.
const PRE_RELEASES: [(&str, &str); 3] = [("alpha", "a"), ("beta", "b"), ("rc", "rc")];

/// A version that all package formats can express.
#[derive(Debug)]
pub(crate) struct Version<'a> {
    cargo: &'a str,
    python: String,
}

impl<'a> Version<'a> {
    /// The version of this workspace. Fails if it has an unsupported suffix.
    pub(crate) fn current() -> Outcome<Self> {
        Self::parse(VERSION)
    }

    fn parse(cargo: &'a str) -> Outcome<Self> {
        let python = pep_440(cargo).ok_or_else(|| {
            format!(
                "the version {cargo} in Cargo.toml cannot be packaged: \
                 use X.Y.Z, optionally followed by -dev, -alpha.N, -beta.N or -rc.N"
            )
        })?;
        Ok(Self { cargo, python })
    }

    /// The normalised form of PEP 440, which the name of a wheel requires.
    pub(crate) fn python(self) -> String {
        self.python
    }

    /// Debian orders `0.9.0~rc.1` before 0.9.0, but `0.9.0-rc.1` after it.
    pub(crate) fn debian(self) -> String {
        self.cargo.replace('-', "~")
    }
}

fn pep_440(version: &str) -> Option<String> {
    let (release, suffix) = version.split_at(version.find('-').unwrap_or(version.len()));
    if release.split('.').count() != 3 || !release.split('.').all(is_number) {
        return None;
    }

    match suffix {
        "" => Some(release.to_owned()),
        "-dev" => Some(format!("{release}.dev0")),
        _ => {
            let (kind, number) = suffix.strip_prefix('-')?.split_once('.')?;
            let (_, python) = PRE_RELEASES.iter().find(|(cargo, _)| *cargo == kind)?;
            is_number(number).then(|| format!("{release}{python}{number}"))
        }
    }
}

/// Whether `text` is a decimal number without a sign or leading zeros.
fn is_number(text: &str) -> bool {
    text.parse::<u64>().is_ok_and(|number| number.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spells_a_version_for_python_and_debian() {
        for (cargo, python, debian) in [
            ("0.9.0", "0.9.0", "0.9.0"),
            ("0.9.0-dev", "0.9.0.dev0", "0.9.0~dev"),
            ("0.9.0-alpha.1", "0.9.0a1", "0.9.0~alpha.1"),
            ("0.9.0-beta.2", "0.9.0b2", "0.9.0~beta.2"),
            ("0.9.0-rc.1", "0.9.0rc1", "0.9.0~rc.1"),
            ("1.10.0-rc.10", "1.10.0rc10", "1.10.0~rc.10"),
        ] {
            assert_eq!(Version::parse(cargo).unwrap().python(), python);
            assert_eq!(Version::parse(cargo).unwrap().debian(), debian);
        }
    }

    /// An image tag cannot contain `+`, and npm and Helm order `rc10` before `rc2`.
    #[test]
    fn rejects_an_unsupported_suffix() {
        for suffix in
            ["-", "-rc", "-rc1", "-rc.", "-rc.01", "-rc.1.2", "-rc.1-dev", "-dev.1", "-pre.1", "+a", "-rc.1+a"]
        {
            let error = Version::parse(&format!("0.9.0{suffix}")).unwrap_err().to_string();
            assert!(error.contains(&format!("0.9.0{suffix} in Cargo.toml")) && error.contains("-rc.N"), "{error}");
        }
    }

    /// The gate reports an unsupported version before it gets a tag.
    #[test]
    fn the_version_of_the_workspace_can_be_packaged() {
        Version::current().unwrap();
    }
}
