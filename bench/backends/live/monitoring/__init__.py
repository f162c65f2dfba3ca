"""Konsul's alert rules and Grafana dashboard, and a Prometheus that evaluates the rules on a live cluster.

konsul/ has the files as Prometheus and Grafana read them. `prometheus` runs the server on a copy with the right
addresses, and can divide all durations so that an alert fires within seconds. It scrapes the nodes directly, so it sees
both sides of a partition.
"""
