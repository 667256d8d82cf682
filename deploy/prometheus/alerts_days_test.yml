# As alerts_test.yml, for what takes days. Fewer evaluations keep that quick.
rule_files: [alerts.yml]
evaluation_interval: 20m
tests:
  - name: the cluster is restored a day after its backup
    interval: 5m
    input_series:
      - {series: 'parley_backup_time_seconds{instance="n1"}', values: 0x599 180000x287 0x600}
    alert_rule_test:
      - {alertname: ParleyBackupOld, eval_time: 5800m}
      - alertname: ParleyBackupOld # there was no other backup
        eval_time: 7400m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The newest backup is older than two days, or there is none.
              runbook: /usr/share/doc/parley/docs/operations.md#backup
  - name: everything is wrong
    interval: 1m
    input_series:
      - {series: 'up{job="parley", instance="n1"}', values: 0x3000}
      - {series: 'parley_node_leads{instance="n1"}', values: 0x3000}
      - {series: 'parley_node_term{instance="n1"}', values: 7+1x3000}
      - {series: 'parley_node_disk_free_bytes{instance="n1"}', values: 1000000000x3000}
      - {series: 'parley_node_disk_reserve_bytes{instance="n1"}', values: 1073741824x3000}
      - {series: 'parley_node_sick{instance="n2", cause="disk"}', values: 1x3000}
      - {series: 'parley_node_flush_seconds_sum{instance="n1"}', values: 0+60x3000}
      - {series: 'parley_node_flush_seconds_count{instance="n1"}', values: 0+400x3000}
      - {series: 'parley_node_clock_difference_seconds{instance="n1"}', values: -60x3000}
      - {series: 'parley_certificate_expiry_seconds{instance="n1"}', values: 1000000x3000}
      - {series: 'parley_certificate_lifetime_seconds{instance="n1"}', values: 7776000x3000}
      - {series: 'parley_backup_time_seconds{instance="n1"}', values: 0x3000}
      - {series: 'parley_connections_refused_total{instance="n1"}', values: 0+5x3000}
    promql_expr_test:
      - {expr: 'count(count by (alertname) (ALERTS{alertstate="firing"}))', eval_time: 3000m, exp_samples: [{labels: '{}', value: 10}]}
