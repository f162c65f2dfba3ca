"""Measure how long Chromium takes to open the report of a large run. Exits with 1 above two seconds.

The run has five nodes, 35 clients, two violations and a log line for each operation. Run it on quiet cores.
"""

import argparse
import statistics
import sys
import tempfile
import time
from pathlib import Path

from bench.report.page import write
from tests.live.browser import errors, started, tab_of
from tests.recorded_runs import lost_write

LIMIT_S = 2.0
ATTEMPTS = 3
PAINTED = "requestAnimationFrame(() => setTimeout(() => arguments[0](performance.now() / 1000)))"
"""A script that returns the seconds from the start of the navigation to the next painted frame."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("operations", nargs="?", type=int, default=100_000)
    operations = parser.parse_args().operations
    with tempfile.TemporaryDirectory() as folder, started() as chrome:
        run = lost_write(Path(folder), operations)
        began_s = time.process_time()
        write(run)
        print(f"wrote {run.report.stat().st_size / 1e6:.1f} MB in {time.process_time() - began_s:.1f} s of CPU time")
        durations_s = []
        for _ in range(ATTEMPTS):
            with tab_of(chrome) as tab:
                tab.execute_cdp_cmd("Performance.enable", {})
                tab.get(run.report.as_uri())
                durations_s.append(tab.execute_async_script(PAINTED))
                if problems := errors(tab):
                    sys.exit(f"the report did not open: {problems[0]}")
                metrics = tab.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
                cpu_s = next(metric["value"] for metric in metrics if metric["name"] == "ProcessTime")
                print(f"opened in {durations_s[-1]:.2f} s, with {cpu_s:.2f} s of the renderer's CPU time")
    sys.exit(statistics.median(durations_s) > LIMIT_S)


if __name__ == "__main__":
    main()
