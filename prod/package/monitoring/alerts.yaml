# Alerts of Prometheus for granary. To use them, name this file in prometheus.yml below rule_files, and the nodes
# below scrape_configs as the job "granary".
groups:
  - name: granary
    rules:
      - alert: GranaryNodeDown
        expr: up{job="granary"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer. Until it is back, one more failure may stop the cluster."
      - alert: GranaryNotReady
        expr: granary_ready == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} runs, and serves nothing: granary status says what is missing."
      - alert: GranaryNoQuorum
        expr: sum by (op) (rate(granary_quorum_failures_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Requests fail ({{ $labels.op }}), because too few replicas answer: granary status names the nodes."
      - alert: GranaryErrors
        expr: >-
          sum(rate(granary_s3_requests_total{status=~"5.."}[10m])) / sum(rate(granary_s3_requests_total[10m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the S3 requests fail: the log has a line about each."
      - alert: GranaryCopiesLacking
        expr: max(granary_partitions_degraded) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have fewer copies than wanted: see granary status."
      - alert: GranaryLockedDataAtRisk
        expr: max(granary_admin_requests_delayed) > 0
        labels: {severity: critical}
        annotations:
          summary: "A token has asked to admit a machine or reduce copies: see granary object-lock status."
      - alert: GranaryObjectsUnreadable
        expr: max(granary_verify_unreadable_objects) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} objects had no whole copy in reach: granary verify --last names them."
      - alert: GranaryFullSoon
        expr: granary_node_days_left > 0 and granary_node_days_left <= 14
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will be full within {{ $value }} days: see granary usage."
      - alert: GranaryDiskFillsUp
        expr: granary_node_free_bytes / (granary_node_free_bytes + granary_node_used_bytes) <= 0.15
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its space left: add capacity."
      - alert: GranaryDiskFails
        expr: granary_disk_failures_total > 0 or granary_disk_failed_syncs_total > 0
        labels: {severity: critical}
        annotations:
          summary: "A disk of {{ $labels.instance }} fails. This alert ends when the node starts again."
      - alert: GranaryDamage
        expr: granary_block_damaged_total > 0 or granary_table_unreadable_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found damaged data, and repairs it from other nodes: check the disk."
      - alert: GranaryClock
        expr: abs(granary_clock_offset_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs by {{ $value | humanizeDuration }}: check NTP."
      - alert: GranaryJobBlocked
        expr: granary_job_blocked == 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The job {{ $labels.job }} of {{ $labels.instance }} makes no progress: granary job list says why."
      - alert: GranaryCopyLate
        expr: max by (bucket) (granary_copy_lag_seconds) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The copy of {{ $labels.bucket }} is {{ $value | humanizeDuration }} behind."
      - alert: GranaryDefect
        expr: granary_panics_total > 0 or granary_worker_restarts_total > 0 or granary_always_violated_total > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} found a defect in granary: please report what its log says."
