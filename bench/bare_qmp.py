"""Migrates a running guest with plain QMP commands, as the baseline for ``migration.py``.

Runs inside a node, with the node's python3:

    python3 bare_qmp.py SOCKET migrate tcp:HOST:PORT [KEYS]
    python3 bare_qmp.py SOCKET quit

``migrate`` prints {"total_ms", "downtime_ms"} at the end. KEYS is a folder with a pre-shared key
(tls-creds-psk). If it is given, the migration uses TLS.
"""

import json
import socket
import sys
import time


def main(path: str, verb: str, *arguments: str) -> None:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(path)
        stream = connection.makefile("rw")

        def run(command: str, **values: object) -> dict:
            stream.write(json.dumps({"execute": command, "arguments": values}) + "\n")
            stream.flush()
            while "return" not in (answer := json.loads(stream.readline())):
                if "error" in answer:
                    sys.exit(answer["error"]["desc"])
            return answer["return"]

        stream.readline()
        run("qmp_capabilities")
        if verb == "quit":
            run("quit")
            return
        run("migrate-set-parameters", **{"max-bandwidth": 1 << 40, "downtime-limit": 100, "tls-creds": ""})
        if arguments[1:]:
            creds = {"qom-type": "tls-creds-psk", "id": "out", "endpoint": "client", "username": "qemu"}
            run("object-add", **creds, dir=arguments[1])
            run("migrate-set-parameters", **{"tls-creds": "out"})
        run("migrate", uri=arguments[0])
        while (info := run("query-migrate"))["status"] not in ("completed", "failed", "cancelled"):
            time.sleep(0.01)
        if info["status"] != "completed":
            sys.exit(info.get("error-desc", info["status"]))
        print(json.dumps({"total_ms": info["total-time"], "downtime_ms": info["downtime"]}))


main(*sys.argv[1:])
