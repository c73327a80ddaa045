#!/bin/bash
# The command of a Kafka pod under Strimzi (docs/kubernetes.md). It formats new volumes, and deletes nothing.
set -e
config=$KAFKA_HOME/custom-config
export KAFKA_OPTS="${KAFKA_OPTS:-} ${STRIMZI_JAVA_SYSTEM_PROPERTIES:-}"
if [ "${KAFKA_JMX_EXPORTER_ENABLED:-}" = true ]; then
    KAFKA_OPTS+=" -javaagent:jmx_prometheus_javaagent.jar=9404:$config/metrics-config.json"
fi
# The node would read these variables of the operator as configuration keys.
unset KAFKA_JMX_EXPORTER_ENABLED KAFKA_CLUSTER_NAME

milena storage format --ignore-formatted --config="$config/server.config" \
    --cluster-id="$(<"$config/cluster.id")" --release-version="$(<"$config/metadata.version")"
exec milena "$config/server.config"
