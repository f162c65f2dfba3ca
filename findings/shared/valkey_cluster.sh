#!/bin/bash
# Two problems of Valkey's cluster mode, on three primaries. The argument is "clock" or "power".
# Needs valkey-server, valkey-cli, strace, Debian's libfaketime, and the ports 29501 to 29503 and 39501 to 39503.
set -eu
cd "$(mktemp -d)"
trap 'kill -9 $(cat ./*/pid); rm -r "$PWD"' EXIT
start() { # The node's number, and a command to run it under.
    mkdir -p "$1"
    "${@:2}" valkey-server --bind 127.0.0.1 --port "2950$1" --dir "$1" --pidfile pid --logfile log \
        --cluster-enabled yes --cluster-node-timeout 1500 &
    disown
    until valkey-cli -p "2950$1" ping >/dev/null 2>&1; do sleep 0.1; done
}
state() { valkey-cli -p "2950$1" cluster info | grep -o 'cluster_state:[a-z]*'; }
await() { until [ "$(state "$1")" = "cluster_state:$2" ]; do sleep 0.1; done; }

echo +0 >offset
start 1
start 2 strace -Dy -o calls -e trace=fsync,fdatasync,rename
start 3 env LD_PRELOAD="$(echo /usr/lib/*/faketime/libfaketime.so.1)" FAKETIME_TIMESTAMP_FILE="$PWD/offset" \
    FAKETIME_NO_CACHE=1 FAKETIME_DONT_FAKE_MONOTONIC=1
valkey-cli --cluster create 127.0.0.1:2950{1,2,3} --cluster-yes >/dev/null
await 2 ok && await 3 ok
kill -9 "$(cat 1/pid)"
await 2 fail && await 3 fail

if [ "$1" = clock ]; then
    echo "${OFFSET_S:--3600}" >offset
    start 1
    sleep 30
    for node in 1 2 3; do echo "node $node, 30 s after node 1 has returned: $(state $node)"; done
else
    start 1
    await 2 ok
    kill -9 "$(cat 2/pid)"
    grep nodes.conf calls | tail -n 4 | sed "s#$PWD/##"
    : >2/nodes.conf # Its contents were never synced, so a power loss may leave it empty.
    start 2
    grep "I'm" 2/log
    sleep 10
    echo "node 2 knows $(valkey-cli -p 29502 cluster nodes | wc -l) of 3 nodes; on node 3, $(state 3)"
fi
