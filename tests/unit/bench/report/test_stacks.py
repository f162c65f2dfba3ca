"""A result shows the stacks from its own time that a healthy node does not have."""

from bench.core.evidence import Evidence
from bench.core.timeline import DumpReason, Stack, StacksDumped
from bench.core.verdict import CheckResult, Verdict
from bench.report.stacks import stuck_nodes
from bench.systems.stacks.threads import Frame, Thread, counted_stacks, from_text

OUTAGE = CheckResult("available", Verdict.OUTAGE, "no writes", 30, since_s=20)
IDLE = Stack(("serve (main.go:9)",), "net.Accept", 1)
WAITING = Stack(("put (kv.go:5)", "handle (http.go:7)"), "sync.Lock", 40)
HEALTHY = StacksDumped(1, "n1", DumpReason.HEALTH, (IDLE,), "healthy.txt")


def stuck(at_s: float, node: str, *stacks: Stack, dump_reason: DumpReason = DumpReason.OUTAGE) -> StacksDumped:
    return StacksDumped(at_s, node, dump_reason, stacks, "stuck.txt")


def lines(result: CheckResult, *dumps: StacksDumped) -> list[str]:
    sections = stuck_nodes([result], Evidence((), {}, (HEALTHY, *dumps)))
    return [line.strip() for section in sections.values() for line in section]


def test_equal_stacks_are_counted_by_node_and_the_usual_ones_are_left_out() -> None:
    assert lines(OUTAGE, stuck(30, "n1", IDLE, WAITING), stuck(30, "n2", IDLE, WAITING)) == [
        "40 threads on n1, 40 threads on n2: put (kv.go:5), in sync.Lock",
        "from handle (http.go:7)",
    ]


def test_a_crowd_at_a_usual_place_is_shown() -> None:
    assert lines(OUTAGE, stuck(30, "n1", Stack(IDLE.frames, IDLE.inside, 9))) == [
        "9 threads on n1: serve (main.go:9), in net.Accept"
    ]


def test_the_holder_of_a_lock_is_not_crowded_out_by_those_that_wait() -> None:
    waiting = [Stack(("put (kv.go:5)", f"caller{number}"), "sync.Lock", 9) for number in range(9)]
    holder = Stack(("dial (peer.go:3)",), "net.Dial", 1)
    assert "1 thread on n1: dial (peer.go:3), in net.Dial" in lines(OUTAGE, stuck(30, "n1", *waiting, holder))


def test_the_holder_of_a_lock_is_shown_if_the_others_wait_in_the_same_function() -> None:
    waiting = [Stack(("put (kv.go:5)", f"caller{number}"), "sync.Lock", 9) for number in range(9)]
    holder = Stack(("put (kv.go:6)",), "net.Dial", 1)
    assert "1 thread on n1: put (kv.go:6), in net.Dial" in lines(OUTAGE, stuck(30, "n1", *waiting, holder))


def test_a_single_thread_that_all_nodes_share_comes_before_the_smaller_crowds() -> None:
    crowds = [Stack((f"wait{number} (kv.go:5)",), "sync.Lock", 9) for number in range(9)]
    cause = Stack(("stop (loop.go:3)",), "chanrecv", 1)
    shown = lines(OUTAGE, stuck(30, "n1", *crowds, cause), stuck(30, "n2", cause))
    assert shown[1] == "1 thread on n1, 1 thread on n2: stop (loop.go:3), in chanrecv"


def test_a_thread_that_has_died_on_one_node_is_named() -> None:
    assert lines(OUTAGE, stuck(30, "n1", IDLE), stuck(30, "n2")) == ["none on n2, unlike on a healthy node: serve"]


def test_the_stacks_of_another_outage_are_not_shown() -> None:
    assert lines(OUTAGE, stuck(10, "n1", WAITING), stuck(90, "n1", WAITING)) == []


def test_a_stop_that_hung_has_the_stacks_of_its_node() -> None:
    hang = CheckResult("no_node_crashes", Verdict.CRASH, "n2 hung", 30, nodes=("n2",))
    assert lines(hang, stuck(29.9, "n2", WAITING, dump_reason=DumpReason.STOP))[0].startswith("40 threads on n2: put")


def test_a_dump_that_failed_says_why() -> None:
    assert lines(OUTAGE, StacksDumped(30, "n1", DumpReason.OUTAGE, problem="install gdb")) == [
        "no stacks of n1: install gdb"
    ]


def test_own_frames_come_first_and_the_runtimes_own_threads_are_left_out() -> None:
    park = Frame("runtime.gopark", "/go/proc.go", 1, is_own=False)
    lock = Frame("sync.Lock", "/go/mutex.go", 2, is_own=False)
    waiter = Thread("goroutine", [park, lock, Frame("example.org/kv.put", "/src/kv.go", 5)])
    assert counted_stacks([waiter, Thread("gc", [park]), waiter]) == (Stack(("kv.put (kv.go:5)",), "sync.Lock", 2),)


def test_the_output_of_an_action_is_counted_without_its_addresses() -> None:
    (stack,) = counted_stacks(from_text("thread 1\n  lock(0xc001)\n\nthread 2\n  lock(0xc002)\n"))
    assert stack == Stack(("lock()",), "", 2)


def test_an_incomplete_dump_does_not_claim_that_nothing_is_stuck() -> None:
    dumped = StacksDumped(30, "n1", DumpReason.OUTAGE, (IDLE,), "stuck.txt", "no tasks")
    assert lines(OUTAGE, HEALTHY, dumped) == ["incomplete stacks of n1: no tasks"]


def test_idle_loops_are_not_stuck_although_no_healthy_node_had_them() -> None:
    server = Stack(("<module> (toy.py:94)",), "BaseServer.serve_forever", 1)
    candidate = Stack(("runCandidate (raft.go:9)", "run (raft.go:2)"), "runtime.selectgo", 1)
    (line,) = lines(OUTAGE, stuck(30, "n1", IDLE, server, candidate))
    assert line.startswith("no thread is stuck")


def test_a_node_is_compared_with_the_healthy_nodes_of_other_roles() -> None:
    leader = stuck(1, "n2", IDLE, WAITING, dump_reason=DumpReason.HEALTH)
    assert lines(OUTAGE, leader, stuck(30, "n1", IDLE, WAITING))[0].startswith("no thread is stuck")


def test_threads_that_are_still_stuck_after_the_recovery_hide_no_crowd() -> None:
    recovered = stuck(40, "n1", IDLE, Stack(WAITING.frames, WAITING.inside, 20), dump_reason=DumpReason.HEALTH)
    assert lines(OUTAGE, stuck(30, "n1", IDLE, WAITING), recovered)[0].startswith("40 threads on n1")


def test_a_failed_dump_of_a_healthy_node_is_no_comparison() -> None:
    failed = StacksDumped(1, "n1", DumpReason.HEALTH, problem="gdb would stop it")
    for stack in (IDLE, WAITING):
        assert "healthy" not in str(stuck_nodes([OUTAGE], Evidence((), {}, (failed, stuck(30, "n1", stack)))))
