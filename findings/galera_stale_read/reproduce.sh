#!/bin/bash
# A Galera node that has no room for a write answers a waiting read without it, despite wsrep_sync_wait.
# Needs Debian's mariadb-server, galera-4 and rsync, a user other than root, and the ports 29101 to 29133.
set -eu
data=$(mktemp -d)
declare -a pids
trap '{ kill -9 -- "${pids[@]/#/-}" || :; wait; } 2>/dev/null; rm -rf "$data"' EXIT

sql() { mariadb --no-defaults --socket="$data/$1.sock" --user=root --skip-column-names --force <<<"$2" 2>&1 || :; }
status() { sql "$1" "SHOW STATUS LIKE 'wsrep_$2'" | cut -f2; }
is_synced() { [[ $(status "$1" local_state_comment) == Synced ]]; }
wait_until() { for _ in {1..200}; do "$@" && return; sleep 0.2; done; echo "timeout: $*"; tail "$data"/*.log; exit 1; }
start() { setsid mariadbd --defaults-file="$data/$1.cnf" "${@:2}" >"$data/$1.log" 2>&1 & pids[$1]=$!; }

for n in 1 2 3; do
    cat >"$data/$n.cnf" <<END
[mysqld]
datadir=$data/$n
socket=$data/$n.sock
bind_address=127.0.0.1
port=2910$n
innodb_file_per_table=OFF
binlog_format=ROW
wsrep_on=ON
wsrep_provider=/usr/lib/galera/libgalera_smm.so
wsrep_cluster_address=gcomm://127.0.0.1:29111,127.0.0.1:29112,127.0.0.1:29113
wsrep_node_address=127.0.0.1:2911$n
wsrep_sst_receive_address=127.0.0.1:2912$n
wsrep_provider_options="gmcast.listen_addr=tcp://127.0.0.1:2911$n;ist.recv_addr=127.0.0.1:2913$n"
END
    mkdir "$data/$n"
done
mariadb-install-db --defaults-file="$data/1.cnf" --auth-root-authentication-method=normal >/dev/null 2>&1
start 1 --wsrep-new-cluster
wait_until is_synced 1
sql 1 "CREATE TABLE test.kv (k INT PRIMARY KEY, v TEXT)"
start 2
wait_until is_synced 2
start 3 --innodb-data-file-path=ibdata1:12M # The file cannot grow, as on a full disk.
wait_until is_synced 3

count() { echo "node $1 counts: $(sql "$1" "SET wsrep_sync_wait = 1; SELECT COUNT(*) FROM test.kv")"; }
sql 1 "INSERT INTO test.kv SELECT seq, REPEAT('x', 500) FROM test.seq_1_to_40000"
count 3
count 2 # The control.
grep --only-matching --max-count=1 HA_ERR_RECORD_FILE_FULL "$data/3.log"
