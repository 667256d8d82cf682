# promtool test rules alerts_test.yml: each alerting rule fires when it should. TestPrometheusAlerts runs it.
rule_files: [alerts.yml]
evaluation_interval: 2m
tests:
  - name: a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="parley", instance="n1"}', values: 1x200}
      - {series: 'parley_node_leads{instance="n1"}', values: 1x200}
      - {series: 'parley_node_leads{instance="n2"}', values: 0x200}
      - {series: 'parley_node_term{instance="n1"}', values: 700x150 1x50} # restored
      - {series: 'parley_node_term{instance="n2"}', values: 0x150 700x50} # joined with an empty directory
      - {series: 'parley_node_disk_free_bytes{instance="n1"}', values: 50000000000x200}
      - {series: 'parley_node_disk_reserve_bytes{instance="n1"}', values: 1073741824x200}
      - {series: 'parley_node_sick{instance="n2", cause="backlog"}', values: 0x172 1x2 0x25} # it catches up
      - {series: 'parley_node_flush_seconds_sum{instance="n1"}', values: 0+1x200}
      - {series: 'parley_node_flush_seconds_count{instance="n1"}', values: 0+600x200}
      - {series: 'parley_node_clock_difference_seconds{instance="n1"}', values: -0.01x200}
      - {series: 'parley_certificate_expiry_seconds{instance="n1"}', values: 1296000x200} # a third of 45 days
      - {series: 'parley_certificate_lifetime_seconds{instance="n1"}', values: 3888000x200}
      - {series: 'parley_backup_time_seconds{instance="n1"}', values: 0x200}
      - {series: 'parley_connections_refused_total{instance="n1"}', values: 5x200}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 180m, exp_samples: [{labels: '{}', value: 0}]}
  - name: the disk becomes slow in minute 61
    interval: 15s
    input_series:
      - {series: 'parley_node_leads{instance="n1"}', values: 1x300}
      - {series: 'parley_backup_time_seconds{instance="n1"}', values: 1x300}
      - {series: 'parley_node_flush_seconds_sum{instance="n1"}', values: 0+1x244 259+15x60}
      - {series: 'parley_node_flush_seconds_count{instance="n1"}', values: 0+1000x244 244120+120x60}
      - {series: 'parley_node_flush_seconds_sum{instance="n2"}', values: 0x240 1x60} # one slow moment
      - {series: 'parley_node_flush_seconds_count{instance="n2"}', values: 0x240 2x60}
    alert_rule_test:
      - {alertname: ParleyDiskSlow, eval_time: 60m}
      - alertname: ParleyDiskSlow
        eval_time: 62m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The disk of the node at n1 needs 125ms to store an entry.
              runbook: /usr/share/doc/parley/docs/operations.md#disk-slow
  - name: a node is sick most of the time from minute 30, for changing causes
    interval: 1m
    input_series:
      - {series: 'parley_node_sick{instance="n1", cause="disk"}', values: 0x50}
      - {series: 'parley_node_sick{instance="n2", cause="disk"}', values: 0x29 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0}
      - {series: 'parley_node_sick{instance="n2", cause="network"}', values: 0x29 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0}
    alert_rule_test:
      - {alertname: ParleyNodeSick, eval_time: 32m}
      - alertname: ParleyNodeSick
        eval_time: 48m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n2}
            exp_annotations:
              summary: The node at n2 is much slower than the others, and sends its clients away.
              runbook: /usr/share/doc/parley/docs/operations.md#node-sick
  - name: certificates expire
    interval: 1m
    input_series:
      - {series: 'parley_certificate_expiry_seconds{instance="n1"}', values: 60x5}
      - {series: 'parley_certificate_expiry_seconds{instance="n2"}', values: 86520x5}
      - {series: 'parley_certificate_lifetime_seconds{instance="n1"}', values: 518400x5}
      - {series: 'parley_certificate_lifetime_seconds{instance="n2"}', values: 518400x5}
    alert_rule_test:
      - alertname: ParleyCertificateExpires
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1}
            exp_annotations:
              summary: The certificate for clients at n1 has expired.
              runbook: /usr/share/doc/parley/docs/operations.md#certificates
          - exp_labels: {severity: warning, instance: n2}
            exp_annotations:
              summary: The certificate for clients at n2 expires in 1d 0h 0m 0s.
              runbook: /usr/share/doc/parley/docs/operations.md#certificates
  - name: one post reaches nobody in minute 11
    interval: 1m
    input_series:
      - {series: 'parley_webhook_posts_unreachable_total{instance="n1"}', values: 0x10 1x70}
      - {series: 'parley_webhook_posts_unreachable_total{instance="n2"}', values: 3x5 0x75} # restarted
    alert_rule_test:
      - {alertname: ParleyNobodyPaged, eval_time: 10m}
      - alertname: ParleyNobodyPaged
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Within the last hour, an alert should have paged, but notified nobody.
              runbook: /usr/share/doc/parley/docs/operations.md#nobody-paged
      - {alertname: ParleyNobodyPaged, eval_time: 74m}
  - name: the history reaches 80 % of its quota in minute 2
    interval: 1m
    input_series:
      - {series: 'parley_node_history_bytes{instance="n1"}', values: 79 79 80 80}
      - {series: 'parley_node_history_quota_bytes{instance="n1"}', values: 100x3}
    alert_rule_test:
      - {alertname: ParleyHistoryNearlyFull, eval_time: 1m}
      - alertname: ParleyHistoryNearlyFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The space for history is 80% full. From 100% on, new messages delete old ones.
              runbook: /usr/share/doc/parley/docs/operations.md#history-nearly-full
