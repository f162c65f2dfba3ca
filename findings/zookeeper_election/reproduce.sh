#!/bin/bash
# Three of five ZooKeeper members are connected, but keep voting for a fourth that only one of them can reach.
# The argument is the class path of ZooKeeper. Needs java, and the ports 29351 to 29375.
set -eu
work=$(mktemp -d)
trap 'set +e; { kill -9 $(jobs -p); wait; } 2>/dev/null; rm -r "$work"' EXIT
for n in 5 3 2 1; do # Member 4 is down.
    mkdir "$work/$n" && echo $n >"$work/$n/myid"
    printf '%s\n' "dataDir=$work/$n" tickTime=2000 initLimit=10 syncLimit=5 >"$work/$n.cfg"
    for m in 1 2 3 4 5; do
        # A cut link is an address that refuses connections.
        case $n$m in 15 | 51 | 25 | 52) host=127.0.0.2 ;; *) host=127.0.0.1 ;; esac
        echo "server.$m=$host:2936$m:2937$m;127.0.0.1:2935$m"
    done >>"$work/$n.cfg"
    java -XX:TieredStopAtLevel=1 -Dzookeeper.admin.enableServer=false -cp "$1" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain "$work/$n.cfg" >"$work/$n.log" 2>&1 &
    pids[n]=$!
    until grep -qs 'New election' "$work/$n.log"; do sleep 0.2; kill -0 $!; done
done
observe() {
    SECONDS=0
    until grep -q 'leading - broadcast' "$work"/*.log; do
        elections=$(grep -c 'New election' "$work/1.log")
        [ $SECONDS -lt 40 ] || { echo "$1: no leader after 40 s and $elections elections"; return; }
        sleep 0.5
    done
    echo "$1: a leader after $SECONDS s"
}
observe "with member 5"
{ kill -9 "${pids[5]}" && wait "${pids[5]}"; } 2>/dev/null || true
observe "without member 5"
