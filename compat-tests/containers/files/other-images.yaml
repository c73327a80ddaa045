# A node as people write it for each of four images.
x-node: &node
  image: milena
  healthcheck: {interval: 1s}

services:
  bitnami:
    <<: *node
    container_name: bitnami
    user: "1001"
    entrypoint: /opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh
    ports: ["19091:9092"]
    volumes: ["bitnami:/bitnami"]
    environment:
      ALLOW_PLAINTEXT_LISTENER: "yes"
      KAFKA_ENABLE_KRAFT: "yes"
      KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
      KAFKA_INITIAL_CONTROLLERS: 0@bitnami:9093:JEXY6aqzQY-32P5TStzaFg
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://localhost:19091
      KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: bitnami:9093
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
  wurstmeister:
    <<: *node
    container_name: wurstmeister
    command: start-kafka.sh
    ports: ["19092:19092"]
    volumes: ["wurstmeister:/kafka", "/var/run/docker.sock:/var/run/docker.sock"]
    environment:
      BROKER_ID_COMMAND: echo kafka-7 | awk -F- '{print $$2}'
      KAFKA_PORT: 19092
      KAFKA_ADVERTISED_HOST_NAME: localhost
      KAFKA_CREATE_TOPICS: orders:1:1,prices:3:1:compact
      KAFKA_ZOOKEEPER_CONNECT: localhost:2181
  confluent:
    <<: *node
    container_name: confluent
    command: /etc/confluent/docker/run
    read_only: true
    ports: ["19093:9092"]
    environment:
      CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@confluent:29093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://confluent:29092,CONTROLLER://confluent:29093,HOST://0.0.0.0:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://confluent:29092,HOST://localhost:19093
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
      KAFKA_JMX_PORT: 9101
  # It formats with an id of its own, as Testcontainers for Go does.
  confluent-local:
    <<: *node
    container_name: confluent-local
    command:
      - bash
      - -ec
      - |
        cd /etc/confluent/docker
        echo 'kafka-storage format -t "$$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' >> configure
        ./configure
        ./launch
    ports: ["19094:9092"]
    environment:
      CLUSTER_ID: test-cluster
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:29093
      KAFKA_LISTENERS: PLAINTEXT://localhost:29092,CONTROLLER://localhost:29093,PLAINTEXT_HOST://0.0.0.0:9092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:29092,PLAINTEXT_HOST://localhost:19094

volumes:
  bitnami:
  wurstmeister:
