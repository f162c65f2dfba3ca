#!/bin/bash
# A firewall forgets the open connections of an etcd follower, and lets new ones pass. Prints how long the follower needs
# to serve again. Needs etcd, curl, iproute2, nftables and user namespaces; it runs in a network namespace of its own.
set -eu
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --map-root-user --net "$0"
ip link set lo up
data=$(mktemp -d)
trap 'kill -9 $(jobs -p); wait 2>/dev/null; rm -r "$data"' EXIT
members=n1=http://127.0.0.1:2381,n2=http://127.0.0.1:2382,n3=http://127.0.0.1:2383
start() {
    etcd --name "n$1" --data-dir "$data/$1" --initial-cluster $members --pre-vote \
        --listen-peer-urls "http://127.0.0.1:238$1" --initial-advertise-peer-urls "http://127.0.0.1:238$1" \
        --listen-client-urls "http://127.0.0.1:237$1" --advertise-client-urls "http://127.0.0.1:237$1" \
        >"$data/$1.log" 2>&1 &
}
put() { until curl -sf -m 1 "127.0.0.1:237$1/v3/kv/put" -d '{"key": "eA=="}' >/dev/null; do sleep 0.2; done; }

start 1 && start 2 && put 1 # One of these two leads.
start 3 && put 3
follower=$!
sleep 2

nft add table ip firewall
nft add chain ip firewall input '{ type filter hook input priority 0; }'
ss -Htnp state established | grep ":238[123] .*pid=$follower," | while read -r _ _ own other _; do
    nft add rule ip firewall input tcp sport "${own#*:}" tcp dport "${other#*:}" drop
    nft add rule ip firewall input tcp sport "${other#*:}" tcp dport "${own#*:}" drop
done
SECONDS=0
put 3
echo "$(etcd --version | head -1): the follower served again after $SECONDS s"
