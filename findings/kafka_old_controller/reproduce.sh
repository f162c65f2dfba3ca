#!/bin/bash
# A Kafka broker sends a change of its in-sync replicas to a silent former controller, and refuses writes for 30 s.
# Usage: THIS FOLDER_OF_JARS [KILL]. With KILL (the control), the controller dies and its connections close.
# Needs java, confluent-kafka, and the ports 29391 to 29393 and 29491 to 29493.
set -eu
work=$(mktemp -d)
trap '{ kill -9 $(jobs -p) || true; wait; } 2>/dev/null; rm -r "$work"' EXIT
java=(java -Xmx300m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$1/*"
    -Dorg.slf4j.simpleLogger.showDateTime=true -Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss)
for n in 1 2 3; do
    cat >"$work/$n.properties" <<END
node.id=$n
process.roles=broker,controller
controller.quorum.voters=1@127.0.0.1:29491,2@127.0.0.1:29492,3@127.0.0.1:29493
listeners=PLAINTEXT://127.0.0.1:2939$n,CONTROLLER://127.0.0.1:2949$n
controller.listener.names=CONTROLLER
log.dirs=$work/$n
log.cleaner.dedupe.buffer.size=2000000
min.insync.replicas=2
END
    {
        "${java[@]}" kafka.tools.StorageTool format -t test -c "$work/$n.properties"
        exec "${java[@]}" kafka.Kafka "$work/$n.properties"
    } >"$work/$n.log" 2>&1 &
    pids[n]=$!
done
for n in 1 2 3; do
    until grep -qs 'Kafka Server started' "$work/$n.log"; do kill -0 "${pids[n]}"; sleep 1; done
done
controller=$(grep -oP '"leaderId":\K\d' "$work/1/__cluster_metadata-0/quorum-state")
leader=$((controller % 3 + 1))
follower=$((leader % 3 + 1))
client() {
    python3 -c "from confluent_kafka import Producer, admin
settings = {'bootstrap.servers': '127.0.0.1:2939$leader', 'log_level': 0}
$1"
}
write() {
    client "producer, errors = Producer(settings), []
producer.produce('log', 'value', on_delivery=lambda error, _: errors.append(error))
producer.flush(90)
assert errors == [None], errors"
}
client "client = admin.AdminClient(settings)
topic = admin.NewTopic('log', 1, replica_assignment=[[$leader, $follower, $controller]])
client.create_topics([topic])['log'].result()"
write

kill -STOP "${pids[follower]}"
write # Returns once the follower is no longer an in-sync replica.
lines=$(wc -l <"$work/$leader.log")
echo "$(date +%T) the controller, node $controller, gets SIG${2:-STOP}"
kill "-${2:-STOP}" "${pids[controller]}"
kill -CONT "${pids[follower]}"
SECONDS=0
write
tail -n "+$lines" "$work/$leader.log" |
    sed -nE 's/ .*(Completed transition to (Leader|Follower)|Cancelled in-flight.*since send: [0-9]{5}ms|ISR updated).*/ \1/p'
echo "the next write took $SECONDS s"
