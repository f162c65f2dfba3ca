import java.nio.file.*;
import java.util.*;
import org.jgroups.JChannel;
import org.jgroups.protocols.*;
import org.jgroups.protocols.pbcast.*;
import org.jgroups.protocols.raft.*;
import org.jgroups.raft.blocks.CounterService;
import org.jgroups.util.Util;

/** A node stops between its snapshot and the truncation of its log. With the argument "control", it stops after. */
public class Reproduce {
    public static class Interrupted extends FileBasedLog {
        @Override public void truncate(long index) {} // leaves the files as a kill at this call does
    }

    static void run(Path folder, Class<?> log, int increments) throws Exception {
        var raft = new RAFT().raftId("A").members(List.of("A")).logDir(folder.toString()).logClass(log.getName());
        try (var channel = new JChannel(new SHARED_LOOPBACK(), new SHARED_LOOPBACK_PING(), new NAKACK2(),
                new UNICAST3(), new GMS().printLocalAddress(false), new ELECTION(), raft, new REDIRECT())) {
            var service = new CounterService(channel);
            channel.connect("twice");
            Util.waitUntil(10_000, 50, raft::isLeader);
            var counter = service.getOrCreateCounter("x", 0);
            for (int i = 0; i < increments; i++) counter.incrementAndGet();
            System.out.println("counter after a start and " + increments + " increments: " + counter.get());
            raft.snapshot();
        }
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("jgroups.bind_addr", "127.0.0.1");
        Path folder = Files.createTempDirectory("jgroups");
        try {
            run(folder, args.length > 0 ? FileBasedLog.class : Interrupted.class, 10);
            run(folder, FileBasedLog.class, 0);
        } finally {
            Files.walk(folder).sorted(Comparator.reverseOrder()).forEach(path -> path.toFile().delete());
        }
    }
}
