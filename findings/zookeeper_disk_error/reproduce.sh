#!/bin/bash
# After a disk error, a ZooKeeper member appends behind a broken record, and loses those writes at its next start.
# Usage: THIS CLASS_PATH full|eio [restart]. With "restart", the member restarts after the error, and nothing is lost.
# Needs root, java, kazoo, a loop device, a temporary folder that supports chattr, and the ports 29321 to 29343.
set -eu
[ "${UNSHARED:-}" ] || UNSHARED=1 exec unshare --mount bash "$0" "$@"
class_path=$1 error=$2 work=$(mktemp -d)
trap 'set +e; { kill -9 $(jobs -p); wait; } 2>/dev/null; chattr -i "$work/disk"; umount "$work/1"; rm -r "$work"' EXIT
start() {
    java -XX:TieredStopAtLevel=1 -Dzookeeper.admin.enableServer=false -cp "$class_path" \
        org.apache.zookeeper.server.quorum.QuorumPeerMain "$work/$1.cfg" >>"$work/$1.log" 2>&1 &
    pids[$1]=$!
}
stop() { { kill -9 "${pids[$1]}" && wait "${pids[$1]}"; } 2>/dev/null || true; }
client() {
    timeout 90 python3 -c "import kazoo.client, logging, os, time; logging.disable()
zk = kazoo.client.KazooClient('127.0.0.1:2932$1', 40, connection_retry={'max_tries': -1, 'max_delay': 0.3})
zk.start(60)
$2"
}

# Member 1 has its own ext4. The long commit interval keeps the EIO away from the journal.
mkdir "$work"/{1,2,3}
truncate -s 32M "$work/disk"
mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 "$work/disk"
mount -o loop,commit=60 "$work/disk" "$work/1"
for n in 1 2 3; do
    echo $n >"$work/$n/myid"
    printf '%s\n' "dataDir=$work/$n" tickTime=2000 initLimit=10 syncLimit=5 >"$work/$n.cfg"
    for m in 1 2 3; do echo "server.$m=127.0.0.1:2933$m:2934$m;127.0.0.1:2932$m"; done >>"$work/$n.cfg"
done
start 1; start 2; client 2 "zk.create('/first')" # Member 2 leads.
start 3; client 3 "zk.get('/first')"; stop 3

if [ "$error" = full ]; then
    harm="for i in 1 2 3; do dd if=/dev/zero bs=4k >>$work/1/filler 2>/dev/null; sync -f $work/1; done"
else
    harm="sync -f $work/1; chattr +i $work/disk" # The loop device now fails every write.
fi
client 2 "os.system('$harm'); zk.create_async('/unacknowledged', b'x' * 5000)
while 'SyncRequestProcessor exited' not in open('$work/1.log').read(): time.sleep(0.01)"
[ $# = 2 ] || stop 1
chattr -i "$work/disk"; rm -f "$work/1/filler"
grep -A1 -m1 'Severe unrecoverable' "$work/1.log" | tail -n 1
remount() { [ "$error" = full ] || { umount "$work/1"; mount -o loop "$work/disk" "$work/1"; }; } # Empties the cache.
[ $# = 2 ] || { remount; start 1; }
until [ "$(grep -c 'following - broadcast' "$work/1.log")" -ge 2 ]; do sleep 0.2; [ $SECONDS -lt 150 ]; done
client 2 "for n in range(100): zk.create(f'/key-{n}')"

stop 1; stop 2; remount
start 1; start 3; client 1 "zk.create('/last')"; start 2
for n in 1 2 3; do
    client $n "zk.set('/', b'')
print('member $n has', sum('key' in name for name in zk.get_children('/')), 'of 100 acknowledged keys')"
done
