# Runs the chain of compose.yaml with three nodes. They tolerate no fault (f = 0): while one is down,
# nothing is lost or forked, but nothing becomes final.
#
#   docker compose -f config/compose.yaml -f config/compose.three-nodes.yaml up -d
services:
  init:
    command: [--if-missing]
    entrypoint: [/usr/bin/cretoai-node, init, --nodes, "3", --host, "node-0,node-1,node-2", --gateway-host, gateway, --data-dir, /data, --owner, "65532:65532", /chain]

  # A service with a profile does not start by default.
  node-3:
    profiles: [unused]
