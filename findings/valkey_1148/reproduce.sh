#!/bin/bash
# Starts Valkey on an append-only file whose last, unsynced append is cut short (the control) or reads as zeros.
set -eu
data=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -r "$data"' EXIT
cli() { valkey-cli -s "$data/socket" "$@" 2>/dev/null; }
start() {
    valkey-server --port 0 --unixsocket "$data/socket" --dir "$data" --appendonly yes --appendfsync always >"$data/log" &
    until [ "$(cli ping)" = PONG ]; do
        kill -0 $! 2>/dev/null || { wait $!; return; }
        sleep 0.1
    done
}

start
cli set key value >/dev/null
for tail in '*3\r\n' '\0\0\0\0'; do
    cli shutdown nosave
    wait
    printf %b "$tail" >>"$data/appendonlydir/appendonly.aof.1.incr.aof"
    if start; then
        echo "$tail: starts, key = $(cli get key)"
    else
        echo "$tail: exits with $?: $(tail -1 "$data/log")"
    fi
done
echo y | valkey-check-aof --fix "$data/appendonlydir/appendonly.aof.manifest" || echo "the advised repair fails"
echo y | valkey-check-aof --fix "$data/appendonlydir/appendonly.aof.1.incr.aof" >/dev/null
start
echo "after a repair of the last file alone: key = $(cli get key)"
