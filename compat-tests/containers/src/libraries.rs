//! The Kafka modules of Testcontainers for Java, Go, Python and Node, of which only the image's name is changed.

use crate::{
    Outcome,
    shell::{self, expect, run},
};

/// The program has four kinds of container.
pub(crate) fn java() -> Outcome {
    expect(&shell::java("Containers"), &["java"; 4].join("\n"))
}

pub(crate) fn go() -> Outcome {
    go_test("TestWithKafka")
}

pub(crate) fn go_sigterm() -> Outcome {
    go_test("TestSigtermReachesTheBroker")
}

/// With KRaft and with ZooKeeper.
pub(crate) fn python() -> Outcome {
    expect("\"$MILENA_TOOLS\"/testcontainers-python-*/bin/python \"$FILES\"/containers.py", "python\npython")
}

pub(crate) fn node() -> Outcome {
    // Node finds packages only above the file.
    run(
        "mkdir node; cp \"$FILES\"/containers.mjs node; ln -s \"$MILENA_TOOLS\"/testcontainers-node/node_modules node",
    )?;
    expect("PATH=$MILENA_TOOLS/node/bin:$PATH node node/containers.mjs", "node")
}

/// Go also succeeds if no test has the name, so its output must name the test.
fn go_test(name: &str) -> Outcome {
    let output = run(&format!("\"$MILENA_TOOLS\"/testcontainers-go/tests -test.v -test.run '^{name}$'"))?;
    if output.contains(&format!("--- PASS: {name} ")) { Ok(()) } else { Err(output.into()) }
}
