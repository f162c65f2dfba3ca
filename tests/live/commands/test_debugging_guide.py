"""The guide to debugging leads from a flaky failure in a CI artifact to a breakpoint in a node, and to "fixed"."""

import os
import re
import shlex
import shutil
import subprocess

import pytest

from bench.backends.live.waiting import wait_until
from bench.runs import store
from tests.docs import PAGES, ROOT, apply_diff, commands, differences, write_files
from tests.live.terminal import Terminal, final_output
from tests.marks import needs_program

PAGE = "docs/guides/debugging.md"
PYTEST = ("pytest", "-p", "bench.pytest_plugin")


@needs_program("gdb")
@pytest.mark.usefixtures("interceptor")
@pytest.mark.timeout(300)
def test_the_guide_reproduces_a_failure_stops_in_a_node_and_proves_the_fix(terminal: Terminal) -> None:
    ci, project = (terminal.folder / name for name in ("ci", "project"))
    for folder in ci, project:
        shutil.copytree(ROOT / "docs/tutorials/quorumdb", folder)
        write_files(PAGE, folder)
    (first, shown_first), (last, shown_last) = commands(PAGE, "debugging")
    wait_until(lambda: terminal.start(*PYTEST, "--cluster-runs=runs", cwd=ci).wait() == 1, "CI fails", 100)
    artifact = (project / first[1].partition("=")[2]).resolve()
    shutil.copytree(store.find(ci / "runs", "last").folder, artifact)
    shutil.rmtree(ci)

    output = final_output(terminal.start(*PYTEST, *first[1:], cwd=project))
    assert differences(shown_first, output) == [], output
    assert re.search(r"(?m)^reproduced: .* occurred in 5 of .*\n  nothing differs from the failure$", output)

    os.mkfifo(project / "attached")
    typed = "open('attached').read()\n" + "continue\n" * 40
    traced = terminal.start(*PYTEST, *first[1:], "--trace", cwd=project, input=typed)
    wait_until(lambda: terminal.run("status").returncode == 0, "the test's cluster is reachable", 100)
    pid = terminal.status()["nodes"][0]["pid"]
    *attach, _, resume = shlex.split(re.findall(r"<!-- gdb -->\n```sh\n(.*)", PAGES[PAGE])[0].replace("PID", str(pid)))
    steps = ("shell echo > attached", resume, "shell sleep 1", "detach")
    gdb = [*attach, "-batch", "-nx", "-iex", "set debuginfod enabled off", *(f"--ex={step}" for step in steps)]
    assert "hit Breakpoint 1" in subprocess.run(gdb, cwd=project, capture_output=True, text=True).stdout
    assert "n1 is held by a debugger (gdb)" in final_output(traced)

    apply_diff(re.findall(r"(?s)```diff\n(.*?)```", PAGES[PAGE])[0], project / "quorumdb.py")
    fixed = terminal.start(*PYTEST, *last[1:], cwd=project)
    output = final_output(fixed)
    assert differences(shown_last, output) == [], output
    assert (fixed.wait(), "\nfixed: " in output) == (0, True)
