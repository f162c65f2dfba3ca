#!/bin/bash
# RabbitMQ 4.2 never syncs the folder of its write-ahead log.
# Needs rabbitmq-server, epmd, strace, a python with pika, and the ports 29401 to 29403.
set -eu
data=$(mktemp -d)
export HOME=$data RABBITMQ_MNESIA_BASE=$data/db RABBITMQ_LOG_BASE=$data RABBITMQ_CONFIG_FILE=$data/rabbitmq.conf
export RABBITMQ_ENABLED_PLUGINS_FILE=$data/plugins RABBITMQ_NODENAME=n@localhost RABBITMQ_DIST_PORT=29402
export ERL_EPMD_PORT=29403 ERL_AFLAGS='-kernel inet_dist_use_interface {127,0,0,1}'
echo 'listeners.tcp.1 = 127.0.0.1:29401' >"$data/rabbitmq.conf"
echo '[].' >"$data/plugins"
epmd -address 127.0.0.1 &
trap "kill $!; rm -r '$data'" EXIT

run() { # Start the node, run a statement on a channel with confirms, and kill the node.
    strace -fy --seccomp-bpf -o "$data/calls" -e trace=fsync,fdatasync,rename rabbitmq-server >"$data/log" 2>&1 &
    until grep -qs 'Starting broker... completed' "$data/log"; do sleep 1; done
    python -W ignore -c "
import pika
channel = pika.BlockingConnection(pika.ConnectionParameters('127.0.0.1', 29401)).channel()
channel.confirm_delivery()
channel.queue_declare('q', durable=True, arguments={'x-queue-type': 'quorum'})
$1"
    sleep 5
    kill -9 "$(cat "$data"/db/*.pid)" && wait $! || true
    rm "$data/log"
}

run "channel.basic_publish('', 'q', 'first'); print('confirmed: first')"
run "channel.basic_publish('', 'q', 'second'); print('confirmed: second')"
grep -F /quorum/ "$data/calls" | sed -E "s#$data/db/n@localhost/##g; s/^[0-9]+ +//; s/[0-9]+</</" | uniq

# Remove the name that was never synced, as a power loss may.
rm "$data"/db/*/quorum/*/*.wal
run "print('in the queue:', [channel.basic_get('q', auto_ack=True)[2] for _ in range(2)])"
