#!/bin/bash
# Crashes a follower that installs a snapshot: ratis_install_snapshot.sh kill|power
# Needs the compiled RatisKv, curl, jq and strace, and the ports 29001 to 29013.
set -eu
cd "$(dirname "$0")/../../examples/ratis"
data=$(mktemp -d)
trap 'disown -a; pkill -9 -f "RatisKv .*$data"; rm -r "$data"' EXIT

start() { # a node's number, and a command to run it under
    "${@:2}" java -cp 'target:target/dependency/*' -XX:-UsePerfData -Dsun.net.httpserver.nodelay=true \
        -Draft.server.snapshot.auto.trigger.{enabled=true,threshold=100} -Draft.server.snapshot.creation.gap=10 \
        -Draft.server.log.{purge.upto.snapshot.index=true,purge.gap=20,segment.size.max=4KB} \
        RatisKv "n$1" n1=127.0.0.1:29001,n2=127.0.0.1:29002,n3=127.0.0.1:29003 "127.0.0.1:2901$1" "$data/n$1" \
        >"$data/n$1.log" 2>&1 &
}
stop() { pkill -9 -f "^java .*$data/n$1"; wait $! 2>/dev/null || true; }
put() { curl --silent --fail --output /dev/null --request PUT --data 1 "127.0.0.1:2901$1/kv/x"; }
write() { for _ in $(seq "$1"); do until put 1 || put 2 || put 3; do sleep 0.2; done; done; }
applied() { curl --silent "127.0.0.1:2901$1/status" | jq .applied; }
await() { until [ "$(applied 3)" -ge "$1" ] 2>/dev/null; do sleep 0.2; done; }

# n3 falls so far behind that it needs a snapshot.
for n in 1 2 3; do start $n; done
write 10
await 10
stop 3
write 200

if [ "$1" = kill ]; then
    # The first rmdir removes the old snapshot folder, just after the new one was renamed into place.
    start 3 strace --follow-forks --output /dev/null --trace rmdir --inject rmdir:signal=KILL
    wait $! 2>/dev/null || true
    start 3
    await 100
    write 10
    sleep 10
    echo "n1 has applied $(applied 1) entries, and n3 $(applied 3)"
    grep -m1 'gap between' "$data/n3.log"
else
    start 3 strace --follow-forks --decode-fds --output "$data/syncs" --trace fsync,fdatasync,syncfs,sync
    await 200
    stop 3
    echo "n3 has synced:" && grep -o "$data/n3[^>]*" "$data/syncs" | sed 's,.*/,,' | sort -u
    # A power loss can empty a new file that was never synced.
    snapshot=$(find "$data"/n3/*/sm -type f ! -name '*.md5')
    grep -qF "${snapshot##*/}>" "$data/syncs" || truncate --size 0 "$snapshot"
    start 3
    sleep 10
    echo "n3 has applied: $(applied 3)"
    grep -m1 Exception "$data/n3.log"
fi
