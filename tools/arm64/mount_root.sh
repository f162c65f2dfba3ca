#!/busybox sh
# The first process, on the initial RAM disk. Debian's kernel needs modules to read its own disk.
/busybox mount -t devtmpfs dev /dev
for module in /*.ko; do
    /busybox insmod "$module"
done
until /busybox mount -t ext4 /dev/vda /root; do
    /busybox sleep 1
done
exec /busybox switch_root /root /bin/bash /init.sh
