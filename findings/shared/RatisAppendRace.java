import java.io.File;
import java.util.*;
import java.util.concurrent.*;
import org.apache.ratis.conf.RaftProperties;
import org.apache.ratis.proto.RaftProtos.*;
import org.apache.ratis.protocol.*;
import org.apache.ratis.server.*;
import org.apache.ratis.statemachine.TransactionContext;
import org.apache.ratis.statemachine.impl.BaseStateMachine;
import org.apache.ratis.thirdparty.com.google.protobuf.ByteString;

/**
 * Plays the leaders of five nodes against one real follower: java RatisAppendRace EMPTY_FOLDER MODE [control]
 * Entries of odd terms are never committed. The next leader overwrites each, and meanwhile sends a "heartbeat" or
 * another "append". In the mode "resend", one leader sends an entry, and then that entry again with the next.
 */
public class RatisAppendRace extends BaseStateMachine {
  static final RaftGroupId GROUP = RaftGroupId.randomId();
  static RaftServer server;

  @Override public CompletableFuture<Message> applyTransaction(TransactionContext t) {
    LogEntryProto entry = t.getLogEntry();
    if (entry.getTerm() % 2 == 1) finish("try " + entry.getTerm() / 2 + ": the follower applied an uncommitted entry");
    return super.applyTransaction(t);
  }

  static void finish(String result) {
    System.out.println(result);
    Runtime.getRuntime().halt(0);
  }

  static AppendEntriesRequestProto request(long term, long previousTerm, long previous, long commit, int entries) {
    var request = AppendEntriesRequestProto.newBuilder().setLeaderTerm(term).setLeaderCommit(commit)
        .setServerRequest(RaftRpcRequestProto.newBuilder().setReplyId(ByteString.copyFromUtf8("n1"))
            .setRequestorId(ByteString.copyFromUtf8("n" + (2 + term % 2)))
            .setRaftGroupId(RaftGroupIdProto.newBuilder().setId(GROUP.toByteString())));
    if (previous >= 0) request.setPreviousLog(TermIndexProto.newBuilder().setTerm(previousTerm).setIndex(previous));
    for (int i = 1; i <= entries; i++) request.addEntries(LogEntryProto.newBuilder().setTerm(term).setIndex(previous + i)
        .setStateMachineLogEntry(StateMachineLogEntryProto.newBuilder().setClientId(ClientId.randomId().toByteString())));
    return request.build();
  }

  /** Send a request, and repeat it while the follower lacks the previous entry. */
  static void send(long term, long previousTerm, long previous, long commit, int entries) {
    var request = request(term, previousTerm, previous, commit, entries);
    try {
      while (server.appendEntriesAsync(request).get().getResult() != AppendEntriesReplyProto.AppendResult.SUCCESS)
        Thread.yield();
    } catch (Exception e) {
      System.out.println("term " + term + ", request after entry " + previous + ": " + e.getMessage());
    }
  }

  public static void main(String[] a) throws Exception {
    RaftProperties p = new RaftProperties();
    RaftServerConfigKeys.setStorageDir(p, List.of(new File(a[0])));
    p.set("raft.grpc.server.host", "127.0.0.1");
    p.set("raft.server.rpc.timeout.min", "60s"); // The follower must not start an election.
    p.set("raft.server.rpc.timeout.max", "61s");
    if (a.length > 2) RaftServerConfigKeys.Log.setAppendEntriesComposeEnabled(p, false);
    List<RaftPeer> peers = new ArrayList<>();
    for (int n = 1; n <= 5; n++) peers.add(RaftPeer.newBuilder().setId("n" + n).setAddress("127.0.0.1:2900" + n).build());
    server = RaftServer.newBuilder().setGroup(RaftGroup.valueOf(GROUP, peers)).setProperties(p)
        .setServerId(peers.get(0).getId()).setStateMachine(new RatisAppendRace()).build();
    server.start();
    var log = server.getDivision(GROUP).getRaftLog();
    ExecutorService otherStream = Executors.newSingleThreadExecutor();
    send(2, 0, -1, 0, 1);
    if (a[1].equals("resend")) {
      AppendEntriesRequestProto shorter = request(2, 2, 0, 0, 1), longer = request(2, 2, 0, 0, 2);
      server.appendEntriesAsync(shorter);
      var reply = server.appendEntriesAsync(longer).get();
      Thread.sleep(1000);
      finish(reply.getResult() + " up to entry " + reply.getMatchIndex() + "; the log ends at " + (log.getNextIndex() - 1));
    }
    for (int attempt = 1; attempt <= 100; attempt++) {
      long term = 2 * attempt + 2, last = log.getNextIndex() - 1;
      if (log.getTermIndex(last).getTerm() != term - 2) finish("try " + (attempt - 1) + ": the append failed");
      send(term - 1, term - 2, last, last, 1);
      send(term, term - 2, last, last, 0);
      Future<?> second = otherStream.submit(() -> send(term, term, last + 1, last + 1, a[1].equals("heartbeat") ? 0 : 1));
      send(term, term - 2, last, last + 1, 1);
      second.get();
      var end = log.getLastEntryTermIndex();
      if (end.getTerm() == term) send(term, term, end.getIndex(), end.getIndex(), 0);
      Thread.sleep(2);
    }
    finish("100 tries: the follower applied only committed entries");
  }
}
