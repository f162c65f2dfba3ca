import com.sun.net.httpserver.*;
import java.io.*;
import java.net.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.ratis.conf.RaftProperties;
import org.apache.ratis.grpc.GrpcConfigKeys;
import org.apache.ratis.io.MD5Hash;
import org.apache.ratis.protocol.*;
import org.apache.ratis.server.*;
import org.apache.ratis.server.protocol.TermIndex;
import org.apache.ratis.server.storage.*;
import org.apache.ratis.statemachine.TransactionContext;
import org.apache.ratis.statemachine.impl.*;
import org.apache.ratis.util.*;

/** java RatisKv NODE n1=host:port,n2=host:port CLIENT_HOST:PORT DATA */
public class RatisKv extends BaseStateMachine {
  record Item(String value, long index) implements Serializable {}
  private final SimpleStateMachineStorage storage = new SimpleStateMachineStorage();
  private Map<String, Item> items = new HashMap<>();

  @Override public void initialize(RaftServer s, RaftGroupId g, RaftStorage r) throws IOException {
    super.initialize(s, g, r);
    storage.init(r);
    getLifeCycle().startAndTransition(this::load);
  }
  @Override public org.apache.ratis.statemachine.StateMachineStorage getStateMachineStorage() { return storage; }
  @Override public void notifyLogFailed(Throwable cause, org.apache.ratis.proto.RaftProtos.LogEntryProto entry) {
    Runtime.getRuntime().halt(1); // Ratis leaves the handling of a failed log write to the application.
  }
  @Override public void pause() {
    getLifeCycle().transition(LifeCycle.State.PAUSING);
    getLifeCycle().transition(LifeCycle.State.PAUSED);
  }
  @Override public void reinitialize() throws IOException {
    load();
    getLifeCycle().transition(LifeCycle.State.STARTING);
    getLifeCycle().transition(LifeCycle.State.RUNNING);
  }
  private synchronized void load() throws IOException {
    SingleFileSnapshotInfo last = storage.loadLatestSnapshot();
    if (last == null) return;
    File file = last.getFile().getPath().toFile();
    MD5Hash saved = last.getFile().getFileDigest(); // Null after a crash between the rename and the .md5 file.
    if (saved != null) MD5FileUtil.verifySavedMD5(file, saved);
    try (ObjectInputStream in = new ObjectInputStream(new FileInputStream(file))) {
      items = (Map<String, Item>) in.readObject();
    } catch (ClassNotFoundException e) { throw new IOException(e); }
    updateLastAppliedTermIndex(SimpleStateMachineStorage.getTermIndexFromSnapshotFile(file));
  }
  @Override public synchronized long takeSnapshot() throws IOException {
    TermIndex at = getLastAppliedTermIndex();
    File file = storage.getSnapshotFile(at.getTerm(), at.getIndex()), tmp = new File(file + ".part");
    try (FileOutputStream raw = new FileOutputStream(tmp); ObjectOutputStream out = new ObjectOutputStream(raw)) {
      out.writeObject(items);
      out.flush();
      raw.getFD().sync();
    }
    Files.move(tmp.toPath(), file.toPath(), StandardCopyOption.ATOMIC_MOVE, StandardCopyOption.REPLACE_EXISTING);
    MD5Hash md5 = MD5FileUtil.computeAndSaveMd5ForFile(file);
    storage.updateLatestSnapshot(new SingleFileSnapshotInfo(new FileInfo(file.toPath(), md5), at));
    return at.getIndex();
  }
  @Override public synchronized CompletableFuture<Message> query(Message m) {
    Item item = items.get(m.getContent().toStringUtf8());
    return CompletableFuture.completedFuture(Message.valueOf(item == null ? "" : item.index + " " + item.value));
  }
  @Override public synchronized CompletableFuture<Message> applyTransaction(TransactionContext t) {
    var entry = t.getLogEntry();
    String[] put = entry.getStateMachineLogEntry().getLogData().toStringUtf8().split(" ", 3); // key, expected, value
    Item old = items.get(put[0]);
    boolean done = put[1].equals("-") || Long.parseLong(put[1]) == (old == null ? 0 : old.index);
    if (done) items.put(put[0], new Item(put[2], entry.getIndex()));
    updateLastAppliedTermIndex(TermIndex.valueOf(entry));
    return CompletableFuture.completedFuture(Message.valueOf(done ? "" + entry.getIndex() : "no"));
  }

