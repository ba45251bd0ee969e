"""Reports when echo requests to guests reach a node. Runs inside the node as root, with its python3.

    python3 frames.py INTERFACE

Prints {"address", "at"} lines. ``at`` is CLOCK_MONOTONIC in seconds, which the nodes of a lab share.
"""

import json
import socket
import sys
import time

# Capture all protocols. A socket for one protocol sees nothing on a bridge port, because the bridge takes the
# frames first.
ALL = 0x0003
ETHERNET, PROTOCOL_AT, UDP, DESTINATION_AT = 14, 23, 17, 30
ECHO = 7

with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ALL)) as packets:
    packets.bind((sys.argv[1], ALL))
    while True:
        frame = packets.recv(128)
        at = time.monotonic()
        header = (frame[ETHERNET] & 15) * 4 if frame[12:14] == b"\x08\x00" else 0
        port = int.from_bytes(frame[ETHERNET + header + 2 : ETHERNET + header + 4], "big")
        if header and frame[PROTOCOL_AT] == UDP and port == ECHO:
            address = socket.inet_ntoa(frame[DESTINATION_AT : DESTINATION_AT + 4])
            print(json.dumps({"address": address, "at": at}), flush=True)
