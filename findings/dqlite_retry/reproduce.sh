#!/bin/bash
# One db.Exec in dqlite-demo takes effect twice. Needs Debian's go-dqlite and curl, and the ports 29001 to 29013.
set -eu
data=$(mktemp -d)
trap 'kill -9 $(jobs -p); rm -r "$data"' EXIT
sql() { dqlite --servers 127.0.0.1:29001 demo "$1"; }

dqlite-demo --dir "$data" --db 127.0.0.1:29001 --api 127.0.0.1:29011 &
followers=()
for n in 2 3; do
    dqlite-demo --dir "$data" --db 127.0.0.1:2900$n --api 127.0.0.1:2901$n --join 127.0.0.1:29001 &
    followers+=($!)
done
until [ "$(sql .cluster | grep -c voter)" = 3 ]; do sleep 1; done

# The leader sends the write to the paused followers, gets no response, and steps down.
kill -STOP "${followers[@]}"
curl --silent --request PUT --data 1 127.0.0.1:29011/x &
sleep 10
kill -CONT "${followers[@]}"
wait $!
echo "one request, $(sql "SELECT rowid FROM model") executions"  # Each INSERT OR REPLACE takes the next rowid.
