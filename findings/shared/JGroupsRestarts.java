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

/** Restarts that lose a term or a log, or leave a node out. Arguments: term|ahead|compaction [control] */
public class JGroupsRestarts {
    static Path folder;

    record Node(JChannel channel, RAFT raft, ReplicatedStateMachine<String, String> map) {
        String put(String key) { return attempt(() -> { map.put(key, "present"); return "acknowledged"; }); }
    }

    static String attempt(Callable<String> call) {
        try { return call.call(); } catch (Exception e) { return e.getClass().getSimpleName(); }
    }

    static Node start(String name) throws Exception {
        var raft = new RAFT().raftId(name).members(List.of("A", "B", "C")).logDir(folder.toString()).logUseFsync(true);
        var channel = new JChannel(new SHARED_LOOPBACK(), new SHARED_LOOPBACK_PING(), new NAKACK2(),
            new UNICAST3(), new STABLE(), new GMS().printLocalAddress(false), new ELECTION(), raft, new REDIRECT());
        var map = new ReplicatedStateMachine<String, String>(channel).timeout(500);
        return new Node(channel.name(name).connect("bugs"), raft, map);
    }

    static void settle() { Util.sleep(4000); } // an election and three resend intervals
    static void stop(Node... nodes) { for (Node node : nodes) node.channel.close(); }

    static void terms(String bug, boolean control) throws Exception {
        Node a = start("A"), b = start("B");
        Util.waitUntil(10_000, 50, a.raft::isLeader);
        a.put("old");
        if (bug.equals("term")) stop(b); // C's arrival then starts term 2
        if (bug.equals("ahead") && !control) try (Log log = open(folder + "/C.log")) { log.currentTerm(5); }
        Node c = start("C");
        settle();
        System.out.println("leader " + a.raft.leader() + " in term " + a.raft.currentTerm());
        if (bug.equals("ahead")) {
            stop(b);
            for (int i = 0; i < 3; i++, settle()) System.out.println("put " + i + " with A and C up: " + a.put("x"));
            return;
        }
        if (control) a.put("new"); // an entry of term 2 restores C's stored term
        stop(c, a);
        b = start("B");
        start("C");
        settle();
        System.out.println("leader " + b.raft.leader() + " in term " + b.raft.currentTerm());
    }

    static Log open(String path) throws Exception { Log log = new FileBasedLog(); log.init(path, null); return log; }

    static void write(Log log, boolean control) { // the control never compacts
        for (long index = 1; ; index++) {
            log.append(index, new LogEntries().add(new LogEntry(1, new byte[10])));
            log.commitIndex(index);
            if (!control) log.truncate(index); // keeps the last entry
            if (index == 10) System.out.println();
        }
    }

    static void killWriters(boolean control) throws Exception {
        int empty = 0;
        for (int i = 0; i < 40; i++) {
            Process child = new ProcessBuilder("java", "-cp", System.getProperty("java.class.path"),
                "JGroupsRestarts", "child", folder + "/" + i, "" + control).start();
            if (child.getInputStream().read() < 0) throw new IOException("the writer did not start");
            Util.sleep(20 + i);
            child.destroyForcibly().waitFor();
            try (Log log = open(folder + "/" + i)) { if (log.lastAppended() == 0) empty++; }
        }
        System.out.println("empty logs after 40 kills: " + empty);
    }

    public static void main(String[] args) throws Exception {
        if (args[0].equals("child")) write(open(args[1]).useFsync(false), args[2].equals("true"));
        System.setProperty("jgroups.bind_addr", "127.0.0.1");
        folder = Files.createTempDirectory("jgroups");
        int status = 0;
        try {
            if (args[0].equals("compaction")) killWriters(args.length > 1);
            else terms(args[0], args.length > 1);
        } catch (Exception e) { e.printStackTrace(); status = 1; }
        Files.walk(folder).sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
        System.exit(status);
    }
}
