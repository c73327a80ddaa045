//! Java programs: most run one after the other in a JVM that scenarios share, and those that are stopped and killed have
//! one of their own.

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{ChildStdin, ChildStdout, Command, Stdio},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use milena_test_nodes::{Process, tied_command};
use tempfile::TempDir;

use crate::{
    Outcome,
    cluster::{Release, Tools},
    daemon::Daemon,
};

/// Flags of a JVM that lives for seconds.
pub(crate) const SHORT_LIVED_JVM: [&str; 4] =
    ["-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.awt.headless=true"];

/// Compiles a program of `compat-tests/java` against these jars; the directory with its classes.
pub(crate) fn compile(program: &str, class_path: &str, into: &Path) -> Outcome<PathBuf> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("java").join(format!("{program}.java"));
    let mut javac = Command::new("javac");
    javac.args(SHORT_LIVED_JVM.map(|flag| format!("-J{flag}")));
    javac.args(["-nowarn", "-proc:none", "-cp", class_path, "-d"]).arg(into).arg(source);
    let output = javac.output()?;
    if output.status.success() {
        return Ok(into.to_path_buf());
    }
    Err(format!("javac {program}: {}", String::from_utf8_lossy(&output.stderr)).into())
}

/// Starts a program of `compat-tests/java` with Kafka's own client, in a JVM that ends with this process. The directory holds its
/// classes.
pub(crate) fn start_beside(tools: &Tools, program: &str, arguments: &[String]) -> Outcome<(Daemon, TempDir)> {
    let (classes, jars) = (tempfile::tempdir()?, tools.kafka_class_path(Release::V4_4_0));
    compile(program, &jars, classes.path())?;
    let mut java = beside(&format!("{}:{jars}", classes.path().display()));
    Ok((Daemon::start(java.args(["-Dlog4j2.level=OFF", program]).args(arguments))?, classes))
}

/// A small JVM that ends with this program. The caller adds the class.
pub(crate) fn beside(class_path: &str) -> Command {
    let mut java = tied_command(["java"]);
    java.args(SHORT_LIVED_JVM).args(["-cp", class_path]);
    java
}

/// What a program printed and how it ended.
#[derive(Debug)]
pub(crate) struct Printed {
    pub(crate) exit_code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

/// A JVM in which `main` methods run one after the other: of Kafka's tools, and of programs of `compat-tests/java`.
pub(crate) struct SharedJvm {
    _process: Process,
    stdin: ChildStdin,
    stdout: BufReader<ChildStdout>,
    _classes: TempDir,
}

impl SharedJvm {
    /// Compiles and starts it.
    pub(crate) fn start(tools: &Tools) -> Outcome<Self> {
        let classes = tempfile::tempdir()?;
        let jars = tools.kafka_class_path(Release::V4_4_0);
        compile("SharedJvm", &jars, classes.path())?;
        let mut java = Command::new("java");
        java.args(SHORT_LIVED_JVM).arg("-Dlog4j2.level=OFF");
        java.args(["-cp", &format!("{}:{jars}", classes.path().display()), "SharedJvm"]);
        java.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("java"));
        java.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = Process::try_spawn_uncaptured("the shared JVM", &mut java)?;
        let (stdin, stdout) = (process.take_stdin(), BufReader::new(process.take_stdout()));
        Ok(Self { _process: process, stdin, stdout, _classes: classes })
    }

    /// Runs a tool of Kafka with these arguments and this standard input.
    pub(crate) fn tool(&mut self, class: &str, arguments: &[&str], input: &str) -> Outcome<Printed> {
        self.run("tool", &[&[class, input], arguments].concat())
    }

    /// Runs the first of these programs, which needs the others, with the jars of this directory.
    pub(crate) fn client(&mut self, jars: &Path, programs: &[&str], arguments: &[&str]) -> Outcome<Printed> {
        self.run("client", &[&[&*jars.to_string_lossy(), &programs.join(","), ""], arguments].concat())
    }

    fn run(&mut self, kind: &str, words: &[&str]) -> Outcome<Printed> {
        let mut line = kind.to_owned();
        for word in words {
            line.push(' ');
            line.push_str(&STANDARD.encode(word));
        }
        writeln!(self.stdin, "{line}")?;
        self.stdin.flush()?;
        let mut answer = String::new();
        self.stdout.read_line(&mut answer)?;
        let mut words = answer.trim_end_matches('\n').split(' ');
        let exit_code = words.next().unwrap_or_default().parse()?;
        let mut text = || -> Outcome<String> {
            let bytes = STANDARD.decode(words.next().ok_or("the shared JVM ended")?)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        Ok(Printed { exit_code, stdout: text()?, stderr: without_callers(&text()?) })
    }
}

/// Without those lines of stack traces that are about the JDK and about who called the program: they change with the
/// release of Java and with what has run before.
fn without_callers(text: &str) -> String {
    let callers = ["\tat java.base/", "\tat jdk.internal.", "\tat SharedJvm.", "\t... "];
    let kept = text.split_inclusive('\n').filter(|line| !callers.iter().any(|caller| line.starts_with(caller)));
    kept.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_trace_keeps_the_message_and_the_frames_of_kafka() {
        let text = "E: why\n\tat java.base/java.lang.A.b(A.java:1)\n\tat kafka.C.d(C.scala:2)\n\tat SharedJvm.run(SharedJvm.java:3)\n";
        assert_eq!(without_callers(text), "E: why\n\tat kafka.C.d(C.scala:2)\n");
    }
}
