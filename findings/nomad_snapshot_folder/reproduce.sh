#!/bin/bash
# Nomad never syncs the folder that holds a snapshot's files. Needs nomad, curl, strace, and the ports 29301 to 29303.
set -eu
data=$(mktemp -d)
trap 'rm -r "$data"' EXIT
cat >"$data/nomad.hcl" <<END
data_dir = "$data"
bind_addr = "127.0.0.1"
ports { http = 29301, rpc = 29302, serf = 29303 }
advertise { http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }
disable_update_check = true
consul { address = "127.0.0.1:1", auto_advertise = false, server_auto_join = false }
server {
  enabled = true
  bootstrap_expect = 1
  raft_snapshot_threshold = 50
  raft_snapshot_interval = "1s"
  raft_trailing_logs = 5
}
END
strace -Dfy -o "$data/calls" -e trace=fsync,fdatasync,renameat nomad agent -config "$data/nomad.hcl" >"$data/log" 2>&1 &
until grep -qs 'snapshot complete' "$data/log"; do
    curl -sf -X PUT -d '{"Items": {"x": "1"}}' 127.0.0.1:29301/v1/var/x >/dev/null || sleep 0.5
done
kill -9 $! && wait $! 2>/dev/null || true
grep -F raft/snapshots "$data/calls" | sed -E "s#$data/server/raft/##g; s/^[0-9]+ +//; s/AT_FDCWD[^ ]* //g; s/[0-9]+</</"

# Remove the names that were never synced, as a power loss may.
rm "$data"/server/raft/snapshots/*/*
timeout 20 nomad agent -config "$data/nomad.hcl" 2>&1 | grep '^panic'
