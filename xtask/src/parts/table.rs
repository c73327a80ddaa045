//! All parts of the tests. `docs/testing.md` describes them, and the workflows are a matrix over this table.

use super::{
    Input::{Optimised, Release, Source, TestBuild},
    Part,
    Step::{Call, Run},
    When, laptops, steps,
};
use crate::{
    planted, test,
    tools::Tool::{
        Actionlint, Apple, Applications, Chromium, Clients, Containers, Curl, Emulators, Faults, FranzGo, Kafka,
        Kafka3, KafkaTests, Kcat, Kerberos, Kubernetes, Librdkafka, Mdbook, Oidc, OldKafkas, Prometheus,
        Release as Compilers, Root, SchemaClients, Seaweedfs, Shm, Telegraf, Time, Wrappers,
    },
};

/// Every part covers these, too.
pub(super) const COVERED_BY_ALL: &str = "Cargo.toml Cargo.lock .cargo .ci xtask/src/tools";

const PRODUCT: &str = "broker controller protocol config";

/// In the order of `cargo xtask test --all`.
pub(crate) const PARTS: &[Part] = &[
    GATE,
    Part {
        name: "clients",
        when: When::Changed,
        tools: &[Librdkafka, Kcat, Curl, Kafka, Kafka3, Clients, Telegraf],
        input: TestBuild,
        covers: "protocol broker/node/server broker/logic/coordinator broker/logic/share broker/base/net broker/base/tls broker/base/sasl broker/node/config broker/storage \
                 broker/node/replica controller/metadata compat-tests/src/scenarios compat-tests/src/raw compat-tests/src/cluster \
                 compat-tests/src/runner compat-tests/src/context compat-tests/src/compare \
                 compat-tests/src/differential compat-tests/recorded compat-tests/deviations compat-tests/java compat-tests/javascript compat-tests/python",
        minutes: 10,
        steps: &[
            Run(&["compat run"]),
            Run(&["compat run --three-nodes", "compat differential --seed SEED --requests 6000"]),
        ],
    },
    Part {
        name: "operating",
        when: When::Changed,
        tools: &[
            Librdkafka, Kcat, Curl, Faults, Kafka, Kafka3, Clients, Telegraf, Chromium, Oidc, Prometheus, Kerberos,
            Root, Shm, Time,
        ],
        input: Optimised,
        covers: "protocol/src/definitions broker/node/server broker/src broker/clients/console broker/clients/doctor broker/base/metrics broker/base/http broker/clients/client broker/clients/tools broker/clients/rebalance \
                 broker/base/sasl broker/logic/registry broker/tests/operations broker/tests/tls compat-tests/src/guides compat-tests/src/bench compat-tests/c/ \
                 compat-tests/javascript/identity_provider",
        minutes: 20,
        steps: &[Call("the tests that `cargo test` ignores", steps::ignored_tests), Run(&["compat guides --all"])],
    },
    Part {
        name: "faults",
        when: When::Changed,
        tools: &[Librdkafka, Faults, Kafka],
        input: Optimised,
        covers: "broker/storage broker/logic/partition-core broker/logic/integrity broker/node/replica broker/node/server broker/logic/coordinator broker/logic/share controller \
                 compat-tests/src/testbed compat-tests/src/cluster_faults compat-tests/src/faults compat-tests/src/crash \
                 compat-tests/src/soak compat-tests/src/copiers compat-tests/src/distant compat-tests/src/full_cluster \
                 compat-tests/src/reassignments compat-tests/src/share_failover compat-tests/src/streams_failover",
        minutes: 30,
        steps: &[
            Run(&[
                "compat cluster-faults --rounds 4",
                "compat cluster-faults --rounds 4 --faults 1",
                "compat cluster-faults --tiered --rounds 4",
                "compat cluster-faults --tables --rounds 2",
                "compat cluster-faults --groups --rounds 4",
                "compat cluster-faults --tables --tiered --faults 1 --rounds 1",
                "compat cluster-faults --damage --tiered --rounds 3",
                "compat cluster-faults --damage --groups --rounds 1",
                "compat reassignments",
                "compat soak --minutes 3",
                "compat distant --seconds 30",
                "compat copiers --reassignments 12",
                "compat share-failover --rounds 3",
                "compat streams-failover",
                "simulate-nodes --seeds 5",
                "simulate-nodes --seeds 36 --only outage-table",
            ]),
            // Not beside the clusters: their copies of the mounts would keep a disk that has lost its power.
            Run(&[
                "compat faults --rounds 5",
                "compat full-cluster",
                "compat crash-groups --rounds 25",
                "compat crash --rounds 50",
            ]),
        ],
    },
    Part {
        name: "planted",
        when: When::Changed,
        tools: planted::TOOLS,
        input: Source,
        covers: "broker/storage broker/logic/partition-core broker/logic/integrity broker/logic/mirror broker/node/replica broker/node/server broker/testing broker/tests/replication controller \
                 compat-tests/src/faults compat-tests/src/crash compat-tests/src/moving compat-tests/src/mirroring xtask/planted xtask/src/planted",
        minutes: 30,
        steps: &[Call("planted bugs", |gate, _| planted::find(gate, "", ""))],
    },
    Part {
        name: "moving",
        when: When::Changed,
        tools: &[Librdkafka, Kafka, Kafka3, OldKafkas],
        input: TestBuild,
        covers: "broker/logic/adoption broker/base/zookeeper broker/storage broker/logic/coordinator broker/node/server broker/src/cli controller \
                 compat-tests/src/moving compat-tests/src/zookeeper compat-tests/java",
        minutes: 25,
        steps: &[Run(&["compat moving --all", "compat zookeeper"])],
    },
    Part {
        name: "joining",
        when: When::Changed,
        tools: &[Librdkafka, Kcat, Kafka, Kafka3],
        input: TestBuild,
        covers: "protocol broker/logic/adoption broker/logic/partition-core broker/logic/coordinator broker/node broker/testing/sim-nodes controller \
                 compat-tests/src/moving compat-tests/src/cluster_faults compat-tests/src/testbed compat-tests/src/guides \
                 compat-tests/src/scenarios compat-tests/java",
        minutes: 45,
        steps: &[
            Run(&["compat joining"]),
            Run(&["compat joining-guide"]),
            Run(&["simulate-nodes --joined --seeds 20"]),
            Run(&["compat run --joined --jobs 2 --only acls/,alter_configs/,authorization/,create_,delete_topics/,\
                   elect_leaders/,metadata/,quotas/,scram_credentials/,transactions/ --skip authorization/controller"]),
            Run(&["compat cluster-faults --joined --rounds 2"]),
            Run(&["compat cluster-faults --joined --groups --rounds 2"]),
        ],
    },
    Part {
        name: "upgrades",
        when: When::Changed,
        tools: &[Librdkafka, Kafka],
        input: Optimised,
        covers: "protocol broker/storage broker/logic/partition-core broker/logic/integrity broker/node/replica broker/node/server broker/logic/coordinator controller \
                 broker/logic/mirror xtask/src/alone compat-tests/src/mirroring/upgrade compat-tests/src/upgrade compat-tests/src/reassignments compat-tests/src/testbed",
        minutes: 35,
        steps: &[Call("rolling upgrades from earlier commits, and back", steps::upgrades)],
    },
    Part {
        name: "mirroring",
        when: When::Changed,
        tools: &[Librdkafka, Curl, Faults, Kafka, Kafka3, OldKafkas, FranzGo],
        input: Optimised,
        covers: "broker/logic/mirror broker/node/server/src/mirror broker/node/replica broker/storage broker/clients/tools broker/clients/client controller/metadata \
                 compat-tests/src/mirroring compat-tests/go compat-tests/java",
        minutes: 30,
        steps: &[Run(&["compat mirroring --all", "simulate-nodes --mirror --seeds 2 --seed SEED"])],
    },
    Part {
        name: "tiering",
        when: When::Changed,
        tools: &[Librdkafka, Kafka, Seaweedfs, Emulators],
        input: TestBuild,
        covers: "broker/logic/tier broker/base/object-store broker/node/replica broker/storage compat-tests/src/tiering",
        minutes: 5,
        steps: &[Run(&[
            "compat tiering --all",
            "compat tiering --all --store azure",
            "compat tiering --all --store gcs",
        ])],
    },
    Part {
        name: "schemas",
        when: When::Changed,
        tools: &[Librdkafka, Kafka, SchemaClients, FranzGo],
        input: TestBuild,
        covers: "broker/logic/schema broker/logic/registry broker/src/registry broker/src/port_keys broker/node/server/src/registry broker/clients/client broker/base/http \
                 compat-tests/src/schemas compat-tests/schemas compat-tests/go compat-tests/java compat-tests/python",
        minutes: 5,
        steps: &[Run(&["compat schemas --all"])],
    },
    Part {
        name: "applications",
        when: When::Changed,
        tools: &[Librdkafka, Kafka, Applications],
        input: TestBuild,
        covers: "protocol broker/node/server broker/logic/coordinator broker/logic/partition-core broker/logic/integrity broker/node/replica broker/storage controller \
                 compat-tests/src/applications compat-tests/src/testbed compat-tests/applications",
        minutes: 5,
        steps: &[Run(&["compat applications"])],
    },
    Part {
        name: "kubernetes",
        when: When::Changed,
        tools: &[Librdkafka, Kcat, Faults, Kubernetes],
        input: TestBuild,
        covers: "docker broker/src broker/node/config compat-tests/src/kubernetes",
        minutes: 15,
        steps: &[Run(&["compat kubernetes --all"])],
    },
    Part {
        name: "laptops",
        when: When::Changed,
        tools: &[Librdkafka, Wrappers, Apple],
        input: TestBuild,
        covers: "broker controller protocol xtask/packaging xtask/src/release/wrappers xtask/src/parts/laptops",
        minutes: 20,
        steps: &[
            Call("the wheel and the npm packages", laptops::packages),
            Call("the portable side on Linux", laptops::portable),
            Call("the types for macOS", laptops::apple),
        ],
    },
    Part {
        name: "kafka-tests",
        when: When::Changed,
        tools: &[Librdkafka, KafkaTests, Root],
        input: TestBuild,
        covers: "protocol broker/node/server broker/logic/coordinator broker/logic/share broker/node/replica broker/node/config controller/metadata \
                 compat-tests/kafka-tests xtask/src/kafka_tests",
        minutes: 25,
        steps: &[Run(&["xtask kafka-tests"])],
    },
    Part {
        name: "sources",
        when: When::Changed,
        tools: &[Librdkafka, Kafka, Kafka3, Actionlint, Mdbook],
        input: Source,
        covers: "broker controller protocol compat-tests xtask .github",
        minutes: 15,
        steps: &[Call(
            "the documentation, the site, other builds, the workflows and Kafka's definitions",
            steps::sources,
        )],
    },
    Part {
        name: "search",
        when: When::Nightly,
        tools: &[Librdkafka, Faults, Kafka, Seaweedfs],
        input: Optimised,
        covers: PRODUCT,
        minutes: 55,
        steps: &[
            Run(&[
                "simulate-nodes --seeds 40 --seed SEED",
                "simulate-nodes --mirror --seeds 20 --seed SEED",
                "simulate --seeds 1000 --seed SEED",
            ]),
            Run(&[
                "compat cluster-faults --rounds 2",
                "compat cluster-faults --tiered --groups --rounds 2",
                "compat cluster-faults --tables --rounds 1",
                "compat cluster-faults --damage --tiered --rounds 1",
                "compat tiering",
                "compat moving --only stale-and-interrupted",
                "compat copiers --reassignments 12",
                "compat differential",
            ]),
            Run(&["compat faults --rounds 5", "compat crash-groups --rounds 25", "compat crash --rounds 50"]),
            Call("the property tests", steps::unit_tests),
            Run(&["xtask fuzz --seconds 30"]),
        ],
    },
    Part {
        name: "build-amd64",
        when: When::Build,
        tools: &[Librdkafka, Kcat, Compilers],
        input: Source,
        covers: "broker controller protocol config xtask/src/pgo",
        minutes: 70,
        steps: &[Call("the trained build for amd64", steps::build_amd64)],
    },
    Part {
        name: "build-arm64",
        when: When::Build,
        tools: &[Compilers],
        input: Source,
        covers: PRODUCT,
        minutes: 35,
        steps: &[Call("the build for arm64", steps::build_arm64)],
    },
    Part {
        name: "package",
        when: When::Release,
        tools: &[Librdkafka, Kcat, Curl, Faults, Kafka, Kafka3, Clients, Telegraf, Oidc, Containers, Compilers, Root],
        input: Release,
        covers: "broker controller protocol config docker compat-tests/containers xtask/packaging xtask/src/release \
                 xtask/src/package",
        minutes: 30,
        steps: &[
            Call("the files of the release", steps::files_of_release),
            Call("rolling upgrades to the released binary", steps::upgrades),
            Run(&["compat guides --all"]),
        ],
    },
    Part {
        name: "arm64",
        when: When::Release,
        tools: &[Librdkafka, Kcat, Curl, Kafka, Kafka3, Clients, Telegraf, Compilers],
        input: Release,
        covers: "broker controller protocol config xtask/src/arm64 compat-tests/c/emulated_mincore.c",
        minutes: 45,
        steps: &[Call("the build for arm64 in an emulator", steps::emulated)],
    },
];

pub(crate) const GATE: Part = Part {
    name: "gate",
    when: When::Commit,
    tools: test::TOOLS,
    input: TestBuild,
    covers: "",
    minutes: 30,
    steps: &[Call("format and lints", test::lints), Call("the scenarios", test::run)],
};
