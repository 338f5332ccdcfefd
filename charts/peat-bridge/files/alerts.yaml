# Alerting rules for Prometheus. The chart puts them into a PrometheusRule. Without the Prometheus operator, load the file.
groups:
  - name: peat-bridge
    rules:
      - alert: PeatBridgeDown
        expr: up == 0 and on (job, instance) last_over_time(peat_bridge_up[7d])
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A bridge does not answer
          description: Prometheus has had no metrics of the bridge on {{ $labels.instance }} for 10 minutes.
          runbook: docs/bridge/operate.md#peatbridgedown
      - alert: PeatBridgeRouteFailing
        expr: peat_bridge_up == 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A route of a bridge does not work
          description: The route {{ $labels.route }} on {{ $labels.instance }} has had a problem for 10 minutes.
          runbook: docs/bridge/operate.md#peatbridgeroutefailing
      - alert: PeatBridgeLagging
        expr: >-
          peat_bridge_lag_seconds{route=~"export/.*|import"} > 900
          or peat_bridge_lag_seconds > 0.5 * (peat_bridge_lifetime_seconds > 0)
        labels:
          severity: warning
        annotations:
          summary: A table and its collection differ
          description: The route {{ $labels.route }} on {{ $labels.instance }} has been behind for 15 minutes, or half the lifetime of its documents.
          runbook: docs/bridge/operate.md#peatbridgelagging
      - alert: PeatBridgeBacklogFilling
        expr: peat_bridge_backlog_bytes > 0.8 * (peat_bridge_limit_bytes > 0)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The backlog of a stream is nearly full
          description: The route {{ $labels.route }} on {{ $labels.instance }} has used 80 % of its limit.
          runbook: docs/bridge/operate.md#peatbridgebacklogfilling
      - alert: PeatBridgeLoss
        expr: increase(peat_bridge_lost_total[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: Messages or documents are lost
          description: The route {{ $labels.route }} on {{ $labels.instance }} has lost some within the last hour.
          runbook: docs/bridge/operate.md#peatbridgeloss
      - alert: PeatBridgeRejects
        expr: peat_bridge_rejects > 0 or increase(peat_bridge_rejected_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: Messages, documents or rows are in quarantine
          description: The route {{ $labels.route }} on {{ $labels.instance }} has some that their destination refuses.
          runbook: docs/bridge/operate.md#peatbridgerejects
