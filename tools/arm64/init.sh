#!/bin/bash
# Runs /work/script as an ordinary user in /work/checkout, stores its exit status, and powers off.
export PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin LANG=C.UTF-8 COLUMNS=120 HOME=/work/home
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir /dev/shm /dev/pts
mount -t tmpfs shm /dev/shm
mount -t devpts pts /dev/pts
ln -s /proc/self/fd /dev/fd
mount /dev/vdb /work
chmod 1777 /tmp /var/tmp
chown -R user:user /work
busybox ip link set lo up
busybox hostname guest
echo 1 >/proc/sys/kernel/yama/ptrace_scope # As on Ubuntu.

uname -srm
cd /work/checkout || exit
setpriv --reuid user --regid user --clear-groups bash /work/script </dev/null 2>&1 | cat
echo "${PIPESTATUS[0]}" >/work/status
sync
busybox poweroff -f
