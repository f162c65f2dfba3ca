#!/bin/bash
# The parts of the bench that depend on the processor, and the tests that a user runs first.
set -eux

# A skipped test would pass, so first require what the tests need.
python -m bench doctor | tee "$HOME/doctor.txt"
grep --quiet 'real partitions  *ok' "$HOME/doctor.txt"
grep --quiet 'clock jumps  *ok' "$HOME/doctor.txt"

pytest="python -u -m pytest -n0 -v --assert=plain --cluster-timeout-scale 5"
$pytest tests/live/processes/test_operations.py -k clock
python -m bench explore --rounds power_loss --seeds 1 --for 2m --system etcd --timeout-scale 5
$pytest tests/integration/test_{three_nodes,kill_leader,split_brain,latency}.py
