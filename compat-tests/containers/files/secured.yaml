# SASL over TLS, with the variables of bitnami's image and with those of Apache's and Confluent's.
services:
  bitnami:
    image: milena
    healthcheck: {interval: 1s}
    ports: ["19091:9092"]
    volumes: ["~/secrets:/opt/bitnami/kafka/config/certs:ro"]
    environment:
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@bitnami:9093
      KAFKA_CFG_LISTENERS: SASL_SSL://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: SASL_SSL://localhost:19091
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_INTER_BROKER_LISTENER_NAME: SASL_SSL
      KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL: PLAIN
      KAFKA_CFG_SASL_MECHANISM_INTER_BROKER_PROTOCOL: PLAIN
      KAFKA_CLIENT_USERS: bob,alice
      KAFKA_CLIENT_PASSWORDS: builder,wonderland
      KAFKA_CONTROLLER_PASSWORD: changeit
      KAFKA_INTER_BROKER_USER: broker
      KAFKA_INTER_BROKER_PASSWORD_FILE: /opt/bitnami/kafka/config/certs/credentials
      KAFKA_TLS_TYPE: PEM
  apache:
    image: milena
    healthcheck: {interval: 1s}
    ports: ["19092:19092"]
    volumes: ["~/secrets:/etc/kafka/secrets:ro"]
    environment:
      KAFKA_ADVERTISED_LISTENERS: SASL_SSL://localhost:19092,PLAINTEXT://apache:9092
      KAFKA_SASL_ENABLED_MECHANISMS: PLAIN
      KAFKA_OPTS: -Djava.security.auth.login.config=/etc/kafka/secrets/jaas.conf
      KAFKA_SSL_KEYSTORE_FILENAME: keystore.p12
      KAFKA_SSL_KEYSTORE_CREDENTIALS: credentials
      KAFKA_SSL_KEY_CREDENTIALS: credentials
