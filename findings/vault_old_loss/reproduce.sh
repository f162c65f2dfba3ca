#!/bin/bash
# After some step-downs and two pauses, healthy Vault nodes give up the leadership each time they become active.
# `reproduce.sh slowly` lets each leader become active before it is paused, and passes.
# Needs vault, curl and jq, and the ports 29001 to 29013. MULTIPLIER=5 gives Vault's default timeouts.
set -eu
data=$(mktemp -d) token=none pids=()
trap 'disown -a; kill -9 "${pids[@]}"; rm -r "$data"' EXIT
call() { curl -s --fail --max-time 5 --header "X-Vault-Token: $token" "127.0.0.1:2900$1/v1/$2" ${3:+--data "$3"}; }
holds() { call "$1" "$2" "${4:-}" | jq --exit-status --slurp ".[0] | $3" >/dev/null; }
await() { until "$@"; do sleep 0.2; done; }

for n in 1 2 3; do
    mkdir "$data/$n"
    cat >"$data/$n.hcl" <<END
disable_mlock = true
api_addr = "http://127.0.0.1:2900$n"
cluster_addr = "https://127.0.0.1:2901$n"
listener "tcp" { address = "127.0.0.1:2900$n", cluster_address = "127.0.0.1:2901$n", tls_disable = true }
storage "raft" {
  path = "$data/$n", performance_multiplier = ${MULTIPLIER:-1}
  retry_join { leader_api_addr = "http://127.0.0.1:29001" }
}
END
    vault server -config "$data/$n.hcl" >"$data/$n.log" 2>&1 &
    pids[n]=$!
done
await holds 1 sys/seal-status .sealed
keys=$(curl -s 127.0.0.1:29001/v1/sys/init --data '{"secret_shares": 1, "secret_threshold": 1}')
token=$(jq --raw-output .root_token <<<"$keys") key=$(jq '{key: .keys[0]}' <<<"$keys")
call 1 sys/unseal "$key" >/dev/null
await call 1 sys/mounts/kv '{"type": "kv"}'
for n in 2 3; do
    await holds $n sys/seal-status .initialized
    call $n sys/unseal "$key" >/dev/null
done
await holds 1 sys/storage/raft/configuration '.data.config.servers | map(select(.voter)) | length == 3'

leads() { grep -E 'entering (leader|follower) state' "$data/$1.log" | tail -1 | grep -q 'entering leader'; }
elect() { # a node, and the nodes that must step down if they become active
    until leads "$1"; do
        for other in "${@:2}"; do
            if leads "$other" && holds "$other" sys/leader .is_self; then
                call "$other" sys/step-down '{}' && sleep 0.7
            fi
        done
        sleep 0.1
    done
}
# A node that steps down sleeps for 10 s. In that time, n1 and n2 each win Raft's leadership and lose it.
elect 2 1 3
elect 1 2 3
for n in 1 2; do
    if [ "${1:-}" = slowly ]; then await holds $n sys/leader .is_self; else sleep 0.3; fi
    kill -STOP "${pids[n]}"
    elect $((3 - n)) 3
    kill -CONT "${pids[n]}"
done

echo "the last fault ended at $(date +%T)"
end=$((SECONDS + ${WATCH:-60})) tried=0 served=0
while ((SECONDS < end)); do
    for n in 1 2 3; do
        if holds $n sys/leader .is_self && call $n kv/x '{"v": 1}'; then served=$((served + 1)) && break; fi
    done
    tried=$((tried + 1))
    sleep 1
done
(cd "$data" && grep -E 'election won|acquired? lock|leadership lost,|stepping down' ./?.log | sort -t: -k2)
echo "in the ${WATCH:-60} s after the last fault, $served of $tried attempts to write succeeded"
