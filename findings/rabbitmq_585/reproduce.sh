#!/bin/bash
# After its disk was full, a RabbitMQ node keeps running and refuses every login.
# Usage: unshare -rm bash THIS. Needs rabbitmq-server, epmd, a python with pika, and the ports 29401 to 29403.
set -eu
work=$(mktemp -d)
export HOME=$work RABBITMQ_MNESIA_BASE=$work/db RABBITMQ_LOG_BASE=$work RABBITMQ_CONFIG_FILE=$work/rabbitmq.conf
export RABBITMQ_ENABLED_PLUGINS_FILE=$work/plugins RABBITMQ_NODENAME=n@localhost RABBITMQ_DIST_PORT=29402
export ERL_EPMD_PORT=29403 ERL_AFLAGS='-kernel inet_dist_use_interface {127,0,0,1}'
echo 'listeners.tcp.1 = 127.0.0.1:29401' >"$work/rabbitmq.conf"
mkdir "$work/db"
mount -t tmpfs -o size=200m none "$work/db"
epmd -address 127.0.0.1 &
trap 'kill -9 $(cat "$work"/db/*.pid) $(jobs -p); wait; umount -l "$work/db"; rm -r "$work"' EXIT
rabbitmq-server >"$work/log" 2>&1 &
until grep -qs 'Starting broker... completed' "$work/log"; do kill -0 $!; sleep 1; done

publish() { # Run a command, and publish before the disk alarm can block that.
    timeout 5 python -W ignore -c "
import os, pika
channel = pika.BlockingConnection(pika.ConnectionParameters('127.0.0.1', 29401)).channel()
channel.confirm_delivery()
channel.queue_declare('q', durable=True, arguments={'x-queue-type': 'quorum'})
os.system('$1')
channel.basic_publish('', 'q', 'x' * 100_000)
print('confirmed')" 2>&1 | tail -n 1
}

echo "control: $(publish true)"
echo "full disk: $(publish "cat /dev/zero >$work/db/filler")"
rm "$work/db/filler"
sleep 20
echo "20 s after freeing it: $(publish true)"
