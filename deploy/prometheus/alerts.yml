# Alerting rules for a Parley cluster. They need a scrape job named "parley" with port 8080 of each node.
# Each rule names its runbook in docs/operations.md, at the place where the Debian package installs that page.
groups:
  - name: parley
    interval: 15s
    rules:
      - alert: ParleyNoLeader
        expr: (max(parley_node_leads) or vector(0)) < 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Nobody can write, because no node leads.
          runbook: /usr/share/doc/parley/docs/operations.md#no-leader
      - alert: ParleyNodeDown
        expr: up{job="parley"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The node at {{ $labels.instance }} does not answer. The cluster survives one failure less.
          runbook: /usr/share/doc/parley/docs/operations.md#node-down
      - alert: ParleyDiskNearlyFull
        expr: parley_node_disk_free_bytes < 2 * parley_node_disk_reserve_bytes
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The node at {{ $labels.instance }} has only {{ $value | humanize1024 }}B of disk space left.
          runbook: /usr/share/doc/parley/docs/operations.md#disk-nearly-full
      - alert: ParleyHistoryNearlyFull
        expr: max(parley_node_history_bytes / parley_node_history_quota_bytes) >= 0.8
        labels: {severity: warning}
        annotations:
          summary: The space for history is {{ $value | humanizePercentage }} full. From 100% on, new messages delete old ones.
          runbook: /usr/share/doc/parley/docs/operations.md#history-nearly-full
      - alert: ParleyNodeSick
        # A sick node looks well again while nobody writes, so half of the time is enough.
        expr: sum by (instance) (sum_over_time(parley_node_sick[10m])) / max by (instance) (count_over_time(parley_node_sick[10m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The node at {{ $labels.instance }} is much slower than the others, and sends its clients away.
          runbook: /usr/share/doc/parley/docs/operations.md#node-sick
      - alert: ParleyDiskSlow
        # The two-minute average rises late, because it includes many earlier fast entries. irate reacts sooner.
        # A disk that is busy for less than 2 s had one slow moment only.
        expr: >-
          (irate(parley_node_flush_seconds_sum[2m]) / irate(parley_node_flush_seconds_count[2m]) > 0.1
          or rate(parley_node_flush_seconds_sum[2m]) / rate(parley_node_flush_seconds_count[2m]) > 0.1)
          and increase(parley_node_flush_seconds_sum[2m]) > 2
        labels: {severity: warning}
        annotations:
          summary: The disk of the node at {{ $labels.instance }} needs {{ $value | humanizeDuration }} to store an entry.
          runbook: /usr/share/doc/parley/docs/operations.md#disk-slow
      - alert: ParleyManyElections
        expr: max(changes(parley_node_term[1h])) > 10
        labels: {severity: warning}
        annotations:
          summary: The cluster had {{ $value }} elections within an hour.
          runbook: /usr/share/doc/parley/docs/operations.md#many-elections
      - alert: ParleyClockWrong
        expr: abs(parley_node_clock_difference_seconds) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of the node at {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}.
          runbook: /usr/share/doc/parley/docs/operations.md#clock-wrong
      - alert: ParleyCertificateExpires
        # Renewals begin when a third of the lifetime is left.
        expr: parley_certificate_expiry_seconds - time() < parley_certificate_lifetime_seconds / 4
        labels: {severity: warning}
        annotations:
          summary: The certificate for clients at {{ $labels.instance }} {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}.
          runbook: /usr/share/doc/parley/docs/operations.md#certificates
      - alert: ParleyBackupOld
        # A node that was restored or replaced does not know of earlier backups.
        expr: time() - max(max_over_time(parley_backup_time_seconds[2d])) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The newest backup is older than two days, or there is none.
          runbook: /usr/share/doc/parley/docs/operations.md#backup
      - alert: ParleyConnectionsRefused
        expr: rate(parley_connections_refused_total[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The node at {{ $labels.instance }} refuses client connections, because a limit is reached.
          runbook: /usr/share/doc/parley/docs/operations.md#connections-refused
      - alert: ParleyNobodyPaged
        # Send this one to a receiver other than Parley.
        expr: sum(increase(parley_webhook_posts_unreachable_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: Within the last hour, an alert should have paged, but notified nobody.
          runbook: /usr/share/doc/parley/docs/operations.md#nobody-paged
