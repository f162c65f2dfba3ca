import com.alipay.sofa.jraft.*;
import com.alipay.sofa.jraft.closure.ReadIndexClosure;
import com.alipay.sofa.jraft.conf.Configuration;
import com.alipay.sofa.jraft.core.StateMachineAdapter;
import com.alipay.sofa.jraft.entity.*;
import com.alipay.sofa.jraft.error.*;
import com.alipay.sofa.jraft.option.NodeOptions;
import com.alipay.sofa.jraft.storage.snapshot.*;
import com.sun.net.httpserver.HttpServer;
import java.io.*;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.util.concurrent.*;

/** java JraftKv PEER MEMBERS CLIENT_PORT DATA. Reads use ReadIndex, on any node. */
public class JraftKv extends StateMachineAdapter {
  static class Reply extends CompletableFuture<String> implements Closure {
    public void run(Status status) { completeExceptionally(new IOException("" + status)); }
  }
  volatile ConcurrentHashMap<String, String> items = new ConcurrentHashMap<>();

  @Override public void onApply(com.alipay.sofa.jraft.Iterator entries) {
    for (; entries.hasNext(); entries.next()) {
      ByteBuffer data = entries.getData().duplicate();
      byte[] bytes = new byte[data.remaining()];
      data.get(bytes);
      String[] words = new String(bytes).split(" ", 2);
      items.put(words[0], words[1]);
      if (entries.done() instanceof Reply reply) reply.complete(items.get(words[0]));
    }
  }
  @Override public void onSnapshotSave(SnapshotWriter writer, Closure done) {
    try (FileOutputStream file = new FileOutputStream(writer.getPath() + "/items")) {
      ObjectOutputStream out = new ObjectOutputStream(new BufferedOutputStream(file));
      out.writeObject(items);
      out.flush();
      file.getFD().sync();
    } catch (IOException e) {
      done.run(new Status(RaftError.EIO, "cannot save"));
      return;
    }
    done.run(writer.addFile("items") ? Status.OK() : new Status(RaftError.EIO, "cannot add"));
  }
  @Override public boolean onSnapshotLoad(SnapshotReader reader) {
    try (ObjectInputStream in = new ObjectInputStream(new BufferedInputStream(new FileInputStream(reader.getPath() + "/items")))) {
      items = (ConcurrentHashMap<String, String>) in.readObject();
      return true;
    } catch (Exception e) {
      e.printStackTrace();
      return false;
    }
  }
  @Override public void onError(RaftException e) {
    System.err.println("the node has failed: " + e.getStatus());
    Runtime.getRuntime().halt(1);
  }

  public static void main(String[] a) throws Exception {
    NodeOptions options = new NodeOptions();
    JraftKv store = new JraftKv();
    options.setFsm(store);
    options.setLogUri(a[3] + "/log");
    options.setRaftMetaUri(a[3] + "/meta");
    options.setSnapshotUri(a[3] + "/snapshot");
    options.setSnapshotIntervalSecs(3);
    options.getRaftOptions().setSyncMeta(true);
    Configuration members = new Configuration();
    members.parse(a[1]);
    options.setInitialConf(members);
    Node node;
    try {
      PeerId me = PeerId.parsePeer(a[0]);
      com.alipay.sofa.jraft.util.RpcFactoryHelper.rpcFactory().ensurePipeline();
      var rpc = new com.alipay.sofa.jraft.rpc.impl.BoltRpcServer(new com.alipay.remoting.rpc.RpcServer("127.0.0.1", me.getPort(), true));
      com.alipay.sofa.jraft.rpc.RaftRpcServerFactory.addRaftRequestProcessors(rpc);
      node = new RaftGroupService("kv", me, options, rpc).start();
    } catch (Throwable e) {
      e.printStackTrace();
      Runtime.getRuntime().halt(1);
      return;
    }
    HttpServer http = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(a[2])), 100);
    http.setExecutor(Executors.newCachedThreadPool());
    http.createContext("/", x -> {
      int status = 200;
      String response, path = x.getRequestURI().getPath(), body = new String(x.getRequestBody().readAllBytes());
      try {
        if (path.equals("/status")) response = "{\"leader\":\"" + node.getLeaderId() + "\"}";
        else if (path.equals("/transfer")) {
          Status result = node.transferLeadershipTo(PeerId.parsePeer(x.getRequestURI().getQuery()));
          if (!result.isOk()) status = 409;
          response = "" + result;
        } else {
          Reply reply = new Reply();
          String key = path.substring("/kv/".length());
          if (x.getRequestMethod().equals("PUT")) node.apply(new Task(ByteBuffer.wrap((key + " " + body).getBytes()), reply));
          else node.readIndex(new byte[0], new ReadIndexClosure() {
            public void run(Status result, long index, byte[] context) {
              if (result.isOk()) reply.complete(store.items.get(key));
              else reply.run(result);
            }
          });
          String value = reply.get(5, TimeUnit.SECONDS);
          if (value == null) status = 404;
          response = "{\"value\":\"" + value + "\"}";
        }
      } catch (Exception e) { status = 500; response = "" + e; }
      x.sendResponseHeaders(status, response.getBytes().length);
      x.getResponseBody().write(response.getBytes());
      x.close();
    });
    http.start();
  }
}
