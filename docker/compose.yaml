# One node for applications on this machine (localhost:9092) and in this compose project (kafka:19092):
#   docker compose -f docker/compose.yaml up
services:
  kafka:
    build:
      context: ..
      dockerfile: docker/Dockerfile
    ports:
      - "9092:9092"
    environment:
      KAFKA_LISTENERS: INTERNAL://:19092,EXTERNAL://:9092
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://kafka:19092,EXTERNAL://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: INTERNAL
    volumes:
      - data:/var/lib/kafka/data
    read_only: true
    stop_grace_period: 30s

volumes:
  data:
