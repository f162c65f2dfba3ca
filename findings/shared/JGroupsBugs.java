import java.io.*;
import java.nio.file.*;
import java.util.*;
import java.util.concurrent.*;
import org.jgroups.JChannel;
import org.jgroups.protocols.*;
import org.jgroups.protocols.pbcast.*;
import org.jgroups.protocols.raft.*;
import org.jgroups.raft.blocks.ReplicatedStateMachine;
import org.jgroups.util.Util;

/** Three nodes of the library's own map in one process. Arguments: read|resend|snapshot|commit [control] */
public class JGroupsBugs {
    static Path folder;

    record Node(JChannel channel, RAFT raft, DISCARD link, ReplicatedStateMachine<String, String> map) {
        String put(String key) { return attempt(() -> { map.put(key, "present"); return "acknowledged"; }); }
        String get(String key) { return attempt(() -> map.get(key)); }
    }

    static String attempt(Callable<String> call) {
        try { return call.call(); } catch (Exception e) { return e.getClass().getSimpleName(); }
    }

    static Node start(String name) throws Exception {
        var raft = new RAFT().raftId(name).members(List.of("A", "B", "C")).logDir(folder.toString()).logUseFsync(true);
        var link = new DISCARD();
        var channel = new JChannel(new SHARED_LOOPBACK(), link, new SHARED_LOOPBACK_PING(), new NAKACK2(),
            new UNICAST3(), new STABLE(), new GMS().printLocalAddress(false), new ELECTION(), raft, new REDIRECT());
        var map = new ReplicatedStateMachine<String, String>(channel).timeout(500);
        return new Node(channel.name(name).connect("bugs"), raft, link, map);
    }

    static void settle() { Util.sleep(4000); } // an election and three resend intervals
    static void stop(Node... nodes) { for (Node node : nodes) node.channel.close(); }

    static void run(String bug, boolean control) throws Exception {
        Node a = start("A"), b = start("B");
        Util.waitUntil(10_000, 50, a.raft::isLeader);
        for (int i = 0; i < 10; i++) a.put("old" + i);
        if (bug.equals("snapshot") && !control) a.raft.snapshot(); // the control sends entries to C instead
        Node c = start("C");
        if (!bug.equals("resend") || control) settle(); // C catches up while the leader is idle
        switch (bug) {
            case "read" -> { // the control sends no read
                a.link.discardAll(true);
                if (!control) new Thread(() -> { Util.sleep(200); a.get("old0"); }).start();
                System.out.println("put x on the isolated leader: " + a.put("x"));
                b.channel.stack().<GMS>findProtocol(GMS.class).suspect("A"); // the failure detector's job
                settle();
                System.out.println("get x from the majority: " + b.get("x"));
            }
            case "resend" -> {
                stop(b);
                var results = new TreeMap<String, Integer>();
                for (int i = 0; i < 30; i++) results.merge(a.put("x"), 1, Integer::sum);
                settle();
                System.out.println("puts with A and C up: " + results + "; after a pause: " + a.put("x"));
            }
            case "snapshot" -> {
                stop(b);
                System.out.println("put x with A and C up: " + a.put("x"));
                stop(c, a);
                b = start("B");
                System.out.println("C's last index: " + c.raft.lastAppended() + ", then " + last(start("C")));
                settle();
                System.out.println("get x with B and C up: " + b.get("x"));
            }
            case "commit" -> { // the control takes no snapshot
                if (!control) for (Node node : List.of(a, b, c)) node.raft.snapshot();
                stop(c, b, a);
                for (String name : List.of("A", "B", "C")) { // a power loss: the commit index was last synced at 0
                    try (var file = new RandomAccessFile(folder + "/" + name + ".log/metadata.raft", "rw")) {
                        file.writeLong(0);
                    }
                    c = start(name);
                }
                settle();
                System.out.println("put x after the restart: " + c.put("x"));
            }
            default -> throw new IllegalArgumentException(bug);
        }
    }

    static long last(Node node) { return node.raft.lastAppended(); }

    public static void main(String[] args) throws IOException {
        System.setProperty("jgroups.bind_addr", "127.0.0.1");
        folder = Files.createTempDirectory("jgroups");
        int status = 0;
        try { run(args[0], args.length > 1); } catch (Exception e) { e.printStackTrace(); status = 1; }
        Files.walk(folder).sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
        System.exit(status);
    }
}