  public static void main(String[] a) throws Exception {
    Thread.currentThread().setUncaughtExceptionHandler((thread, e) -> {
      thread.getThreadGroup().uncaughtException(thread, e);
      Runtime.getRuntime().halt(1); // After a failed start, threads of Ratis would keep the process alive.
    });
    RaftPeerId me = RaftPeerId.valueOf(a[0]);
    List<RaftPeer> peers = new ArrayList<>();
    for (String p : a[1].split(","))
      peers.add(RaftPeer.newBuilder().setId(p.split("=")[0]).setAddress(p.split("=")[1]).build());
    RaftPeer self = peers.stream().filter(p -> p.getId().equals(me)).findFirst().get();
    RaftGroup group = RaftGroup.valueOf(RaftGroupId.valueOf(new UUID(1, 1)), peers);
    RaftProperties p = new RaftProperties();
    RaftServerConfigKeys.setStorageDir(p, List.of(new File(a[3])));
    GrpcConfigKeys.Server.setHost(p, "127.0.0.1");
    GrpcConfigKeys.Server.setPort(p, Integer.parseInt(self.getAddress().split(":")[1]));
    for (String key : System.getProperties().stringPropertyNames()) if (key.startsWith("raft.")) p.set(key, System.getProperty(key));
    RaftServer server = RaftServer.newBuilder().setGroup(group).setProperties(p).setServerId(me)
        .setStateMachine(new RatisKv()).setOption(RaftStorage.StartupOption.RECOVER).build();
    server.start();
    RaftServer.Division division = server.getDivision(group.getGroupId());
    ClientId id = ClientId.randomId();
    AtomicLong calls = new AtomicLong();
    HttpServer http = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(a[2].split(":")[1])), 100);
    http.setExecutor(Executors.newCachedThreadPool());
    http.createContext("/", x -> {
      int status = 500;
      String response;
      try {
        String path = x.getRequestURI().getPath(), query = x.getRequestURI().getQuery();
        String body = new String(x.getRequestBody().readAllBytes());
        DivisionInfo info = division.getInfo();
        if (path.equals("/status")) {
          long term;
          RaftPeerId leader;
          do { term = info.getCurrentTerm(); leader = info.getLeaderId(); } while (term != info.getCurrentTerm());
          response = "{\"leader\":\"" + (leader == null ? "" : leader) + "\",\"term\":" + term + ",\"applied\":" + info.getLastAppliedIndex() + "}";
          status = 200;
        } else {
          boolean write = x.getRequestMethod().equals("PUT");
          String key = path.substring("/kv/".length());
          if (write && !info.isLeader()) { status = 421; throw new IOException("not the leader"); }
          RaftClientReply reply = server.submitClientRequestAsync(RaftClientRequest.newBuilder().setClientId(id)
              .setServerId(me).setGroupId(group.getGroupId()).setCallId(calls.incrementAndGet())
              .setType(write ? RaftClientRequest.writeRequestType() : RaftClientRequest.readRequestType())
              .setMessage(Message.valueOf(write ? key + " " + (query == null ? "-" : query) + " " + body : key)).build()).get(8, TimeUnit.SECONDS);
          if (!reply.isSuccess()) throw new IOException("" + reply.getException());
          String result = reply.getMessage().getContent().toStringUtf8();
          status = result.equals("no") ? 409 : result.isEmpty() ? 404 : 200;
          String[] read = result.split(" ", 2);
          response = status != 200 ? "{}" : write ? "{\"index\":" + result + "}" : "{\"index\":" + read[0] + ",\"value\":\"" + read[1] + "\"}";
        }
      } catch (Throwable e) { response = "{\"error\":\"" + ("" + e).replace('"', '\'').replace('\n', ' ') + "\"}"; }
      byte[] bytes = response.getBytes();
      x.getResponseHeaders().set("Content-Type", "application/json");
      x.sendResponseHeaders(status, bytes.length);
      x.getResponseBody().write(bytes);
      x.close();
    });
    http.start();
  }
}
