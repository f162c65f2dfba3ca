#!/bin/bash
# Kills a master, and then the replica that Sentinel has promoted: reproduce.sh early|late [redis|valkey]
# `early` kills it during the failover, and `late` after it. Needs the ports 29001 to 29015.
set -eu
name=${2:-redis}
cd "$(mktemp -d)"
trap 'kill -9 $(jobs -p) 2>/dev/null; disown -a; rm -r "$PWD"' EXIT
cli() { "$name-cli" -p "$@" 2>/dev/null; }
await() { until eval "$1"; do sleep 0.05; done; }

# Five nodes, each with a server and a Sentinel. The replica on node 2 is the preferred one.
"$name-server" --bind 127.0.0.1 --port 29001 --save '' --repl-diskless-sync-delay 0 >/dev/null &
server[1]=$!
for n in 2 3 4 5; do
    mkdir $n
    "$name-server" --bind 127.0.0.1 --port 2900$n --dir $n --replicaof 127.0.0.1 29001 --replica-priority $n >/dev/null &
    server[n]=$!
done
await '[ "$(cli 29001 info replication | grep -c state=online)" = 4 ]'
for n in 1 2 3 4 5; do
    printf '%s\n' "sentinel monitor m 127.0.0.1 29001 3" "sentinel down-after-milliseconds m 1000" \
        "sentinel failover-timeout m 5000" >$n.conf
    "$name-server" $n.conf --sentinel --bind 127.0.0.1 --port 2901$n >$n.log &
    sentinel[n]=$!
done
for n in 1 2 3 4 5; do await "cli 2901$n info sentinel | grep -q 'slaves=4,sentinels=5'"; done

# The Sentinel of node 2 stops now, so that one of the three survivors leads the failover.
kill -9 "${server[1]}" "${sentinel[1]}" "${sentinel[2]}"
await "grep -q '+failover-$([ "$1" = early ] && echo state-reconf-slaves || echo end)' ./*.log"
await '[ "$(grep -l +switch-master ./*.log | wc -l)" -ge 2 ]'
kill -9 "${server[2]}"

sleep 60
for n in 3 4 5; do
    echo "node $n is a $(cli 2900$n role | head -1), and its Sentinel has $(cli 2901$n info sentinel | grep -o 'status.*')"
done
