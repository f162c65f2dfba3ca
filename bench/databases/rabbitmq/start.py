"""Register the peers (NAME:PORT) with the node's own port mapper, then become the server."""

import os
import socket
import struct
import sys
import time  # noqa: TID251

REGISTER, NORMAL_NODE, TCP, VERSION = 120, 77, 0, 6

for name, port in (peer.split(":") for peer in sys.argv[2:]):
    while (mapper := socket.socket()).connect_ex(("127.0.0.1", int(sys.argv[1]))):
        time.sleep(0.05)
    fields = REGISTER, int(port), NORMAL_NODE, TCP, VERSION, VERSION, len(name), name.encode(), 0
    request = struct.pack(f">BHBBHHH{len(name)}sH", *fields)
    mapper.sendall(len(request).to_bytes(2) + request)
    os.set_inheritable(mapper.detach(), True)  # A registration lasts as long as its connection.
os.execvp("rabbitmq-server", ["rabbitmq-server"])
