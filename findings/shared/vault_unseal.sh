#!/bin/bash
# A Vault node stays active after it has lost the leadership. `vault_unseal.sh once` unseals each node once, and passes.
# `vault_unseal.sh pause` also unseals once, and reads from a deposed node just as it resumes.
# Needs vault, curl and jq, and the ports 29001 to 29013.
set -eu
data=$(mktemp -d) token=none pids=()
trap 'disown -a; kill -9 "${pids[@]}"; rm -r "$data"' EXIT
call() { curl --silent --fail --max-time 5 --header "X-Vault-Token: $token" "127.0.0.1:2900$1/v1/$2" ${3:+--data "$3"}; }
holds() { call "$1" "$2" "${4:-}" | jq --exit-status --slurp ".[0] | $3" >/dev/null; }
await() { until "$@"; do sleep 0.2; done; }
put() { # a value, and the nodes to try. Sets `active`.
    while sleep 0.2; do for active in "${@:2}"; do
        if holds "$active" sys/leader .is_self && call "$active" kv/x "{\"v\": $1}"; then return; fi
    done; done
}

for n in 1 2 3; do
    mkdir "$data/$n"
    cat >"$data/$n.hcl" <<END
disable_mlock = true
api_addr = "http://127.0.0.1:2900$n"
cluster_addr = "https://127.0.0.1:2901$n"
listener "tcp" { address = "127.0.0.1:2900$n", cluster_address = "127.0.0.1:2901$n", tls_disable = true }
storage "raft" {
  path = "$data/$n"
  retry_join { leader_api_addr = "http://127.0.0.1:29001" }
}
END
    vault server -config "$data/$n.hcl" >"$data/$n.log" 2>&1 &
    pids[n]=$!
done
await holds 1 sys/seal-status .sealed
keys=$(curl --silent 127.0.0.1:29001/v1/sys/init --data '{"secret_shares": 1, "secret_threshold": 1}')
token=$(jq --raw-output .root_token <<<"$keys") key=$(jq '{key: .keys[0]}' <<<"$keys")
call 1 sys/unseal "$key" >/dev/null
await call 1 sys/mounts/kv '{"type": "kv"}'
for n in 2 3; do
    await holds $n sys/seal-status .initialized
    if [ $# = 1 ]; then call $n sys/unseal "$key" >/dev/null; else await holds $n sys/unseal '.sealed == false' "$key"; fi
done
await holds 1 sys/storage/raft/configuration '.data.config.servers | map(select(.voter)) | length == 3'

if [ "${1:-}" = pause ]; then
    for round in 1 2 3; do
        put 1 1 2 3
        deposed=$active
        kill -STOP "${pids[deposed]}"
        put 2 $(seq 3 | grep -v "$deposed")
        (sleep 0.5 && kill -CONT "${pids[deposed]}") &
        echo "round $round: n$active has acknowledged x = 2; then n$deposed returns x = $(call "$deposed" kv/x | jq .data.v)"
        sleep 5
    done
    exit
fi

# Let n2 or n3 win the leadership, and lose it again.
kill -STOP "${pids[1]}"
put 1 2 3
deposed=$active
kill -CONT "${pids[1]}"
sleep 5
kill -STOP "${pids[deposed]}"
put 2 1 $((5 - deposed))
kill -CONT "${pids[deposed]}"
sleep 20
echo "n$active has acknowledged x = 2; 20 s later n$deposed returns x = $(call "$deposed" kv/x | jq .data.v)"
echo "n$deposed has logged 'entering standby mode' $(grep -c 'entering standby mode' "$data/$deposed.log") times"
