//! The architectures of a release, and how to build for them so that the binary runs on old distributions.

use std::{
    env,
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
    process::Command,
};

use clap::ValueEnum;

use crate::{
    pgo,
    shell::{Outcome, cargo, cargo_at, output_of, run, workspace},
    tools::Tools,
};

/// An architecture, named as Debian and container images name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Architecture {
    Amd64,
    Arm64,
}

impl Architecture {
    pub(crate) const ALL: [Self; 2] = [Self::Amd64, Self::Arm64];

    /// Reads the architecture from the ELF header of a program.
    pub(crate) fn of(binary: &Path) -> Outcome<Self> {
        let mut header = [0; 20];
        let read = File::open(binary).and_then(|mut file| file.read_exact(&mut header));
        read.map_err(|error| format!("{}: {error}", binary.display()))?;
        match header {
            [0x7f, b'E', b'L', b'F', .., 62, 0] => Ok(Self::Amd64),
            [0x7f, b'E', b'L', b'F', .., 183, 0] => Ok(Self::Arm64),
            _ => Err(format!("{} is not a program for amd64 or arm64", binary.display()).into()),
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Amd64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// The name that compilers and emulators use.
    pub(crate) fn cpu(self) -> &'static str {
        match self {
            Self::Amd64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu())
    }

    pub(crate) fn is_native(self) -> bool {
        self.cpu() == env::consts::ARCH
    }

    pub(crate) fn emulator(self) -> String {
        format!("qemu-{}", self.cpu())
    }

    /// A program of the C toolchain, such as `gcc` or `strip`.
    pub(crate) fn tool(self, name: &str) -> PathBuf {
        Tools::at_default().gcc(self).join(format!("bin/{}-conda-linux-gnu-{name}", self.cpu()))
    }

    /// Returns the `ready` binary if there is one, and builds the broker otherwise.
    pub(crate) fn broker(self, profile: &str, ready: Option<&Path>) -> Outcome<PathBuf> {
        if let Some(binary) = ready {
            if Self::of(binary)? != self {
                return Err(format!("{} is not a program for {}", binary.display(), self.name()).into());
            }
            return Ok(binary.canonicalize()?);
        }
        if profile == "dist" && self == Self::Amd64 && self.is_native() {
            pgo::build(self)?;
        } else {
            run(&mut self.broker_build(profile, &[])?)?;
        }
        Ok(self.broker_path(profile))
    }

    /// The binary of the last [`Self::broker_build`] with this profile.
    pub(crate) fn broker_path(self, profile: &str) -> PathBuf {
        let folder = if profile == "dev" { "debug" } else { profile };
        self.target_dir().join(self.triple()).join(folder).join("milena")
    }

    /// The command that builds the broker. The compiler gets `flags` for every crate.
    pub(crate) fn broker_build(self, profile: &str, flags: &[&str]) -> Outcome<Command> {
        let mut build = self.cargo("rustc", flags)?;
        build.args(["--profile", profile, "--package=milena", "--bin=milena"]);
        Ok(build)
    }

    /// A command of cargo with the C toolchain of [`Tools::install_for_release`]. If Rust has no standard library for this
    /// architecture, the command compiles one.
    pub(crate) fn cargo(self, subcommand: &str, flags: &[&str]) -> Outcome<Command> {
        let triple = self.triple();
        let library = output_of(Command::new("rustc").args(["--print", "target-libdir", "--target", &triple]));
        let mut build = if library.is_some_and(|dir| Path::new(&dir).exists()) {
            cargo([subcommand])
        } else {
            let bin = Tools::at_default().rust_with_sources()?.join("bin");
            let mut build = cargo_at(&bin.join("cargo"), [subcommand, "-Zbuild-std=std,panic_abort"]);
            build.env("RUSTC", bin.join("rustc")).env("RUSTC_BOOTSTRAP", "1");
            build
        };
        build.args(["--locked", "--target", &triple, "--target-dir"]).arg(self.target_dir());

        let (gcc, suffix) = (self.tool("gcc"), triple.replace('-', "_"));
        build.env(format!("CC_{suffix}"), &gcc).env(format!("AR_{suffix}"), self.tool("ar"));
        let linker = format!("-Clinker={}", gcc.display());
        // With conda-forge's own specs, the binary would load libraries from the compiler's folder.
        let flags = [&[linker.as_str(), "-Clink-arg=-specs=builtin.specs"], flags].concat().join("\x1f");
        build.env("CARGO_ENCODED_RUSTFLAGS", flags).env_remove("RUSTC_WORKSPACE_WRAPPER");
        Ok(build)
    }

    fn target_dir(self) -> PathBuf {
        workspace().join("target/cross").join(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_binary_must_have_the_architecture() {
        let program = env::current_exe().unwrap();
        for architecture in Architecture::ALL {
            assert_eq!(architecture.broker("dist", Some(&program)).is_ok(), architecture.is_native());
        }
        assert!(Architecture::of(&workspace().join("Cargo.toml")).is_err());
    }
}
