"""Runs the process that forks the workers. Its argument is the descriptor of a socket to the daemon."""

import socket
import sys

from kvorum.storage.kinds.network import worker

if __name__ == "__main__":
    worker.serve(socket.socket(fileno=int(sys.argv[1])))
