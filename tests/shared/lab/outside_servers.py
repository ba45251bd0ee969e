"""Runs inside a node: a web server and a mail server with TLS, on loopback. The arguments are their ports.

They use /run/outside/server.pem, and append a line to /run/outside/seen for each request or mail.
"""

from __future__ import annotations

import http.server
import json
import socketserver
import ssl
import sys
import threading
from pathlib import Path

FOLDER = Path("/run/outside")


def note(line: str) -> None:
    with (FOLDER / "seen").open("a") as file:
        file.write(f"{line}\n")


class Web(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        """Answers every request with the discovery document of an OpenID provider."""
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        note(self.path)
        names = ("issuer", "authorization_endpoint", "token_endpoint", "jwks_uri")
        body = json.dumps(dict.fromkeys(names, f"https://{self.headers['Host']}")).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET  # the name that http.server looks for


class Mail(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                while self.rfile.readline() not in (b".\r\n", b""):
                    pass
                note("mail")
            self.wfile.write(b"221 bye\r\n" if line.startswith(b"QUIT") else b"250 ok\r\n")


def main() -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(FOLDER / "server.pem", FOLDER / "server.key")
    for port, handler in zip(sys.argv[1:], (Web, Mail), strict=True):
        server = http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), handler)
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever).start()
    note("listening")
    threading.Event().wait()


if __name__ == "__main__":
    main()
