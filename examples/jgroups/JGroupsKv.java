import static java.nio.charset.StandardCharsets.UTF_8;
import static java.util.concurrent.TimeUnit.SECONDS;

import com.sun.net.httpserver.*;
import java.io.*;
import java.net.InetSocketAddress;
import java.util.*;
import java.util.concurrent.Executors;
import org.jgroups.JChannel;
import org.jgroups.protocols.raft.RaftLeaderException;
import org.jgroups.raft.*;
import org.jgroups.raft.util.Utils;

/** A key-value server on jgroups-raft. Arguments: node, stack.xml, HTTP port, and "get" or "log" for reads. */
public class JGroupsKv implements StateMachine {
    record Item(String value, long version) {}

    final Map<String, Item> items = new TreeMap<>();
    long version; // counts successful writes

    /** A command is four lines: method, key, expected version or nothing, value. A reply is "STATUS JSON". */
    @Override public synchronized byte[] apply(byte[] data, int offset, int length, boolean wantsReply) {
        String[] parts = new String(data, offset, length, UTF_8).split("\n", 4);
        return (parts[0].equals("GET") ? get(parts[1]) : put(parts[1], parts[2], parts[3])).getBytes(UTF_8);
    }

    String get(String key) {
        Item item = items.get(key);
        if (item == null) return "404 {}";
        String value = Base64.getEncoder().encodeToString(item.value.getBytes(UTF_8)); // valid JSON even if corrupt
        return "200 {\"value\":\"" + value + "\",\"index\":" + item.version + "}";
    }

    String put(String key, String expected, String value) {
        long current = items.containsKey(key) ? items.get(key).version : 0;
        if (!expected.isEmpty() && !expected.equals(Long.toString(current))) return "409 {}";
        items.put(key, new Item(value, ++version));
        return "200 {\"index\":" + version + "}";
    }

    @Override public synchronized void writeContentTo(DataOutput out) throws IOException {
        out.writeLong(version);
        out.writeInt(items.size());
        for (var entry : items.entrySet()) {
            out.writeUTF(entry.getKey());
            out.writeUTF(entry.getValue().value); // the bench's 10 KB fit
            out.writeLong(entry.getValue().version);
        }
    }

    @Override public synchronized void readContentFrom(DataInput in) throws IOException {
        items.clear();
        version = in.readLong();
        for (int left = in.readInt(); left > 0; left--) items.put(in.readUTF(), new Item(in.readUTF(), in.readLong()));
    }

    static String status(RaftHandle raft) {
        long term = raft.currentTerm();
        var leader = raft.leader();
        if (term != raft.currentTerm()) return status(raft); // the leader must belong to the term
        String name = leader == null ? "null" : '"' + Utils.extractRaftId(leader) + '"';
        return "200 {\"leader\":" + name + ",\"term\":" + term + "}";
    }

    static String submit(RaftHandle raft, HttpExchange http, boolean logReads) throws IOException {
        String method = http.getRequestMethod(), key = http.getRequestURI().getRawPath();
        String expected = Objects.toString(http.getRequestURI().getRawQuery(), "");
        String value = new String(http.getRequestBody().readAllBytes(), UTF_8);
        byte[] command = String.join("\n", method, key, expected, value).getBytes(UTF_8);
        try {
            return new String(method.equals("GET") && !logReads
                ? raft.get(command, 0, command.length, 5, SECONDS)
                : raft.set(command, 0, command.length, 5, SECONDS), UTF_8);
        } catch (RaftLeaderException e) { // thrown directly only before anything is sent
            return "421 " + e;
        } catch (Exception e) { // the outcome is unknown, and nothing is retried
            return "503 " + e;
        }
    }

    static void respond(HttpExchange http, String reply) throws IOException {
        try (http) {
            byte[] body = reply.substring(4).getBytes(UTF_8);
            http.sendResponseHeaders(Integer.parseInt(reply.substring(0, 3)), body.length);
            http.getResponseBody().write(body);
        }
    }

    static RaftHandle connect(String node, String stack) throws Exception {
        while (true) {
            RaftHandle raft = new RaftHandle(new JChannel(stack).name(node), new JGroupsKv());
            try {
                raft.channel().connect("kv"); // loads the snapshot and the log
                return raft;
            } catch (SecurityException e) { // NO_DUPES refuses us until our killed predecessor has left the view
                System.out.println("joining again: " + e.getMessage());
                raft.channel().close();
                Thread.sleep(500);
            }
        }
    }

    public static void main(String[] args) {
        try {
            RaftHandle raft = connect(args[0], args[1]);
            System.out.println(raft.raft().logDescription() + ", fsync=" + raft.raft().logUseFsync());
            HttpServer server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[2])), 256);
            server.createContext("/status", http -> respond(http, status(raft)));
            server.createContext("/kv/", http -> respond(http, submit(raft, http, args[3].equals("log"))));
            server.setExecutor(Executors.newCachedThreadPool());
            server.start();
            Runtime.getRuntime().addShutdownHook(new Thread(() -> { server.stop(0); raft.channel().close(); }));
        } catch (Throwable e) { // otherwise the library's threads keep a half-started node alive
            e.printStackTrace();
            System.exit(1);
        }
    }
}
