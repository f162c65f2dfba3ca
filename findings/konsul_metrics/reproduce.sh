#!/bin/bash
# Writes three keys to one Konsul, and asks for its metrics. Needs konsul, curl and the port 29001.
set -eu
cd "$(mktemp -d)"
trap 'kill $(jobs -p); rm -r "$PWD"' EXIT

KONSUL_HOST=127.0.0.1 KONSUL_PORT=29001 KONSUL_DNS_ENABLED=false konsul >output 2>&1 &
sleep 2
for key in a b c; do curl --silent --output /dev/null --request PUT --json '{"value": "1"}' 127.0.0.1:29001/kv/$key; done
curl --silent 127.0.0.1:29001/metrics | cut -c1-150
