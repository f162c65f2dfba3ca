#!/bin/bash
# Three crashes after which ZooKeeper does not start. Needs java, strace, kazoo, and the ports 29321 to 29323.
# The arguments are the class path, and one of: empty, header, epoch, control.
set -eu
data=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; rm -r "$data"' EXIT
log=$data/version-2/log.100000001
echo 1 >"$data/myid"
printf '%s\n' "dataDir=$data" standaloneEnabled=false initLimit=5 syncLimit=5 \
    "server.1=127.0.0.1:29322:29323;127.0.0.1:29321" >"$data/zoo.cfg"
server=(java -Dzookeeper.admin.enableServer=false -cp "$1" org.apache.zookeeper.server.quorum.QuorumPeerMain "$data/zoo.cfg")
connect() { python3 -c "import kazoo.client; kazoo.client.KazooClient('127.0.0.1:29321').start($1)" 2>/dev/null; }

# A client's session is the first entry of a new log. Kill the server at that log's first write or sync, or afterwards.
case $2 in
empty) calls=(-P "$log" -e inject=write:error=EIO:signal=KILL) ;;
header) calls=(-P "$log" -e inject=fdatasync:error=EIO:signal=KILL) ;;
*) calls=(-e trace=fsync,fdatasync,rename) ;;
esac
strace -Dfy -o "$data/calls" "${calls[@]}" "${server[@]}" >"$data/output" 2>&1 &
connect 15 || true
kill -9 $! 2>/dev/null || true
wait $! 2>/dev/null || true
grep -E 'sync|rename' "$data/calls" | tail -n 4 | sed -E "s#$data/##g; s/^[0-9]+ +//; s/[0-9]+</</"

# Undo what was never synced, as a power loss may: the log's first block, or the rename of the epoch's file.
[ "$2" != header ] || dd if=/dev/zero of="$log" bs=4096 count=1 conv=notrunc status=none
[ "$2" != epoch ] || printf 0 >"$data/version-2/currentEpoch"
"${server[@]}" >"$data/output" 2>&1 &
connect 15 && echo "it serves again" || grep -m 1 '^java.io' "$data/output" | sed "s#$data/##"
