//! The guides that need containers. Their commands run as the pages have them.

use std::fs;

use crate::{
    Outcome, compose,
    page::Page,
    shell::{expect, run, until},
};

/// What the page asks of the reader's machine.
const WORKSTATION: &str = r#"
export JDK=$(dirname "$(dirname "$(realpath "$(type -P java)")")")
export JDK_CONFIG=$(dirname "$(realpath "$JDK"/conf/net.properties)")
export COMPOSE_FILE=docker-compose.yml:$FILES/stand-ins.yaml
export CLASSPATH="$MILENA_TOOLS/kafka-clients-4.4.0/libs/*" PATH=$MILENA_TOOLS/kafka-python-3.0.12/bin:$PATH
cd checkout
bash -e ../guide.sh 2>&1"#;

/// Three clean Debians with systemd, which may write to its own part of the control groups. Their `ssh` is `docker exec`.
const SERVERS: &str = r#"
printf '#!/bin/sh\nhost=$1; shift; exec docker exec -i $host bash -ec "$*"\n' >ssh
chmod +x ssh
docker network create servers
for host in kafka1 kafka2 kafka3; do
    docker run -d --name $host --hostname $host --network servers -w /root -e container=docker \
        --cap-add SYS_ADMIN --security-opt apparmor=unconfined --tmpfs /run --tmpfs /run/lock \
        -v "$PACKAGE:/root/${PACKAGE##*/}:ro" -v "$PWD"/ssh:/usr/bin/ssh:ro \
        -v "$(type -P docker)":/usr/bin/docker:ro -v /run/docker.sock:/run/docker.sock \
        clean-debian sh -c 'cd /sys/fs/cgroup; cd systemd; mount -o remount,bind,rw $PWD; exec /lib/systemd/systemd'
done"#;

pub(crate) fn compose_file() -> Outcome {
    follow("compose-file", WORKSTATION)?;
    compose::kafka_ui("172.17.0.1:909{2,3,4}", "records=600 groups=[archive, dashboard]")
}

pub(crate) fn running_it_for_real() -> Outcome {
    run(SERVERS)?;
    until("for n in 1 2 3; do docker exec kafka$n systemctl is-active multi-user.target; done")?;
    let journal = "for n in 1 2 3; do docker exec kafka$n journalctl -u milena -n 20; done";
    let commands = "docker cp guide.sh kafka1:/; docker exec kafka1 timeout 540 bash -e /guide.sh 2>&1";
    follow("running-it-for-real", &format!("{commands} || ! {journal}"))?;
    expect("docker exec kafka1 find /etc /usr /var/lib -name '*milena*' -o -name 'kafka-*'", "")
}

/// Writes the commands of a page to `guide.sh`, which `script` runs.
fn follow(name: &str, script: &str) -> Outcome {
    let page = Page::parse(&fs::read_to_string(format!("checkout/docs/guides/{name}.md"))?);
    fs::write("guide.sh", page.script())?;
    Ok(page.check(&run(script)?)?)
}
