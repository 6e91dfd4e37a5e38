# A Prometheus configuration for one cluster. The targets are the members' --listen-metrics-urls.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: kvstore
    static_configs:
      - targets: ["kv1:2381", "kv2:2381", "kv3:2381"]
