#!/bin/bash
# Shows both of Konsul's bugs of indexes on three nodes. Needs konsul, curl and jq, and the ports 29001 to 29013.
set -eu
cd "$(mktemp -d)"
trap 'kill $(jobs -p); wait; rm -r "$PWD"' EXIT

request() { curl --silent --fail --retry 20 --retry-delay 1 --retry-all-errors "127.0.0.1:2900$1/$2" "${@:3}"; }
put() { request 1 "kv/$1" --request PUT --json "$2"; }

for n in 1 2 3; do
    KONSUL_HOST=127.0.0.1 KONSUL_PORT=2900$n KONSUL_DNS_ENABLED=false KONSUL_RAFT_ENABLED=true KONSUL_RAFT_NODE_ID=n$n \
        KONSUL_RAFT_BOOTSTRAP=$((n == 1)) KONSUL_RAFT_BIND_ADDR=127.0.0.1:2901$n KONSUL_RAFT_DATA_DIR=n$n \
        konsul >n$n.log 2>&1 &
done
until request 1 cluster/status | grep -q '"Leader"'; do sleep 0.2; done
for n in 2 3; do request 1 cluster/join --json "{\"node_id\": \"n$n\", \"address\": \"127.0.0.1:2901$n\"}" >/dev/null; done

request 1 batch/kv/set --json "$(jq -n '{items: [range(32) | {"k\(.)": "old"}] | add}')" >/dev/null
put k0 "$(request 1 'kv/k0?metadata=true' | jq '{value: "new", cas: .modify_index}')" >/dev/null
sleep 2
for n in 1 2 3; do echo "after the compare-and-set, n$n has $(request $n kv/k0 | jq .value)"; done

indexes=$(for _ in $(seq 50); do put x '{"value": "1"}' & done | jq .modify_index)
echo "$(wc -l <<<"$indexes") concurrent writes got $(sort -u <<<"$indexes" | wc -l) different indexes"
