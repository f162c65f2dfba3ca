#!/bin/bash
# A node does not start if its last log record ends in zeros. Usage: THIS ORKV
# This cuts no power: it edits the log to look as if the sectors of the last append were written only in part.
set -eu
server=$(realpath "$1") work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; rm -r "$work"' EXIT
cd "$work"
start() { "$server" 1 127.0.0.1:29471 127.0.0.1:29472 127.0.0.1:29471 "$1" true false >log 2>&1 & sleep 3; }
stop() { kill $! 2>/dev/null || true; wait; }
request() { curl -sfm 3 --noproxy '*' "127.0.0.1:29472/kv/$1" "${@:2}" >/dev/null; }
start data
request x -XPUT -d 1; sleep 0.5
wal=$(cd data && echo wal/*.wal)
before=$(stat -c %s "data/$wal")
request y -XPUT -d "$(printf %01000d 1)"
stop
size=$(stat -c %s "data/$wal") sector=$(((before / 512 + 2) * 512))
try() { # Keeps $2 bytes of the log, and fills it up to $3 bytes with zeros.
    rm -rf copy; cp -r data copy
    truncate -s "$2" "copy/$wal"; truncate -s "$3" "copy/$wal"
    start copy
    if request x; then echo "$1: serves"; else echo "$1: $(tail -1 log)"; fi
    stop
}
try "the file ends within the record" $sector $sector
try "zeros from the record's start" "$before" "$size"
try "zeros from a sector within the record" $sector "$size"
try "zeros only in the last checksum" $((size - 4)) "$size"
