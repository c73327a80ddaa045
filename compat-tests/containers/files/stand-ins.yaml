# In the place of the images of docs/guides/compose that cannot be pulled: Apache ZooKeeper from its jars on this
# machine's JVM, and nothing for kafka-ui, whose calls KafkaUi.java makes.
x-zookeeper: &zookeeper
  image: clean-debian
  init: true
  volumes: ["$JDK:$JDK:ro", "$JDK_CONFIG:$JDK_CONFIG:ro", "$MILENA_TOOLS/kafka-3.9.1/libs:/libs:ro"]
  command:
    - bash
    - -ec
    - |
      echo $$ZOO_MY_ID >/tmp/myid
      printf '%s\n' dataDir=/tmp initLimit=30 syncLimit=30 admin.enableServer=false $$ZOO_SERVERS >/zoo.cfg
      exec $JDK/bin/java -XX:TieredStopAtLevel=1 -cp '/libs/*' org.apache.zookeeper.server.quorum.QuorumPeerMain /zoo.cfg

# On a busy machine these JVMs take longer to start than brokers wait by default.
x-patient: &patient
  environment: {KAFKA_ZOOKEEPER_CONNECTION_TIMEOUT_MS: 120000}

services:
  kafka1: *patient
  kafka2: *patient
  kafka3: *patient
  zk1: *zookeeper
  zk2: *zookeeper
  zk3: *zookeeper
  kafka-ui:
    image: clean-debian
    command: "true"
