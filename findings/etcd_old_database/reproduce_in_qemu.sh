#!/bin/bash
# Stock etcd on real ext4 with default mount options loses writes at a power cut. Usage: THIS VMLINUZ ETCD [synced]
# Needs qemu-system-x86_64, a static busybox, cpio, mkfs.ext4, and a kernel with ext4 and NVMe built in, such as Debian's
# linux-image-cloud-amd64. With "synced", the script syncs member/snap before the cut, and etcd keeps all writes.
set -eu
kernel=$(realpath "$1") etcd=$(realpath "$2") work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
mkdir -p "$work"/guest/{bin,dev,proc,1,2,3} && cd "$work/guest"
cp "$(command -v busybox)" bin/ && cp "$etcd" bin/etcd
ldd "$etcd" | grep -o '/[^ ]*' | xargs -r cp -L --parents -t .
cat >init <<'GUEST'
#!/bin/busybox sh
/bin/busybox --install -s /bin; mount -t devtmpfs dev /dev; mount -t proc proc /proc; ip link set lo up
for n in 1 2 3; do until mount -t ext4 /dev/nvme0n$n /$n; do sleep 1; done; done
start() {
    etcd --name n$1 --data-dir /$1/data --snapshot-count 20 --snapshot-catchup-entries 5 \
        --initial-cluster n1=http://127.0.0.1:2001,n2=http://127.0.0.1:2002,n3=http://127.0.0.1:2003 \
        --listen-peer-urls http://127.0.0.1:200$1 --initial-advertise-peer-urls http://127.0.0.1:200$1 \
        --listen-client-urls http://127.0.0.1:300$1 --advertise-client-urls http://127.0.0.1:300$1 >>/$1.log 2>&1 &
}
call() { until timeout 20 wget -qO- --post-data "$3" http://127.0.0.1:300$1/v3/kv/$2 2>/dev/null; do sleep 1; done; }
put() { call 1 put "{\"key\": \"$(printf $1 | base64)\"}" >/dev/null; }
keys() { call $1 range '{"key": "AA==", "range_end": "AA==", "count_only": true}' | grep -o '"count":"[0-9]*"'; }
start 1; start 2; start 3
if [ $boot = second ]; then
    echo "RESULT: linearizable reads: n1 has $(keys 1), n3 has $(keys 3)"
else
    put first; keys 3; sleep 2; kill -9 $!
    for n in $(seq 49); do put key-$n; done
    start 3
    until grep -q "closed old backend" /3.log; do sleep 0.1; done
    [ "$mode" = synced ] && sync /3/data/member/snap
    echo "RESULT: n3 has installed a snapshot; cutting the power"
fi
sleep 600
GUEST
chmod +x init && find . | cpio --quiet -oH newc >../initrd && cd ..
disks="-device nvme,serial=x"
for n in 1 2 3; do
    truncate -s 1G $n.img && mkfs.ext4 -q -E lazy_itable_init=0 $n.img
    disks+=" -drive file=$n.img,if=none,id=d$n,format=raw,cache=unsafe -device nvme-ns,drive=d$n,nsid=$n"
done
for boot in first second; do
    qemu-system-x86_64 -m 1024 -nographic -no-reboot -nic none -kernel "$kernel" -initrd initrd $disks -pidfile pid \
        -append "console=ttyS0 quiet panic=-1 boot=$boot mode=${3:-}" </dev/null |
        { grep -aom1 'RESULT.*' && kill -9 "$(cat pid)"; }
done
