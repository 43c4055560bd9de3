# Alerts for Prometheus about servers that it scrapes as the job `hearth`, or as pods with the label `app: hearth`.
# docs/reference/alerts.md says what each means and what to do; docs/reference/metrics.md describes the metrics.
groups:
  - name: hearth
    rules:
      - alert: HearthClusterUnhealthy
        expr: min by (job) (hearth_cluster_healthy) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster is not healthy; nsctl cluster health says why"

      - alert: HearthNoVoterMayFail
        expr: count by (job) (hearth_cluster_may_fail == 0 and hearth_cluster_healthy == 1) >= 3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The cluster would not survive the failure of a voter; nsctl cluster health says why"

      - alert: HearthNodeDown
        expr: up{job="hearth"} == 0 or up{app="hearth"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"

      # A node that does not answer has no series that could be 0.
      - alert: HearthNoNodeReady
        expr: absent(hearth_ready == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No node of the name server is ready"

      - alert: HearthNotReady
        expr: hearth_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} can serve neither registrations nor reliable lookups"

      - alert: HearthWritesFail
        expr: sum by (instance, reason) (rate(hearth_failed_writes_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Registrations at {{ $labels.instance }} fail: {{ $labels.reason }}"

      - alert: HearthStatesDiffer
        expr: hearth_alarms{source="divergence"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports that the nodes do not hold the same names"

      - alert: HearthTwoRegistries
        expr: hearth_alarms{source="registry"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has met a node of another registry"

      - alert: HearthMembersDiffer
        expr: max by (host, setting) (hearth_member_differs) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.host }} differs from the other members in {{ $labels.setting }}"

      - alert: HearthFloatingAddressHolders
        expr: sum by (address) (hearth_floating_address_held) != 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The floating address {{ $labels.address }} has {{ $value }} holders"

      - alert: HearthFloatingAddressImpaired
        expr: hearth_alarms{source="floating"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot take the floating address, or sees no single holder"

      - alert: HearthNodeIsACopy
        expr: hearth_alarms{source="members"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a node that has gone back in time, or runs twice"

      - alert: HearthDiskNearlyFull
        expr: hearth_alarms{source="disk"} > 0
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full or failing"

      - alert: HearthDiskFillsUp
        expr: predict_linear(hearth_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"

      - alert: HearthBackupOverdue
        expr: hearth_alarms{source="backups"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no recent snapshot, or lacks the names of its last one"

      - alert: HearthAuditLogFails
        expr: hearth_alarms{source="audit"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log"

      - alert: HearthCertificateEnds
        expr: hearth_alarms{source="certificates"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 30 days, has expired, or is unfit for its use"

      - alert: HearthCertificateExpires
        expr: min by (instance) (hearth_certificate_expiry_timestamp_seconds) - time() < 7 * 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 7 days, or has expired"

      - alert: HearthNodeLags
        expr: max by (node) (hearth_raft_peer_lag_entries) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is {{ $value }} log entries behind"

      - alert: HearthLeaderChangesOften
        expr: max(increase(hearth_raft_leader_changes_total[1h])) > 5
        labels: {severity: warning}
        annotations:
          summary: "The leader changed {{ $value | humanize }} times within an hour"

      - alert: HearthSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(hearth_log_sync_duration_seconds_bucket[5m]))) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} to make a registration durable"

      - alert: HearthSlowLookups
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(hearth_request_duration_seconds_bucket{group="lookup"}[5m]))) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Lookups at {{ $labels.instance }} take {{ $value | humanizeDuration }}"

      - alert: HearthClientsRefused
        expr: sum by (instance, reason) (rate(hearth_connections_refused_total{reason=~"full|address_share"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients: {{ $labels.reason }}"

      - alert: HearthAutocleanWaits
        expr: hearth_autoclean_guard_active == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches few of the registered programs, and delays the removal of names"

      - alert: HearthDaemonsUnhealthy
        expr: max(hearth_health_unhealthy_daemons) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Daemons behind registered names that fail their health checks: {{ $value }}"

      - alert: HearthHealthChecksImpaired
        expr: hearth_alarms{source="health"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that the health of names may be wrong"
