# Prometheus configuration for a Konsul cluster. Run from this folder:
#
#   prometheus --config.file=prometheus.yml --storage.tsdb.path=data --web.listen-address=127.0.0.1:9090

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - konsul-alerts.yml

scrape_configs:
  - job_name: konsul
    file_sd_configs:
      # Node addresses. Prometheus reloads the file when it changes.
      - files:
          - targets.json
