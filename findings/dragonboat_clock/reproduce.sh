#!/bin/bash
# A restarted node never rejoins after the wall clock has stepped back. Usage: THIS VMLINUZ DBKV [SECONDS]
# A virtual machine provides a clock that we may set; SECONDS is the step, by default 3600, and 0 for comparison.
# Needs qemu-system-x86_64, a static busybox and cpio.
set -eu
kernel=$(realpath "$1") server=$(realpath "$2") work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir -p "$work"/guest/{bin,dev,proc} && cd "$work/guest"
cp "$(command -v busybox)" bin/ && cp "$server" bin/dbkv
ldd "$server" | grep -o '/[^ ]*' | xargs -r cp -L --parents -t .
cat >init <<'GUEST'
#!/bin/busybox sh
/bin/busybox --install -s /bin; mount -t devtmpfs dev /dev; mount -t proc proc /proc; ip link set lo up
start() {
    dbkv -id $1 -listen 127.0.0.1:200$1 -http 127.0.0.1:300$1 -data /$1 \
        -members 1=127.0.0.1:2001,2=127.0.0.1:2002,3=127.0.0.1:2003 >>/$1.log 2>&1 &
}
serves() { wget -O- http://127.0.0.1:300$1/kv/absent 2>&1 | grep -q 404; }
report() {
    for try in $(seq 30); do serves 3 && { echo "RESULT: $1, n3 serves"; return; }; sleep 1; done
    echo "RESULT: $1, n3 fails 30 reads"
}
start 1; start 2; start 3
report "at first"
kill -9 $!; sleep 5
date -s @$(($(date +%s) - step))
start 3
report "after its restart and a step of -$step s"
date -s @$(($(date +%s) + step))
report "once the clock has caught up"
reboot -f
GUEST
chmod +x init && find . | cpio --quiet -oH newc >../initrd
qemu-system-x86_64 -m 1536 -nographic -no-reboot -nic none -kernel "$kernel" -initrd ../initrd \
    -append "console=ttyS0 quiet panic=-1 step=${3:-3600}" </dev/null | grep -ao 'RESULT.*'
