apiVersion: 1

datasources:
  - name: Konsul's Prometheus
    uid: konsul-prometheus
    type: prometheus
    access: proxy
    url: "http://127.0.0.1:9090"
    jsonData:
      timeInterval: 15s
