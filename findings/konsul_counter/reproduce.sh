#!/bin/bash
# Restarts one of three nodes from a snapshot. Needs konsul, curl and jq, and the ports 29001 to 29013.
set -eu
cd "$(mktemp -d)"
trap 'kill $(jobs -p); wait; rm -r "$PWD"' EXIT

request() { curl --silent --fail --retry 20 --retry-delay 1 --retry-all-errors "127.0.0.1:2900$1/$2" "${@:3}"; }
put() { request 1 "kv/$1" --request PUT --json "$2"; }
start() {
    KONSUL_HOST=127.0.0.1 KONSUL_PORT=2900$1 KONSUL_DNS_ENABLED=false KONSUL_RAFT_ENABLED=true KONSUL_RAFT_NODE_ID=n$1 \
        KONSUL_RAFT_BOOTSTRAP=$(($1 == 1)) KONSUL_RAFT_BIND_ADDR=127.0.0.1:2901$1 KONSUL_RAFT_DATA_DIR=n$1 \
        konsul >>"n$1.log" 2>&1 &
}

for n in 1 3 2; do start $n; done
n2=$!
until request 1 cluster/status | grep -q '"Leader"'; do sleep 0.2; done
for n in 2 3; do request 1 cluster/join --json "{\"node_id\": \"n$n\", \"address\": \"127.0.0.1:2901$n\"}" >/dev/null; done

put lock '{"value": "held"}' >/dev/null
request 1 kv/lock --request DELETE >/dev/null
sleep 1
request 2 cluster/snapshot --request POST >/dev/null
kill $n2
wait $n2 || true
start 2

put price "$(put price '{"value": "11"}' | jq '{value: "12", cas: .modify_index}')" >/dev/null
sleep 5
for n in 1 2 3; do echo "after the compare-and-set, n$n has $(request $n kv/price | jq -r .value)"; done
