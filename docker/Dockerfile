# One image that replaces apache/kafka, cp-kafka, confluent-local, bitnami/kafka and wurstmeister/kafka
# (docs/containers.md). Build it from the root of the repository:
#   docker build -f docker/Dockerfile -t milena .
#   docker run -p 9092:9092 milena
ARG RUST=rust:1.95-slim-bookworm
ARG DEBIAN=debian:bookworm-slim

# If docker/milena exists, that binary is used and nothing is compiled.
FROM ${RUST} AS build
WORKDIR /milena
COPY . .
RUN [ -f docker/milena ] || { cargo build --profile dist --locked && strip -o docker/milena target/dist/milena; }

FROM ${DEBIAN} AS assemble
ARG PACKAGES="busybox ca-certificates netcat-openbsd"
RUN dpkg -s $PACKAGES >/dev/null 2>&1 || { apt-get update && apt-get install -y --no-install-recommends $PACKAGES; }
COPY --from=build /milena/docker /docker
RUN bash /docker/assemble.sh /image

FROM scratch
COPY --from=assemble /image /
ENV PATH=/usr/local/bin:/usr/bin KAFKA_HOME=/opt/kafka MILENA_HEALTH_SOCKET=/dev/shm/milena-health
WORKDIR /opt/kafka
EXPOSE 9092
VOLUME /var/lib/kafka/data
HEALTHCHECK --interval=5s --start-period=5m CMD ["milena", "health"]
CMD ["/etc/kafka/docker/run"]
# With the group of a mounted docker.sock, the broker can read its published port there.
ARG GROUP=0
USER 1000:${GROUP}
