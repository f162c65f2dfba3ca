# The alerts from Konsul's "Leader Election Implementation". Comments explain each correction. The rules assume one
# cluster: use one Prometheus per cluster, or add a cluster label to every selector.
#
# Nodes are scraped every 15s, each at a different moment. For up to 15s after a leader change, the samples may
# therefore show two leaders or none.

groups:
  - name: konsul-leader-election
    rules:
      # Corrected: the original had only the first half. A sum over no series is empty, not 0, so it did not fire when
      # all nodes were down. The job name comes from prometheus.yml.
      - alert: KonsulNoLeader
        expr: sum(konsul_raft_is_leader) == 0 or sum(up{job="konsul"}) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "Konsul cluster has no leader"
          description: "The cluster has been without a leader for 30s"
          troubleshooting: >-
            Check that a majority of the nodes are running and can reach each other at the addresses
            they advertise. A node logs PreCandidate when its election timeout expires. On
            a slow network raise KONSUL_RAFT_ELECTION_TIMEOUT

      # Corrected: was `increase(konsul_raft_leader_changes_total[5m]) > 3`.
      # - `sum`: each node counts only its own changes, so four elections among three nodes did not fire the alert.
      # - `ceil(... / 2)`: a node counts both gaining and losing leadership. Half, rounded up, is the elections it won.
      # - `round`: `increase` extrapolates to the edges of its 5m window, and turns 3 into 3.2.
      # Known gap: a restarted node counts from 0, so an election that it wins before its first scrape is missed.
      - alert: KonsulFrequentLeaderChanges
        expr: round(sum(increase(ceil(konsul_raft_leader_changes_total / 2)[5m:15s]))) > 3
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Frequent leader elections detected"
          description: "{{ $value }} leader changes in the last 5m"
          troubleshooting: >-
            Check the latency between the nodes, their disks and CPUs, and their logs. On a slow network
            raise the timeouts, to 5 to 10 times a round trip

      # Corrected: the original was `konsul_raft_state == 1`, which detects an isolated candidate. But during split
      # votes, each candidate briefly becomes a follower when it sees a higher term, and a scrape at that moment reset
      # the 30s. While there is no leader, the rule now matches any node that was a candidate in the last 1m.
      - alert: KonsulLeaderElectionSlow
        expr: >-
          konsul_raft_state == 1
          or (max_over_time(konsul_raft_state[1m]) == 1 and on () sum(konsul_raft_is_leader) == 0)
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "Leader election taking too long"
          description: "Node {{ $labels.node_id }} has been a candidate for 30s"
          troubleshooting: >-
            Check that the node reaches a majority of the others. On a slow network raise
            KONSUL_RAFT_ELECTION_TIMEOUT

      # Added from the section "Split-Brain (Multiple Leaders)", and corrected: `sum(konsul_raft_is_leader) > 1` is
      # often briefly true after a normal leader change (see above). Two nodes must now report leadership in every
      # scrape of the last 45s. That must hold for 1m, because a dead leader's samples stay in the window for 45s.
      - alert: KonsulSplitBrain
        expr: sum(min_over_time(konsul_raft_is_leader[45s])) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Konsul cluster has multiple leaders"
          description: "{{ $value }} nodes report that they are the leader"
          troubleshooting: >-
            Check the logs, clock drift and connectivity between the nodes immediately. If need be,
            restart the cluster
