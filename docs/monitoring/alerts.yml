# Alert rules for Prometheus. Each cluster needs a job of its own.
groups:
  - name: milena
    rules:
      - alert: MilenaNodeDown
        expr: up == 0 and on (job) max_over_time(milena_build_info[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach {{ $labels.instance }}."
          action: "Read the end of the node's log, and start the node again. Do not stop another node until it is back."
      - alert: MilenaNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "There is no active controller, so topics cannot be changed and partitions cannot get new leaders."
          action: "Start controllers until a majority of the voters is running. If their disks are lost, follow docs/recovery.md."
      - alert: MilenaPartitionsOffline
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader."
          action: "Run milena topics --describe --unavailable-partitions, and start a broker that has a replica."
      - alert: MilenaBelowMinIsr
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have too few in-sync replicas, and reject producers with acks=all."
          action: "Run milena topics --describe --under-min-isr-partitions, and start the brokers that are missing from the ISR."
      - alert: MilenaUnderReplicated
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have a replica that is not in sync."
          action: "Run milena doctor to find the broker. Start that broker, or check its disk and its network."
      - alert: MilenaUncleanElection
        expr: max by (job) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m])) > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "A replica that was not in sync has become a leader. Records may be lost."
          action: "Find out whether producers must resend records. Set unclean.leader.election.enable=false for topics where data loss is worse than downtime."
      - alert: MilenaLogDirOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A log dir of {{ $labels.instance }} has failed."
          action: "The node's log has the error. Repair or replace the disk, and restart the node (docs/recovery.md)."
      - alert: MilenaDiskAlmostFull
        expr: milena_log_dir_free_bytes / milena_log_dir_capacity_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.path }} on {{ $labels.instance }} is more than 90 % full."
          action: "Lower retention.ms of the largest topics (local.retention.ms of a tiered one), enlarge the disk, or add a broker and run milena rebalance."
      - alert: MilenaRemoteStoreFails
        expr: milena_remote_store_up == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use remote storage. Remote records cannot be read, and the local disks are filling up."
          action: "Run milena doctor to see the cause: wrong credentials, a missing bucket, or no response (docs/tiering.md)."
      - alert: MilenaPartitionUnsound
        expr: milena_unsound_partitions > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions on {{ $labels.instance }} have unrepaired corruption, or replicas that differ."
          action: "Run milena doctor to see the partitions, the offsets and the repair steps (docs/recovery.md#corrupt-replicas)."
      - alert: MilenaDiskNeedsRepairs
        expr: milena_log_dir_recent_repairs >= 3
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} has needed {{ $value }} repairs in 30 days."
          action: "Check the disk, the disk controller and the machine's memory, and replace the faulty part (docs/recovery.md#replace-a-node-or-its-disk)."
      - alert: MilenaCertificateExpires
        expr: milena_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires within 14 days."
          action: "Replace the keystore. The node needs no restart (docs/tls.md)."
      - alert: MilenaClientsRefused
        expr: sum by (job, kind) (rate(milena_refusals_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Brokers keep rejecting clients ({{ $labels.kind }})."
          action: "Run milena doctor, or open the console's Clients page, to see each client and the reason."
      - alert: MilenaGroupFallsBehind
        expr: kafka_consumergroup_lag_sum > 10000 and delta(kafka_consumergroup_lag_sum[10m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The lag of {{ $labels.consumergroup }} on {{ $labels.topic }} is {{ $value }} and growing."
          action: "Run milena consumer-groups --describe (or share-groups, or streams-groups) to see whether the group has members. Start or add consumers before retention deletes the records."
      - alert: MilenaMirrorFailed
        expr: max by (job, mirror) (milena_mirror_topics{state="FAILED"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} topics of the mirror {{ $labels.mirror }} have failed, and are no longer copied."
          action: "Run milena doctor to see each topic and the reason (docs/mirroring.md)."
      - alert: MilenaMirrorLateRecords
        expr: sum by (job, mirror, topic) (milena_mirror_late_records) > 0
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The source of the mirror {{ $labels.mirror }} received {{ $value }} records in {{ $labels.topic }} after the cutover."
          action: "Find the producer that still writes to the source, and point it at this cluster. Send these records again if you need them."
      - alert: MilenaMirrorTrouble
        expr: sum by (job, mirror) (milena_mirror_troubles) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} gets errors while it copies from the source cluster."
          action: "Run milena doctor to see the cause, such as a lost connection, a wrong password or a missing ACL."
      - alert: MilenaMirrorLagUnknown
        expr: sum by (job, mirror) (milena_mirror_unknown_lag_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} does not know the lag of {{ $value }} partitions."
          action: "Check that the source cluster is running, and that every broker of this cluster can reach the source brokers."
      - alert: MilenaMirrorFallsBehind
        expr: max by (job, mirror, topic) (milena_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} is {{ $value }} seconds behind in {{ $labels.topic }}."
          action: "Wait if this is the initial copy. Otherwise resume the topic if it is paused, or raise the mirror's throttled rate, its fetchers or its quota at the source."
  # Scrape milena backup run --metrics-listener in a job of its own.
  - name: milena-backup
    rules:
      - alert: MilenaBackupDown
        expr: max by (job) (max_over_time(milena_backup_interval_seconds[7d])) unless on (job) milena_backup_interval_seconds
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.job }} does not run, or Prometheus cannot reach it."
          action: "Read the end of its output, and start it again. It continues from its newest point."
      - alert: MilenaBackupOld
        expr: milena_backup_newest_point_age_seconds > 2 * milena_backup_interval_seconds + 600
        for: 0m
        labels: {severity: critical}
        annotations:
          summary: "The newest point of the backup {{ $labels.job }} is {{ $value }} seconds old."
          action: "Wait if this is the first copy. Otherwise read the backup's output, which names the error (docs/backup.md)."
      - alert: MilenaBackupEmpty
        expr: milena_backup_topics == 0
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.job }} has no point, or its newest point has no topic."
          action: "Wait if this is the first copy. Otherwise check --topics, and the backup's permission Describe on the topics."
      - alert: MilenaBackupStalePartitions
        expr: milena_backup_stale_partitions > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.job }} does not save the new records of {{ $value }} partitions."
          action: "Read the backup's output, which names the partitions and the reason, such as a missing leader or ACL."
      - alert: MilenaBackupLostOffsets
        expr: milena_backup_lost_offsets > 0
        for: 0m
        labels: {severity: warning}
        annotations:
          summary: "The source deleted {{ $value }} offsets before the backup {{ $labels.job }} saved them."
          action: "Find the topic in the backup's output. Raise its retention, or make points more often."
