#!/bin/bash
# Fills Redis's disk, a small tmpfs, for a moment. Then writes a key, and restarts Redis gracefully.
# The control has not rewritten its append-only file since its start. With the argument "valkey", it tests Valkey.
set -eu
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --map-root-user --mount "$0" "$@"
system=${1:-redis}
folder=$(mktemp -d)
data=$folder/data
mkdir "$data"
mount -t tmpfs -o size=1m tmpfs "$data"
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait; umount "$data"; rm -r "$folder"' EXIT
cli() { "$system-cli" -s "$folder/socket" "$@" 2>/dev/null; }
wait_for() { until grep -q "$1" "$folder/log"; do kill -0 $!; sleep 0.1; done; }
stop() { cli shutdown; wait; }
start() {
    "$system-server" --port 0 --unixsocket "$folder/socket" --dir "$data" --appendonly yes >"$folder/log" &
    until [ "$(cli ping)" = PONG ]; do
        kill -0 $! 2>/dev/null || { wait $!; return; }
        sleep 0.1
    done
}

for mode in control rewritten; do
    echo "== $mode"
    rm -rf "${data:?}"/*
    start
    if [ $mode = rewritten ]; then
        cli bgrewriteaof >/dev/null
        wait_for 'rewrite finished successfully'
    fi
    cli set before 1 >/dev/null
    cat /dev/zero >"$data/filler" 2>/dev/null || true
    cli set large "$(printf %5000s)" >/dev/null
    wait_for 'Short write'
    rm "$data/filler"
    wait_for 'error looks solved'
    echo "set after: $(cli set after 1)"
    stop
    echo "zeros in the file: $(cat "$data"/appendonlydir/*.incr.aof | tr -cd '\0' | wc -c)"
    start || {
        echo "the restart exits with $?: $(grep -o 'Bad file format' "$folder/log"); repairing"
        echo y | "$system-check-aof" --fix "$data"/appendonlydir/*.incr.aof >/dev/null
        start
    }
    echo "before = '$(cli get before)', after = '$(cli get after)'"
    stop
done
