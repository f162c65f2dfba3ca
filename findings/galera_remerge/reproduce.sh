#!/bin/bash
# Galera makes its most outdated node primary, and the two nodes with the data abort.
# Needs Debian's mariadb-server, galera-4 and rsync, a user other than root, and the ports 29101 to 29133.
set -eu
data=$(mktemp -d)
declare -a pids
trap 'kill -9 "${pids[@]}" 2>/dev/null; rm -rf "$data"' EXIT

sql() { mariadb --no-defaults --socket="$data/$1.sock" --user=root --skip-column-names --execute="$2" 2>/dev/null; }
wait_for() { until [[ $(sql "$1" "SHOW STATUS LIKE '$2'") == *$3 ]]; do sleep 0.2; done; }
start() { mariadbd --defaults-file="$data/$1.cnf" "${@:2}" >>"$data/$1.log" 2>&1 & pids[$1]=$!; disown; }
recover() { # as galera_recovery does for systemd
    position=$(mariadbd --defaults-file="$data/$1.cnf" --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: //p')
    start "$1" --wsrep-start-position="$position"
}

for n in 1 2 3; do
    cat >"$data/$n.cnf" <<END
[mysqld]
datadir=$data/$n
socket=$data/$n.sock
bind_address=127.0.0.1
port=2910$n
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
start 1 --wsrep-new-cluster && wait_for 1 wsrep_local_state_comment Synced
for n in 2 3; do start $n && wait_for $n wsrep_local_state_comment Synced; done
sql 1 "CREATE TABLE test.kv (k INT PRIMARY KEY, v TEXT); INSERT INTO test.kv VALUES (1, 'old')"

# Nodes 1 and 2 continue without node 3, and then crash.
kill -STOP "${pids[3]}"
wait_for 1 wsrep_cluster_size 2
sql 1 "UPDATE test.kv SET v = 'new'"
for k in $(seq 2 9); do sql 1 "INSERT INTO test.kv VALUES ($k, '')"; done
echo "node 2 reads: $(sql 2 "SET wsrep_sync_wait = 1; SELECT v FROM test.kv WHERE k = 1")"
kill -9 "${pids[1]}" "${pids[2]}"
kill -CONT "${pids[3]}"
wait_for 3 wsrep_cluster_status non-Primary

# Node 3 is there when they restore their primary component.
recover 1 && wait_for 3 wsrep_cluster_size 2
recover 2
until value=$(sql 3 "SET wsrep_sync_wait = 1; SELECT v FROM test.kv WHERE k = 1") || ! kill -0 "${pids[2]}" 2>/dev/null
do :; done
echo "node 3 reads: ${value:-nothing}"
grep --no-filename --only-matching "Reversing history.*" "$data"/*.log
