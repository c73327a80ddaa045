//! The Kafka modules of Testcontainers for Java and Python, of which only the image's name is changed.

use crate::{
    Outcome,
    shell::{self, expect, run},
};

pub(crate) fn java() -> Outcome {
    expect(&shell::java("Containers"), "apache\nconfluent\nzookeeper\nkraft")
}

pub(crate) fn python() -> Outcome {
    // For KRaft it takes the tag for a version of Confluent's.
    run("docker tag milena milena:7.6.0")?;
    expect("\"$MILENA_TOOLS\"/testcontainers-python-*/bin/python \"$FILES\"/containers.py", "zookeeper\nkraft")
}
