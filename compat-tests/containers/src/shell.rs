//! Commands as a user types them.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use crate::Outcome;

/// Long enough for a very busy machine.
const PATIENCE: Duration = Duration::from_mins(10);
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Runs a script that must succeed, and returns its standard output.
pub(crate) fn run(script: &str) -> Outcome<String> {
    let mut bash = Command::new("timeout");
    let output =
        bash.arg(PATIENCE.as_secs().to_string()).args(["bash", "-ec", script]).stdin(Stdio::null()).output()?;
    let (printed, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    if output.status.success() {
        Ok(printed.trim().to_owned())
    } else {
        Err(format!("{script}\nended with {}:\n{printed}{errors}", output.status).into())
    }
}

/// Runs a script that must print exactly this.
pub(crate) fn expect(script: &str, expected: &str) -> Outcome {
    let printed = run(script)?;
    if printed == expected { Ok(()) } else { Err(format!("{script}\nprinted\n{printed}\nand not\n{expected}").into()) }
}

/// Repeats a script until it succeeds, and returns its standard output.
pub(crate) fn until(script: &str) -> Outcome<String> {
    let give_up = Instant::now() + PATIENCE;
    loop {
        match run(script) {
            Err(_) if Instant::now() < give_up => std::thread::sleep(LOOK_EVERY),
            outcome => return outcome,
        }
    }
}

/// Produces a record with kcat and reads it back. Options may follow the address.
pub(crate) fn round_trip(broker: &str) -> Outcome {
    run(&format!("echo hello | kcat -m 60 -b {broker} -P -t greetings"))?;
    read_back(broker)
}

/// Reads the record of [`round_trip`].
pub(crate) fn read_back(broker: &str) -> Outcome {
    expect(&format!("kcat -m 60 -b {broker} -C -t greetings -o beginning -c 1 -e -X fetch.wait.max.ms=10"), "hello")
}

/// The command that runs a Java program of `files`, with Kafka's clients and Testcontainers.
pub(crate) fn java(program: &str) -> String {
    let jars = "$(printf %s: \"$MILENA_TOOLS\"/{kafka-clients-3.9.1,testcontainers-java-*}/libs/*)";
    format!("java -XX:TieredStopAtLevel=1 -cp \"{jars}\" \"$FILES\"/{program}.java")
}
