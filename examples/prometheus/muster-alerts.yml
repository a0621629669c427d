# Alerts that follow Muster's own status, so that they agree with the dashboard.
groups:
  - name: muster
    rules:
      - alert: MusterOutage
        expr: muster_status == 2
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: A critical alert fires on {{ $labels.instance }}.
          description: To see why, run `muster status` there.

      # A crash loop is well between its crashes, so this looks at the share of the time.
      - alert: MusterDegraded
        expr: avg_over_time((muster_status > bool 0)[10m:15s]) > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: A warning fires on {{ $labels.instance }}.
          description: To see why, run `muster status` there.

      - alert: MusterBalancerSilent
        expr: up{job="muster"} == 0 or absent(up{job="muster"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Balancer {{ $labels.instance }} gives no metrics.
          description: Its host or agent is down, or its key is wrong.

      # Balancers that are cut off from each other each see one active balancer. Only the sum shows both.
      - alert: MusterAddressNotOneActive
        expr: sum by (address) (muster_address_active) > 1 or max by (address) (muster_address_active_balancers) != 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: The shared address {{ $labels.address }} has {{ $value }} active balancers.
          description: Run `muster status` on each balancer, and `arping -c 2 {{ $labels.address }}` on another host.

      - alert: MusterCertificateEnds
        expr: muster_certificate_end_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: The certificate of {{ $labels.host }} ends in {{ $value | humanizeDuration }}.
          description: To see why it is not renewed, run `muster doctor` on {{ $labels.instance }}.

      # Each balancer reports all hosts, so `max` makes one alert of them.
      - alert: MusterLogsBehind
        expr: max by (sink, host) (muster_log_sink_behind_seconds) > 300
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The log sink {{ $labels.sink }} is {{ $value | humanizeDuration }} behind on {{ $labels.host }}.
          description: To see why, run `muster doctor` on {{ $labels.host }}.

      - alert: MusterLogsLost
        expr: >-
          max by (sink, host) (increase(muster_log_sink_lost_bytes_total[1h])) > 0
          or max by (sink, host) (increase(muster_log_sink_rejected_records_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: The log sink {{ $labels.sink }} lacks lines of {{ $labels.host }}.
          description: They were deleted before it had them, or it has rejected them. Run `muster doctor` on {{ $labels.host }}.
