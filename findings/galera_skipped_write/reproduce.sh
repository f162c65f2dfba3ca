#!/bin/bash
# A joining Galera node leaves the cluster if it receives a rejected write both from the group and from its donor.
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
stop() { kill "${pids[$1]}"; wait "${pids[$1]}"; }
update() { sql "$1" "$(yes "UPDATE test.kv SET v = v + 1 WHERE k = $2;" | head -200)" >/dev/null; }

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
start 1 --wsrep-new-cluster
wait_until is_synced 1
sql 1 "CREATE TABLE test.kv (k INT PRIMARY KEY, v INT); INSERT INTO test.kv VALUES (1, 0), (2, 0)"
start 3
wait_until is_synced 3

rejoin() { # Node 1 updates row 1, and node 2 the given row.
    start 2
    wait_until is_synced 2
    stop 3
    for n in 1 2; do sql $n "SET GLOBAL wsrep_desync = ON"; done # Node 3 must wait for a donor, and queues the writes.
    start 3
    wait_until grep --quiet "Requesting state transfer failed" "$data/3.log"
    update 1 1 &
    update 2 "$1"
    wait $!
    echo "  certification failures: $(($(status 1 local_cert_failures) + $(status 2 local_cert_failures)))"
    stop 2 # The donor sends everything up to the latest change of the membership.
    sql 1 "SET GLOBAL wsrep_desync = OFF"
    wait_until grep --quiet -E "JOINED -> SYNCED|Applier thread exiting" "$data/3.log"
    sleep 1
    echo "  node 3: $(status 3 cluster_status), $(status 3 local_state_comment)"
    grep --only-matching "Writeset deserialization failed.*" "$data/3.log" || :
}
echo "control, different rows:"
rejoin 2
echo "the same row:"
rejoin 1
