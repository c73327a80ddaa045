//! Compose files: those of `docker/`, and some that were written for other images.

use crate::{
    Outcome, engine,
    shell::{expect, java, read_back, round_trip, run},
};

pub(crate) fn one_node() -> Outcome {
    up("-p one -f checkout/docker/compose.yaml")?;
    round_trip("localhost:9092")?;
    expect("docker run --network one_default milena kafka-topics --bootstrap-server kafka:19092 --list", "greetings")
}

pub(crate) fn three_nodes() -> Outcome {
    let project = "-p three -f checkout/docker/compose-cluster.yaml";
    up(project)?;
    round_trip("localhost:29092")?;
    let read = "kcat -m 60 -b localhost:39092 -X auto.offset.reset=earliest -c 1 -G readers greetings";
    expect(read, "hello")?;
    expect("kcat -m 60 -b localhost:39092 -L -t __consumer_offsets | grep -cE 'replicas: .,.,.,'", "50")?;
    kafka_ui("localhost:{2,3,4}9092", "records=1 groups=[readers]")?;
    run(&format!("docker-compose {project} stop kafka1"))?;
    read_back("localhost:49092")?;
    engine::stop_containers()
}

/// Each of three nodes answers the calls of kafka-ui alike.
pub(crate) fn kafka_ui(addresses: &str, content: &str) -> Outcome {
    expect(&format!("{} {addresses}", java("KafkaUi")), format!("brokers=3 voters=3 {content}\n").repeat(3).trim())
}

pub(crate) fn variables_of_other_images() -> Outcome {
    up("-p others -f \"$FILES\"/other-images.yaml")?;
    for (port, (name, log_dir)) in (19_091..).zip([
        ("bitnami", "/bitnami/kafka/data"),
        ("wurstmeister", "/kafka/kafka-logs-7"),
        ("confluent", "/var/lib/kafka/data"),
        ("confluent-local", "/var/lib/kafka/data"),
    ]) {
        round_trip(&format!("localhost:{port}"))?;
        run(&format!("docker exec {name} test -d {log_dir}/greetings-0"))?;
        expect(&format!("docker logs {name} | grep -e 'no such' -e ERROR || true"), "")?;
    }
    run("docker exec bitnami grep JEXY6aqzQY-32P5TStzaFg /bitnami/kafka/data/meta.properties")?;
    run("\"$MILENA_BIN\" topics --bootstrap-server localhost:19092 --describe --topic prices \
         | grep 'PartitionCount: 3.*cleanup.policy=compact'")?;
    run("docker logs wurstmeister | grep 'Permission denied.*KAFKA_ADVERTISED_PORT'").map(drop)
}

pub(crate) fn secured() -> Outcome {
    run("bash -e \"$FILES\"/secrets.sh")?;
    up("-p secured -f \"$FILES\"/secured.yaml")?;
    for (port, mechanism) in [(19_091, "PLAIN"), (19_091, "SCRAM-SHA-512"), (19_092, "PLAIN")] {
        let client = format!(
            "localhost:{port} -X security.protocol=SASL_SSL -X ssl.ca.location=secrets/kafka.truststore.pem \
             -X sasl.mechanism={mechanism} -X sasl.username=alice -X sasl.password"
        );
        round_trip(&format!("{client}=wonderland"))?;
        run(&format!("echo x | kcat -b {client}=wrong -P -t greetings 2>&1 | grep -m 1 'Authentication failed'"))?;
    }
    expect("for id in $(docker ps -q); do docker logs $id 2>&1; done | grep -e wonderland -e changeit || true", "")
}

fn up(project: &str) -> Outcome {
    run(&format!("docker-compose {project} up -d"))?;
    engine::all_healthy()
}
