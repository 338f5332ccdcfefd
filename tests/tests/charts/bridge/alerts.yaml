# For `promtool test rules`.
rule_files: [../../../../charts/peat-bridge/files/alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="b", instance="gone"}', values: "1 0x30" }
      - { series: 'peat_bridge_up{job="b", instance="gone", route="import"}', values: "1 stale" }
      - { series: 'peat_bridge_up{route="failing"}', values: "0x30" }
      - { series: 'peat_bridge_lag_seconds{route="export/reports"}', values: "0+60x30" }
      - { series: 'peat_bridge_lag_seconds{route="export/brief"}', values: "40x30" }
      - { series: 'peat_bridge_lifetime_seconds{route="export/brief"}', values: "60x30" }
      # A site that is offline is no fault.
      - { series: 'peat_bridge_lag_seconds{route="send/offline"}', values: "0+60x30" }
      - { series: 'peat_bridge_backlog_bytes{route="send/full"}', values: "90x30" }
      - { series: 'peat_bridge_limit_bytes{route="send/full"}', values: "100x30" }
      - { series: 'peat_bridge_backlog_bytes{route="import"}', values: "90x30" }
      - { series: 'peat_bridge_limit_bytes{route="import"}', values: "0x30" }
      - { series: 'peat_bridge_lost_total{route="receive/lossy"}', values: "0x10 5x20" }
      - { series: 'peat_bridge_rejects{route="export/strict"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, route) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="PeatBridgeDown"}', value: 1 }
          - { labels: '{alertname="PeatBridgeRouteFailing", route="failing"}', value: 1 }
          - { labels: '{alertname="PeatBridgeLagging", route="export/reports"}', value: 1 }
          - { labels: '{alertname="PeatBridgeLagging", route="export/brief"}', value: 1 }
          - { labels: '{alertname="PeatBridgeBacklogFilling", route="send/full"}', value: 1 }
          - { labels: '{alertname="PeatBridgeLoss", route="receive/lossy"}', value: 1 }
          - { labels: '{alertname="PeatBridgeRejects", route="export/strict"}', value: 1 }
