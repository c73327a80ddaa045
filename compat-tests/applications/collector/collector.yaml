# Copies "input" to "output" at least once: an offset is committed only after all in-sync replicas have the copy.
receivers:
  kafka:
    brokers: ${env:BROKERS}
    logs: {topics: [input], encoding: raw}
    initial_offset: earliest
    message_marking: {after: true}

exporters:
  kafka:
    brokers: ${env:BROKERS}
    logs: {topic: output, encoding: raw}
    record_partitioner: {round_robin: {}}
    producer: {required_acks: -1, linger: 0s}
    sending_queue: {enabled: false}

service:
  pipelines:
    logs: {receivers: [kafka], exporters: [kafka]}
  # The Collector would serve its own metrics on a fixed port.
  telemetry:
    metrics: {level: none}
