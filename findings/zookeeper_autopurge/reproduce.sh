#!/bin/bash
# ZooKeeper purges logs that only unsynced snapshots cover. Needs java, strace, kazoo, and the port 29311.
# The argument is the class path of ZooKeeper. With a second argument, the snapshots survive, and so do all writes.
set -eu
data=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null; rm -r "$data"' EXIT
printf '%s\n' "dataDir=$data" clientPortAddress=127.0.0.1 clientPort=29311 snapCount=100 >"$data/zoo.cfg"
server=(java -Dzookeeper.admin.enableServer=false -cp "$1" org.apache.zookeeper.server.quorum.QuorumPeerMain "$data/zoo.cfg")
client() {
    python3 -c "import kazoo.client; zk = kazoo.client.KazooClient('127.0.0.1:29311'); zk.start(60); $1" 2>/dev/null
}

strace --seccomp-bpf -Dfy -o "$data/calls" -e trace=fsync,fdatasync "${server[@]}" >"$data/log" 2>&1 &
client "[zk.create(f'/key-{n}') for n in range(1000)]"
kill -9 $! && wait $! 2>/dev/null || true
snapshots=("$data"/version-2/snapshot.*)
echo "${#snapshots[@]} snapshots; syncs of logs: $(grep -c /log "$data/calls"), of snapshots: $(grep -c /snapshot "$data/calls")"

# The purge at the next start removes the old logs first. Kill it before it removes the first old snapshot.
echo autopurge.purgeInterval=1 >>"$data/zoo.cfg"
strace -fo /dev/null "${snapshots[@]/#/-P}" -e inject=unlink,unlinkat:error=EIO:signal=KILL "${server[@]}" >"$data/log" 2>&1 &
wait $! 2>/dev/null || true

# Empty the five newest snapshots, as a power loss may.
[ $# = 2 ] || ls -t "${snapshots[@]}" | head -n 5 | xargs truncate -s 0
"${server[@]}" >"$data/log" 2>&1 &
client "print(sum(name.startswith('key') for name in zk.get_children('/')), 'of 1000 acknowledged keys are left')"
