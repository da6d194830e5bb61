#!/usr/bin/env bash
# A route's "congctl NAME" is documented as a suggestion unless it is locked, but it replaces the congestion control that
# a program has selected with TCP_CONGESTION before connect(2). The call succeeds, and its effect is lost without an
# error. Only a choice that is made after the connection is established holds.
#
# Seen on Linux 7.3.0: before connect reno; after connect cubic; selected again reno
# Exits 0 while that is so. Needs root, a kernel with Cubic, iproute2 and python3. It uses a network namespace of its own.
set -euo pipefail
uname -r
unshare --net bash -euo pipefail <<'SH'
ip link set lo up
ip route replace local 127.0.0.1 dev lo table local congctl cubic
python3 - <<'PY'
import socket, sys

def select_reno(s):
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")

def algorithm(s):
    return s.getsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, 16).rstrip(b"\0").decode()

server, client = socket.create_server(("127.0.0.1", 0)), socket.socket()
select_reno(client)
seen = [algorithm(client)]
client.connect(server.getsockname())
seen.append(algorithm(client))
select_reno(client)
seen.append(algorithm(client))
print("before connect {}; after connect {}; selected again {}".format(*seen))
sys.exit(0 if seen == ["reno", "cubic", "reno"] else 1)
PY
SH
