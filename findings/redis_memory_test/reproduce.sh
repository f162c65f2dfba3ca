#!/bin/bash
# Makes Redis panic. gdb only takes it off the CPU during the memory test, as a busy machine does by chance.
# The control switches off glibc's restartable sequences (rseq). Needs x86-64 and glibc 2.35 or later.
set -eu
data=$(mktemp -d)
trap 'rm -r "$data"' EXIT
cli() { redis-cli -s "$data/socket" "$@" 2>/dev/null; }

for rseq in 1 0; do
    echo "== rseq=$rseq"
    GLIBC_TUNABLES=glibc.pthread.rseq=$rseq gdb -batch -ex 'handle SIGUSR2 SIG32 nostop noprint' \
        -ex 'break memtest_compare if 0' -ex run \
        -ex 'printf "si_code %d, rseq area at %lx\n", $_siginfo.si_code, $fs_base + (long) __rseq_offset' \
        --args redis-server --port 0 --unixsocket "$data/socket" --dir "$data" --enable-debug-command yes \
        >"$data/log" 2>&1 &
    until [ "$(cli ping)" = PONG ]; do
        kill -0 $!
        sleep 0.1
    done
    cli debug panic || true
    wait
    grep 'memory region' "$data/log" | tail -2
    grep -E '^\.O|REPORT END|received signal|^si_code' "$data/log"
done
