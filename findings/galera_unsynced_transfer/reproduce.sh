#!/bin/bash
# A Galera node returns old rows after a state transfer and a power cut on real ext4. Usage: unshare --mount THIS [synced]
# Needs Debian's mariadb-server, galera-4 and rsync, root for a loop device, and the ports 29101 to 29132.
# With "synced", the script syncs the received files before the cut, and the node has all writes.
set -eu
data=$(mktemp -d)
declare -a pids
trap '{ kill -9 -- "${pids[@]/#/-}" || :; wait; } 2>/dev/null; umount -l "$data/2" || :; rm -rf "$data"' EXIT
as_user=(unshare --map-user=1000 --map-group=1000) # The state transfer does not work as root.

sql() { mariadb --no-defaults --socket="$data/$1.sock" --user=root --skip-column-names --execute="$2" 2>&1; }
has() { [[ $(sql "$1" "SHOW STATUS LIKE 'wsrep_$2'") == *$3 ]]; }
wait_until() { for _ in {1..200}; do "$@" && return; sleep 0.2; done; echo "timeout: $*"; tail "$data"/*.log; exit 1; }
start() {
    setsid "${as_user[@]}" mariadbd --defaults-file="$data/$1.cnf" "${@:2}" >"$data/$1.log" 2>&1 &
    pids[$1]=$!
    wait_until has "$1" local_state_comment Synced
}

for n in 1 2; do # Its weight keeps node 1 primary, which saves a third node.
    cat >"$data/$n.cnf" <<END
[mysqld]
datadir=$data/$n/db
socket=$data/$n.sock
bind_address=127.0.0.1
port=2910$n
binlog_format=ROW
wsrep_on=ON
wsrep_provider=/usr/lib/galera/libgalera_smm.so
wsrep_cluster_address=gcomm://127.0.0.1:29111,127.0.0.1:29112
wsrep_node_address=127.0.0.1:2911$n
wsrep_sst_receive_address=127.0.0.1:2912$n
wsrep_provider_options="gmcast.listen_addr=tcp://127.0.0.1:2911$n;ist.recv_addr=127.0.0.1:2913$n;pc.weight=$((3 - n))"
END
    mkdir "$data/$n"
done
truncate --size=1G "$data/disk"
mkfs.ext4 -q -E lazy_itable_init=0 "$data/disk"
mount -o loop "$data/disk" "$data/2"
mkdir "$data"/{1,2}/db
"${as_user[@]}" mariadb-install-db --defaults-file="$data/1.cnf" --auth-root-authentication-method=normal &>/dev/null
start 1 --wsrep-new-cluster
sql 1 "USE test; CREATE TABLE kv (k INT PRIMARY KEY, v CHAR(200)); INSERT INTO kv SELECT seq, 'old' FROM seq_1_to_1000"
start 2

# Node 2 misses a write, and receives it in a full state transfer.
kill "${pids[2]}"
wait "${pids[2]}"
sql 1 "UPDATE test.kv SET v = 'new'"
rm "$data/2/db/grastate.dat"
start 2
sql 2 "CREATE TABLE test.other (k INT PRIMARY KEY); INSERT INTO test.other VALUES (1)"
if [[ ${1:-} == synced ]]; then sync --file-system "$data/2"; fi
sleep 6 # Longer than the interval of ext4's journal.

# The power cut: a copy of the device has all that the kernel has written, and nothing of its page cache.
{ kill -9 "${pids[2]}"; wait "${pids[2]}" || :; } 2>/dev/null
cp "$data/disk" "$data/after"
umount "$data/2"
mount -o loop "$data/after" "$data/2"

wait_until has 1 cluster_size 1
"${as_user[@]}" mariadbd --defaults-file="$data/2.cnf" --wsrep-recover &>"$data/recovery.log" # as galera_recovery does
start 2 --wsrep-start-position="$(sed -n 's/.*Recovered position: //p' "$data/recovery.log")"
grep --no-filename --only-matching -E "rsync .ST completed|\[ERROR\].*" "$data"/{recovery,2}.log || :
for n in 1 2; do
    echo "node $n is Synced, and reads:" $(sql $n "SET wsrep_sync_wait = 1; SELECT COUNT(*), v FROM test.kv GROUP BY v")
done
