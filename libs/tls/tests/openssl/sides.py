"""Python's ssl module as one side of a handshake, or as both, configured as Pyro configures it.

Each line of standard input is a JSON object: `sides`, and with only one side the `port` of the other. Each line of
output is the verdict of the side that judges, or else of the only one: "ok", or the reason of its refusal.
"""

import json
import os
import socket
import ssl
import sys
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any


def context(side: dict[str, Any]) -> ssl.SSLContext:
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if side["is_server"] else ssl.PROTOCOL_TLS_CLIENT)
    if side["judges"]:
        made.verify_mode = ssl.CERT_REQUIRED
        # Python's own level, which some distributions leave to the machine's settings.
        made.set_ciphers("DEFAULT:@SECLEVEL=2")
    else:
        made.check_hostname = False
        made.verify_mode = ssl.CERT_NONE
        # It presents weak certificates as well.
        made.set_ciphers("DEFAULT:@SECLEVEL=0")
    if side["is_tls12"]:
        made.maximum_version = ssl.TLSVersion.TLSv1_2
    made.load_cert_chain(side["certificate"], side["key"], "secret")
    if os.path.isdir(side["trust"]):
        made.load_verify_locations(capath=side["trust"])
    else:
        made.load_verify_locations(cafile=side["trust"])
    return made


def play(side: dict[str, Any], loaded: Future[ssl.SSLContext], plain: socket.socket) -> str:
    plain.settimeout(60)
    host = None if side["is_server"] else side["host"]
    try:
        with plain, loaded.result().wrap_socket(plain, side["is_server"], server_hostname=host) as secure:
            secure.sendall(b"!")
            return "ok" if secure.recv(1) == b"!" else "closed"
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    except OSError as error:
        return str(error)


def main() -> None:
    with ThreadPoolExecutor(2) as threads:
        for line in sys.stdin:
            request = json.loads(line)
            sides = request["sides"]
            if "port" in request:
                sockets = [socket.create_connection(("127.0.0.1", request["port"]))]
                sockets[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            else:
                sockets = list(socket.socketpair())
            # OpenSSL 3.0 can fail to load an RSA-PSS certificate while another thread loads the process's first one.
            with ThreadPoolExecutor(1) as loader:
                contexts = [loader.submit(context, side) for side in sides]
            verdicts = list(threads.map(play, sides, contexts, sockets))
            print(verdicts[0], flush=True)


if __name__ == "__main__":
    main()
