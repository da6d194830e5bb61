# Prometheus alerting rules for granary. In prometheus.yml, add this file to rule_files, and add the nodes to
# scrape_configs as the job "granary".
groups:
  - name: granary
    rules:
      - alert: GranaryNodeDown
        expr: up{job="granary"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is offline. One more failure may make the cluster unavailable."
      - alert: GranaryNotReady
        expr: granary_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is running but not ready to serve requests: see granary status."
      - alert: GranaryNoQuorum
        expr: sum by (operation) (rate(granary_quorum_failures_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Requests ({{ $labels.operation }}) cannot reach a quorum: see granary status for the affected nodes."
      - alert: GranaryErrors
        expr: >-
          sum(rate(granary_s3_requests_total{status=~"5.."}[10m])) / sum(rate(granary_s3_requests_total[10m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of S3 requests fail with a server error: see the log."
      - alert: GranaryPartitionsDegraded
        expr: max(granary_partitions_degraded) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have too few replicas: see granary status."
      - alert: GranaryLockedDataAtRisk
        expr: max(granary_admin_requests_delayed) > 0
        labels: {severity: critical}
        annotations:
          summary: "A token requested adding a node or reducing replicas: see granary object-lock status."
      - alert: GranaryObjectsUnreadable
        expr: max(granary_verify_unreadable_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects had no reachable intact replica: list them with granary verify --last."
      - alert: GranaryFullSoon
        expr: granary_node_days_left > 0 and granary_node_days_left <= 14
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will be full within {{ $value }} days: see granary usage."
      - alert: GranaryLowFreeSpace
        expr: granary_node_free_bytes / (granary_node_free_bytes + granary_node_used_bytes) <= 0.15
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has only {{ $value | humanizePercentage }} free space: add capacity."
      - alert: GranaryDiskFailure
        expr: granary_disk_failures_total > 0 or granary_disk_failed_syncs_total > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk on {{ $labels.instance }} has failed. This alert clears when the node restarts."
      - alert: GranaryDataCorruption
        expr: granary_block_corrupt_total > 0 or granary_table_unreadable_rows_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found corrupt data and is repairing it from other nodes: check the disk."
      - alert: GranaryDiskReadErrors
        expr: granary_disk_read_errors_total > 0
        labels: {severity: warning}
        annotations:
          summary: "A disk on {{ $labels.instance }} has failed reads: check its cable, and copy it if that recurs."
      - alert: GranaryClockOffset
        expr: abs(granary_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}: check NTP."
      - alert: GranarySlowRequests
        expr: sum by (instance, cause) (rate(granary_slow_requests_total{cause=~"queue|blocks|commit|metadata"}[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Requests to {{ $labels.instance }} are slow ({{ $labels.cause }}): search its log for slow request."
      - alert: GranaryJobBlocked
        expr: granary_job_blocked == 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.name }} on {{ $labels.instance }} is blocked: see granary job list."
      - alert: GranaryReplicationLag
        expr: max by (bucket) (granary_replication_lag_seconds) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replication of bucket {{ $labels.bucket }} is {{ $value | humanizeDuration }} behind."
      - alert: GranaryInternalError
        expr: granary_panics_total > 0 or granary_worker_restarts_total > 0 or granary_assertion_failures_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} hit a bug in granary: please report it with the log."
