# A Prometheus configuration for one group. The targets are the members' --listen-metrics-urls.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [machine-alerts.yaml]

scrape_configs:
  - job_name: raftyard-shop
    static_configs:
      - targets: ["10.0.0.1:9001", "10.0.0.2:9001", "10.0.0.3:9001"]
