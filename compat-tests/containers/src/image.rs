//! The image and the binary by themselves.

use crate::{
    Outcome, engine,
    shell::{expect, read_back, round_trip, run, until},
};

/// What compose files have as their health checks.
const HEALTH_CHECKS: [&str; 8] = [
    "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092",
    "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092 --list | grep -q greetings",
    "/usr/bin/kafka-topics --bootstrap-server localhost:9092 --list",
    "kafka-cluster.sh cluster-id --bootstrap-server localhost:9092",
    "cub kafka-ready -b localhost:9092 1 60",
    "nc -z localhost 9092",
    "timeout 60 bash -c \"</dev/tcp/localhost/9092\"",
    "netstat -ltn | grep 9092",
];

/// Debian lists the files of these packages in different ways. The image has no file of `dpkg`.
pub(crate) fn has_the_licences_of_its_packages() -> Outcome {
    let packages = "base-files,bash,busybox,ca-certificates,libc-bin,libc6,libgcc-s1,libpcre2-8-0,netcat-openbsd";
    let check = format!("ls {{{packages}}}/copyright && test ! -e dpkg");
    run(&format!("docker run --rm -w /usr/share/doc milena bash -c '{check}'")).map(drop)
}

pub(crate) fn keeps_its_data_on_a_volume() -> Outcome {
    let start = "docker run -d --name kafka --read-only --cap-drop ALL --health-interval 0.5s -p 9092:9092 \
                 -v kept:/var/lib/kafka/data milena";
    run(start)?;
    engine::all_healthy()?;
    expect("docker exec kafka stat -c %U /proc/1", "appuser")?;
    round_trip("localhost:9092")?;
    run(&format!("docker exec kafka sh -exc '{}'", HEALTH_CHECKS.join("\n")))?;
    expect("docker exec kafka cub kafka-ready -b localhost:9092 2 1 || echo $?", "1")?;
    expect("docker run --rm milena milena health || echo $?", "1")?;

    engine::stop_containers()?;
    run("docker rm kafka")?;
    run(start)?;
    engine::all_healthy()?;
    read_back("localhost:9092")
}

/// The volume has the owner and the marks that bitnami's Kafka leaves.
pub(crate) fn finds_a_volume_of_another_user() -> Outcome {
    let docker = "docker run --rm -v of-kafka:/bitnami/kafka";
    let script = "cd /bitnami/kafka/data; mkdir __cluster_metadata-0; \
                  printf \"%s\\n\" version=1 node.id=1 cluster.id=of-kafka >meta.properties";
    run(&format!("{docker} --user 1001:0 milena bash -ec '{script}'"))?;

    expect(&format!("{docker} milena milena docker --check 2>&1 | grep -o 'user 1001:0'"), "user 1001:0")?;
    let info = format!("{docker} --user 1001:0 milena milena docker storage info");
    expect(&format!("{info} | grep -o cluster.id=of-kafka"), "cluster.id=of-kafka")
}

/// The command is that of `docs/containers.md`.
pub(crate) fn serves_the_schema_registry() -> Outcome {
    run("docker run -d -p 9092:9092 -p 127.0.0.1:8081:8081 -e KAFKA_SCHEMA_REGISTRY_LISTENER=http://:8081 \
         -e KAFKA_SCHEMA_REGISTRY_ANONYMOUS_ACCESS=write milena")?;
    engine::all_healthy()?;

    let wget = "docker run --rm --network host milena wget -qO-";
    let schema = r#"--header 'Content-Type: application/json' --post-data '{"schema": "\"string\""}'"#;
    until(&format!("{wget} {schema} http://127.0.0.1:8081/subjects/names/versions"))?;
    expect(&format!("{wget} http://127.0.0.1:8081/subjects"), r#"["names"]"#)
}

/// In a container, `kafka-server-stop.sh` finds no brokers of other tests.
pub(crate) fn server_scripts() -> Outcome {
    expect("docker run -i milena bash -e <\"$FILES\"/server-scripts.sh", "2 ended with 143\n1 serves\n1 ended with 143")
}

/// Its data lies on the container's overlayfs.
pub(crate) fn binary_needs_no_other_file() -> Outcome {
    run(
        "docker run -d --name kafka --network host -u nobody -w /tmp -v \"$MILENA_BIN\":/milena:ro clean-debian /milena",
    )?;
    until("docker logs kafka | grep 'Kafka Server started'")?;
    round_trip("localhost:9092")?;
    expect("docker exec kafka /milena topics --bootstrap-server localhost:9092 --list", "greetings")
}
