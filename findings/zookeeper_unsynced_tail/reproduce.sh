#!/bin/bash
# ZooKeeper replays the unsynced end of a log and never syncs it. After a power loss, it does not start again.
# Usage: THIS CLASS_PATH [synced]. With "synced", the script syncs the old log, and the server starts.
# Needs root, java, strace, kazoo, a loop device, and the port 29381.
set -eu
[ "${UNSHARED:-}" ] || UNSHARED=1 exec unshare --mount bash "$0" "$@"
work=$(mktemp -d)
stop() { { kill -9 $(jobs -p) || true; wait; } 2>/dev/null; }
trap 'set +e; stop; umount "$work/data"; rm -r "$work"' EXIT
mkdir "$work/data" && truncate -s 32M "$work/disk"
mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 "$work/disk" && mount -o loop "$work/disk" "$work/data"
printf '%s\n' "dataDir=$work/data" clientPortAddress=127.0.0.1 clientPort=29381 >"$work/zoo.cfg"
server=(java -XX:TieredStopAtLevel=1 -Dzookeeper.admin.enableServer=false -cp "$1"
    org.apache.zookeeper.server.quorum.QuorumPeerMain "$work/zoo.cfg")
client() {
    python3 -c "import kazoo.client
zk = kazoo.client.KazooClient('127.0.0.1:29381', connection_retry={'max_tries': -1, 'max_delay': 0.3})
zk.start(20); $1" 2>/dev/null
}

# The third sync of the log, which is that of /b, kills the server instead.
strace -Dfo /dev/null -e inject=fdatasync:error=EIO:signal=KILL:when=3 "${server[@]}" >"$work/log" 2>&1 &
{ client "import os; zk.create('/a'); os.system('sync -f $work/data'); zk.create('/b')" || stop; } 2>/dev/null
"${server[@]}" >"$work/log" 2>&1 &
client "zk.create('/c'); print('before the power loss:', zk.get_children('/'))"
[ $# = 1 ] || sync "$work/data/version-2/log.1"

# A copy of the device has what a power loss would leave.
stop; cp "$work/disk" "$work/copy"
umount "$work/data"; mount -o loop "$work/copy" "$work/data"
"${server[@]}" >"$work/log" 2>&1 &
client "print('after it:', zk.get_children('/'))" || grep -m1 '^java.*Exception' "$work/log"
