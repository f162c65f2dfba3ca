apiVersion: 1

providers:
  - name: Konsul
    type: file
    options:
      path: "/etc/grafana/dashboards"
