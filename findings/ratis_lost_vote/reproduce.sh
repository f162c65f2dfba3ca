#!/bin/bash
# Requests a vote from a node on ext4, cuts its power, and requests a vote for another candidate in the same term.
# Usage: THIS [synced]. With "synced", the script syncs the node's folder first, and the second vote is refused.
# Needs root, a loop device, and the jars in examples/ratis/target/dependency.
set -eu
[ "${UNSHARED:-}" ] || UNSHARED=1 exec unshare --mount bash "$0" "$@"
cd "$(dirname "$0")/../../examples/ratis"
work=$(mktemp -d)
trap 'set +e; umount "$work/data"; rm -r "$work"' EXIT
mkdir "$work/data" && truncate -s 32M "$work/disk"
mkfs.ext4 -q -b 4096 -E lazy_itable_init=0 "$work/disk" && mount -o loop "$work/disk" "$work/data"
cat >"$work/Vote.java" <<'JAVA'
import java.util.*;
import org.apache.ratis.proto.RaftProtos.*;
import org.apache.ratis.protocol.*;
import org.apache.ratis.server.*;
import org.apache.ratis.server.storage.RaftStorage;

public class Vote {
  public static void main(String[] a) throws Exception {
    var p = new org.apache.ratis.conf.RaftProperties();
    p.set("raft.server.storage.dir", a[0]);
    p.set("raft.grpc.server.host", "127.0.0.1");
    p.set("raft.server.rpc.timeout.min", "60s"); // The node must not start an election itself.
    p.set("raft.server.rpc.timeout.max", "61s");
    List<RaftPeer> peers = new ArrayList<>();
    for (int n = 1; n <= 3; n++) peers.add(RaftPeer.newBuilder().setId("n" + n).setAddress("127.0.0.1:2900" + n).build());
    RaftGroupId group = RaftGroupId.valueOf(new UUID(1, 1));
    RaftServer server = RaftServer.newBuilder().setGroup(RaftGroup.valueOf(group, peers)).setProperties(p)
        .setServerId(peers.get(0).getId()).setOption(RaftStorage.StartupOption.RECOVER)
        .setStateMachine(new org.apache.ratis.statemachine.impl.BaseStateMachine()).build();
    server.start();
    new ProcessBuilder("sync", "--file-system", a[0]).start().waitFor(); // Only the vote can be lost.
    var reply = server.requestVote(RequestVoteRequestProto.newBuilder().setCandidateTerm(1)
        .setServerRequest(RaftRpcRequestProto.newBuilder().setReplyId(server.getId().toByteString())
            .setRequestorId(RaftPeerId.valueOf(a[1]).toByteString())
            .setRaftGroupId(RaftGroupIdProto.newBuilder().setId(group.toByteString()))).build());
    System.out.println("n1 votes for " + a[1] + " in term " + reply.getTerm() + ": " + reply.getServerReply().getSuccess());
    Runtime.getRuntime().halt(0);
  }
}
JAVA
vote() { java -cp 'target/dependency/*' -Dorg.slf4j.simpleLogger.defaultLogLevel=off "$work/Vote.java" "$work/data/n1" "$1"; }

vote n2
[ $# = 0 ] || sync "$work"/data/n1/*/current
# A copy of the device has what a power loss would leave.
cp "$work/disk" "$work/copy"
umount "$work/data"; mount -o loop "$work/copy" "$work/data"
vote n3
