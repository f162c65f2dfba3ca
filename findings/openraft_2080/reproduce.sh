#!/bin/bash
# Drops real packets between five nodes, and reports whether they serve a write. Usage: THIS ORKV deaf|bridge|isolated
# Needs root, nft and curl. It uses the loopback device of a new network namespace; node N has the address 127.0.0.1N.
set -eu
[ "${INSIDE:-}" ] || INSIDE=1 exec unshare --net bash "$0" "$@"
work=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -r "$work"' EXIT
cp "$1" "$work/orkv" && chmod 777 "$work" && cd "$work"
ip link set lo up
ip rule add pref 100 table local && ip rule del pref 0
nft 'add table ip cuts; add chain ip cuts in { type filter hook input priority 0; }'
members=$(echo 127.0.0.1{1..5}:2000 | tr ' ' ,)
for n in 5 4 3 2 1; do # A user ID for each node selects the source address of its connections.
    ip route add local 127.0.0.0/8 dev lo src 127.0.0.1$n table 1$n
    ip rule add pref $n uidrange 6000$n-6000$n table 1$n
    setpriv --reuid 6000$n ./orkv $n 127.0.0.1$n:2000 127.0.0.1$n:3000 "$members" data$n \
        "$([ $n = 1 ] && echo true || echo false)" false >$n.log 2>&1 &
done
drop() { nft add rule ip cuts in ip saddr 127.0.0.1$1 ip daddr 127.0.0.1$2 drop; }
cut() { for peer in "${@:2}"; do drop $1 $peer; drop $peer $1; done; }
write() {
    SECONDS=0
    while ((SECONDS < 20)); do
        for leader in 1 2 3 4 5; do
            curl -sfm 0.5 --noproxy '*' --interface 127.0.0.1 -XPUT -d 1 127.0.0.1$leader:3000/kv/x >/dev/null &&
                { echo "$1: n$leader serves a write after $SECONDS s"; return; }
        done
        sleep 0.2
    done
    echo "$1: no write for 20 s"
}
sleep 2; write "at first"
old=$leader; read -r a b c d < <(seq 5 | grep -v $old | xargs)
case $2 in
    deaf) for n in $a $b $c $d; do drop $n $old; done ;;
    bridge) cut $old $b $c $d; cut $d $a $b $c ;; # a, b and c are a connected majority; the leader reaches only a
    isolated) cut $old $a $b $c $d; cut $d $a $b $c ;;
esac
write "$2"
nft flush ruleset; write "healed"
