#!/bin/bash
# Fails one write of a follower that receives a snapshot, at three different steps.
# Needs the compiled JraftKv, curl and strace, and the ports 29401 to 29413.
set -eu
cd "$(dirname "$0")/../../examples/jraft"
data=$(mktemp -d)
mkdir "$data"/n{1,2,3}
pids=()
trap 'for n in "${!pids[@]}"; do stop "$n"; done; rm -r "$data"' EXIT

start() { # a node's number, and a command to run it under
    "${@:2}" java -cp 'target:target/dependency/*' -XX:-UsePerfData -XX:TieredStopAtLevel=1 \
        --add-opens=java.base/{java.lang,java.nio,sun.nio.ch}=ALL-UNNAMED \
        -Djava.library.path=target/native -Dlogging.path="$data" -Dsun.net.httpserver.nodelay=true \
        JraftKv "127.0.0.1:2940$1" 127.0.0.1:29401,127.0.0.1:29402,127.0.0.1:29403 "2941$1" "$data/n$1" \
        >"$data/n$1.log" 2>&1 &
    pids[$1]=$!
}
stop() { kill -9 "${pids[$1]}" || true; wait "${pids[$1]}" || true; } 2>/dev/null
request() { curl --silent --fail "127.0.0.1:2941$1/kv/x" "${@:2}"; }
write() { until request 1 -X PUT -d "$1" || request 2 -X PUT -d "$1" || request 3 -X PUT -d "$1"; do sleep 0.2; done; }
report() {
    echo -n "$1: "
    SECONDS=0
    until request 3; do
        ((SECONDS < 20)) || { echo -n "n3 runs, but serves nothing after 20 s"; break; }
        kill -0 "${pids[3]}" 2>/dev/null || { echo -n "n3 has exited"; break; }
        sleep 0.5
    done
    echo
    grep -E '^java\.|has failed|Fail to close|onSnapshotLoadDone,' "$data/n3.log" | sed 's/.* - //; s/^/    /'
    find "$data/n3/snapshot" -name items -printf '    %P has %s bytes\n'
    stop 3
}

# n3 takes a snapshot, and then misses two, so that the leader drops the entries that n3 needs.
for n in 1 2 3; do start $n; done
write old >/dev/null
until compgen -G "$data/n3/snapshot/snapshot_*" >/dev/null; do sleep 0.2; done
stop 3
for _ in $(seq 8); do write new >/dev/null; sleep 1; done

mv "$data/n3" "$data/lagging"

try() { # a title, a file of the snapshot, and the number of the write that fails
    echo "== $1"
    cp -a "$data/lagging" "$data/n3"
    start 3 strace --daemonize --follow-forks --seccomp-bpf --output /dev/null --trace write \
        --trace-path "$data/n3/snapshot/temp/$2" --inject "write:error=ENOSPC:when=$3"
    report "with the fault"
    start 3
    report "after a restart on a healthy disk"
    rm -r "$data/n3"
}
try "truncated snapshot" items 1
# The follower writes the metadata three times: before the download, after it, and before it renames the folder.
try "old snapshot" __raft_snapshot_meta.tmp 3
try control __raft_snapshot_meta.tmp 1
