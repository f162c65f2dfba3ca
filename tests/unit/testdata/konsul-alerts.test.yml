# Cases for `promtool test rules`, with three nodes scraped every 15s. `stale` marks a node that stopped responding, and
# `_` a node that has not been scraped yet.

rule_files:
  - ../../../bench/backends/live/monitoring/konsul/konsul-alerts.yml

evaluation_interval: 15s

tests:
  - name: no leader
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 stale'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 0 0x10'}
      - {series: 'konsul_raft_is_leader{node_id="n3"}', values: '0 0 0x10'}
    alert_rule_test:
      - {alertname: KonsulNoLeader, eval_time: 30s}
      - alertname: KonsulNoLeader
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Konsul cluster has no leader
              description: The cluster has been without a leader for 30s
              troubleshooting: &no-leader >-
                Check that a majority of the nodes are running and can reach each other at the addresses
                they advertise. A node logs PreCandidate when its election timeout expires.
                On a slow network raise KONSUL_RAFT_ELECTION_TIMEOUT

  - name: all nodes are down
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 stale'}
      - {series: 'up{job="konsul", instance="n1"}', values: '1 0x10'}
      - {series: 'up{job="konsul", instance="n2"}', values: '0 0x10'}
    alert_rule_test:
      - {alertname: KonsulNoLeader, eval_time: 30s}
      - alertname: KonsulNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Konsul cluster has no leader
              description: The cluster has been without a leader for 30s
              troubleshooting: *no-leader

  - name: no scrape yet
    interval: 15s
    input_series:
      - {series: 'up{job="prometheus"}', values: '1x10'}
    alert_rule_test:
      - {alertname: KonsulNoLeader, eval_time: 1m}

  - name: failover within 30s
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 0 0 0x20'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 0 0 1 1x20'}
    alert_rule_test:
      - {alertname: KonsulNoLeader, eval_time: 30s}
      - {alertname: KonsulNoLeader, eval_time: 45s}
      - {alertname: KonsulNoLeader, eval_time: 1m}

  - name: four elections within 5m, with at most 3 changes per node
    interval: 15s
    input_series:
      - {series: 'konsul_raft_leader_changes_total{node_id="n1"}', values: '0 0 1 2 2 2 3 3x20'}
      - {series: 'konsul_raft_leader_changes_total{node_id="n2"}', values: '0 0 0 1 2 2 2 2x20'}
      - {series: 'konsul_raft_leader_changes_total{node_id="n3"}', values: '0 0 0 0 1 2 2 2x20'}
    alert_rule_test:
      - {alertname: KonsulFrequentLeaderChanges, eval_time: 2m}
      - alertname: KonsulFrequentLeaderChanges
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Frequent leader elections detected
              description: 4 leader changes in the last 5m
              troubleshooting: >-
                Check the latency between the nodes, their disks and CPUs, and their logs. On a slow
                network raise the timeouts, to 5 to 10 times a round trip
      - {alertname: KonsulFrequentLeaderChanges, eval_time: 7m}

  - name: three elections within 5m
    interval: 15s
    input_series:
      - {series: 'konsul_raft_leader_changes_total{node_id="n1"}', values: '0 0 1 2 2 2 2x20'}
      - {series: 'konsul_raft_leader_changes_total{node_id="n2"}', values: '0 0 0 1 2 2 2x20'}
      - {series: 'konsul_raft_leader_changes_total{node_id="n3"}', values: '0 0 0 0 1 1 1x20'}
    alert_rule_test:
      - {alertname: KonsulFrequentLeaderChanges, eval_time: 3m}
      - {alertname: KonsulFrequentLeaderChanges, eval_time: 4m}
      - {alertname: KonsulFrequentLeaderChanges, eval_time: 5m}

  - name: an isolated node remains a candidate
    interval: 15s
    input_series:
      - {series: 'konsul_raft_state{node_id="n1"}', values: '2 2 2x10'}
      - {series: 'konsul_raft_state{node_id="n2"}', values: '0 1 1x10'}
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 1x10'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 0 0x10'}
    alert_rule_test:
      - {alertname: KonsulLeaderElectionSlow, eval_time: 30s}
      - alertname: KonsulLeaderElectionSlow
        eval_time: 45s
        exp_alerts:
          - exp_labels: {severity: warning, node_id: n2}
            exp_annotations:
              summary: Leader election taking too long
              description: Node n2 has been a candidate for 30s
              troubleshooting: &slow >-
                Check that the node reaches a majority of the others. On a slow network raise
                KONSUL_RAFT_ELECTION_TIMEOUT

  - name: two candidates alternate and neither wins
    interval: 15s
    input_series:
      - {series: 'konsul_raft_state{node_id="n1"}', values: '0 1 0 1 0 1 0 1 0 1'}
      - {series: 'konsul_raft_state{node_id="n2"}', values: '0 0 1 0 1 0 1 0 1 0'}
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '0 0 0x10'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 0 0x10'}
    alert_rule_test:
      - alertname: KonsulLeaderElectionSlow
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, node_id: n1}
            exp_annotations:
              summary: Leader election taking too long
              description: Node n1 has been a candidate for 30s
              troubleshooting: *slow
          - exp_labels: {severity: warning, node_id: n2}
            exp_annotations:
              summary: Leader election taking too long
              description: Node n2 has been a candidate for 30s
              troubleshooting: *slow

  - name: an election ends after one scrape
    interval: 15s
    input_series:
      - {series: 'konsul_raft_state{node_id="n1"}', values: '0 1 2 2x10'}
      - {series: 'konsul_raft_state{node_id="n2"}', values: '0 1 0 0x10'}
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '0 0 1 1x10'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 0 0 0x10'}
    alert_rule_test:
      - {alertname: KonsulLeaderElectionSlow, eval_time: 30s}
      - {alertname: KonsulLeaderElectionSlow, eval_time: 45s}
      - {alertname: KonsulLeaderElectionSlow, eval_time: 1m}

  - name: two leaders
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 1x20'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 1 1x20'}
    alert_rule_test:
      - {alertname: KonsulSplitBrain, eval_time: 1m}
      - alertname: KonsulSplitBrain
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Konsul cluster has multiple leaders
              description: "2 nodes report that they are the leader"
              troubleshooting: >-
                Check the logs, clock drift and connectivity between the nodes immediately. If need
                be, restart the cluster

  - name: the old leader is scraped later than the new one
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 0 0x10'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '0 1 1 1x10'}
    promql_expr_test:
      - expr: sum(konsul_raft_is_leader) > 1
        eval_time: 15s
        exp_samples:
          - {value: 2}
    alert_rule_test:
      - {alertname: KonsulSplitBrain, eval_time: 15s}
      - {alertname: KonsulSplitBrain, eval_time: 1m}
      - {alertname: KonsulSplitBrain, eval_time: 2m}

  - name: leaders appear to overlap, but each steps down within 45s
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 1 0 1 1 1 0 1 1 1 0 1'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '1 1 0 1 1 1 0 1 1 1 0 1 1'}
      - {series: 'konsul_raft_is_leader{node_id="n3"}', values: '1 0 1 1 1 0 1 1 1 0 1 1 1'}
      - {series: 'konsul_raft_is_leader{node_id="n4"}', values: '0 1 1 1 0 1 1 1 0 1 1 1 0'}
    alert_rule_test:
      - {alertname: KonsulSplitBrain, eval_time: 2m}
      - {alertname: KonsulSplitBrain, eval_time: 3m}

  - name: a node that has just been started takes over from one that died
    interval: 15s
    input_series:
      - {series: 'konsul_raft_is_leader{node_id="n1"}', values: '1 1 1 1 stale'}
      - {series: 'konsul_raft_is_leader{node_id="n2"}', values: '_ _ _ 1 1 1x10'}
    alert_rule_test:
      - {alertname: KonsulSplitBrain, eval_time: 1m}
      - {alertname: KonsulSplitBrain, eval_time: 90s}
      - {alertname: KonsulSplitBrain, eval_time: 105s}
      - {alertname: KonsulSplitBrain, eval_time: 2m}
