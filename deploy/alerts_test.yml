# Cases for the alerts: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a node that is gone for minutes is reported, and a healthy cluster is not
    interval: 1m
    input_series:
      - {series: 'up{job="hearth", instance="alpha:9093"}', values: "1x20"}
      - {series: 'up{job="hearth", instance="beta:9093"}', values: "1x5 0x14"}
      - {series: 'hearth_ready{instance="alpha:9093"}', values: "1x20"}
      - {series: 'hearth_failed_writes_total{instance="alpha:9093", reason="no_quorum"}', values: "0x20"}
    alert_rule_test:
      - {eval_time: 7m, alertname: HearthNodeDown, exp_alerts: []}
      - eval_time: 9m
        alertname: HearthNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: hearth, instance: "beta:9093"}
            exp_annotations: {summary: "beta:9093 does not answer"}
      - {eval_time: 20m, alertname: HearthNotReady, exp_alerts: []}
      - {eval_time: 20m, alertname: HearthNoNodeReady, exp_alerts: []}
      - {eval_time: 20m, alertname: HearthWritesFail, exp_alerts: []}

  - name: it is critical if all nodes are gone, also as pods under a common job
    interval: 1m
    input_series:
      - {series: 'up{job="kubernetes-pods", app="hearth", instance="10.0.0.1:9093"}', values: "1x5 0x14"}
      - {series: 'up{job="kubernetes-pods", app="other", instance="10.0.0.2:80"}', values: "0x20"}
      - {series: 'hearth_ready{job="kubernetes-pods", app="hearth", instance="10.0.0.1:9093"}', values: "1x5 stale"}
    alert_rule_test:
      - {eval_time: 5m, alertname: HearthNoNodeReady, exp_alerts: []}
      - eval_time: 9m
        alertname: HearthNoNodeReady
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "No node of the name server is ready"}
      - eval_time: 9m
        alertname: HearthNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: kubernetes-pods, app: hearth, instance: "10.0.0.1:9093"}
            exp_annotations: {summary: "10.0.0.1:9093 does not answer"}

  - name: the lag of a member is the one that the present leader knows
    interval: 1m
    input_series:
      - {series: 'hearth_raft_peer_lag_entries{instance="alpha:9093", node="3"}', values: "20000x30"}
      - {series: 'hearth_raft_peer_lag_entries{instance="alpha:9093", node="2"}', values: "3x30"}
    alert_rule_test:
      - eval_time: 15m
        alertname: HearthNodeLags
        exp_alerts:
          - exp_labels: {severity: warning, node: "3"}
            exp_annotations: {summary: "Node 3 is 20000 log entries behind"}

  - name: a disk that loses 1 GB an hour is full within a day
    interval: 1h
    input_series:
      - {series: 'hearth_disk_free_bytes{instance="alpha:9093"}', values: "25000000000-1000000000x20"}
      - {series: 'hearth_disk_free_bytes{instance="beta:9093"}', values: "25000000000x20"}
    alert_rule_test:
      - eval_time: 10h
        alertname: HearthDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, instance: "alpha:9093"}
            exp_annotations: {summary: "The disk of alpha:9093 will be full within a day"}

  - name: a daemon that stays unhealthy is reported once for the cluster, and one that restarts is not
    interval: 1m
    input_series:
      - {series: 'hearth_health_unhealthy_daemons{instance="alpha:9093"}', values: "0 1 1 0 0 0 2x14"}
      - {series: 'hearth_health_unhealthy_daemons{instance="beta:9093"}', values: "0 1 1 0 0 0 2x14"}
    alert_rule_test:
      - {eval_time: 7m, alertname: HearthDaemonsUnhealthy, exp_alerts: []}
      - eval_time: 12m
        alertname: HearthDaemonsUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations: {summary: "Daemons behind registered names that fail their health checks: 2"}

  - name: a forgotten host is reported once, and a change that is under way is not
    interval: 1m
    input_series:
      - {series: 'hearth_member_differs{instance="alpha:9093",host="gamma",setting="access"}', values: "1x20"}
      - {series: 'hearth_member_differs{instance="beta:9093",host="gamma",setting="access"}', values: "1x20"}
    alert_rule_test:
      - {eval_time: 5m, alertname: HearthMembersDiffer, exp_alerts: []}
      - eval_time: 12m
        alertname: HearthMembersDiffer
        exp_alerts:
          - exp_labels: {severity: critical, host: gamma, setting: access}
            exp_annotations: {summary: "gamma differs from the other members in access"}

  - name: a bad verdict is reported once, and a restart is not
    interval: 1m
    input_series:
      - {series: 'hearth_cluster_healthy{job="hearth",instance="alpha:9093"}', values: "0 0 1 1 1 1 1 0x10"}
      - {series: 'hearth_cluster_healthy{job="hearth",instance="beta:9093"}', values: "0 0 1 1 1 1 1 0x10"}
    alert_rule_test:
      - {eval_time: 6m, alertname: HearthClusterUnhealthy, exp_alerts: []}
      - eval_time: 14m
        alertname: HearthClusterUnhealthy
        exp_alerts:
          - exp_labels: {severity: warning, job: hearth}
            exp_annotations: {summary: "The cluster is not healthy; nsctl cluster health says why"}

  - name: only the certificate that is about to expire
    interval: 1m
    input_series:
      - {series: 'hearth_certificate_expiry_timestamp_seconds{instance="alpha:9093",use="peers"}', values: "500000x20"}
      - {series: 'hearth_certificate_expiry_timestamp_seconds{instance="alpha:9093",use="clients"}', values: "9000000x20"}
      - {series: 'hearth_certificate_expiry_timestamp_seconds{instance="beta:9093",use="peers"}', values: "700000x20"}
    alert_rule_test:
      - eval_time: 12m
        alertname: HearthCertificateExpires
        exp_alerts:
          - exp_labels: {severity: critical, instance: "alpha:9093"}
            exp_annotations: {summary: "A certificate of alpha:9093 expires within 7 days, or has expired"}

  - name: a floating address may move, but needs one holder
    interval: 1m
    input_series:
      - {series: 'hearth_floating_address_held{instance="alpha:9093", address="10.0.0.9"}', values: "1x4 0x9 1x5"}
      - {series: 'hearth_floating_address_held{instance="beta:9093", address="10.0.0.9"}', values: "0x5 1x3 0x4 1x5"}
    alert_rule_test:
      - {eval_time: 8m, alertname: HearthFloatingAddressHolders, exp_alerts: []}
      - eval_time: 13m
        alertname: HearthFloatingAddressHolders
        exp_alerts:
          - exp_labels: {severity: critical, address: 10.0.0.9}
            exp_annotations: {summary: "The floating address 10.0.0.9 has 0 holders"}
      - eval_time: 19m
        alertname: HearthFloatingAddressHolders
        exp_alerts:
          - exp_labels: {severity: critical, address: 10.0.0.9}
            exp_annotations: {summary: "The floating address 10.0.0.9 has 2 holders"}

  - name: three healthy voters of which none may fail are reported, and a single node is not
    interval: 1m
    input_series:
      - {series: 'hearth_cluster_healthy{job="hearth", instance="alpha"}', values: "1x40"}
      - {series: 'hearth_cluster_may_fail{job="hearth", instance="alpha"}', values: "1x20 0x20"}
      - {series: 'hearth_cluster_healthy{job="hearth", instance="beta"}', values: "1x40"}
      - {series: 'hearth_cluster_may_fail{job="hearth", instance="beta"}', values: "1x20 0x20"}
      - {series: 'hearth_cluster_healthy{job="hearth", instance="gamma"}', values: "1x40"}
      - {series: 'hearth_cluster_may_fail{job="hearth", instance="gamma"}', values: "1x20 0x20"}
      - {series: 'hearth_cluster_healthy{job="single", instance="delta"}', values: "1x40"}
      - {series: 'hearth_cluster_may_fail{job="single", instance="delta"}', values: "0x40"}
    alert_rule_test:
      - {eval_time: 20m, alertname: HearthNoVoterMayFail, exp_alerts: []}
      - eval_time: 39m
        alertname: HearthNoVoterMayFail
        exp_alerts:
          - exp_labels: {severity: warning, job: hearth}
            exp_annotations: {summary: "The cluster would not survive the failure of a voter; nsctl cluster health says why"}
