"""`nsctl import` at stand-ins for the name servers of early Pyro4."""

import socket
import subprocess

import Pyro4
from faults import URI, Background

import hearth


def import_from(location):
    return subprocess.run([hearth.program("nsctl"), "import", f"pyro4://{location}"], capture_output=True, text=True)


def test_a_server_without_tags_is_imported(hearth_ns):
    @Pyro4.expose
    class NameServer:
        def ping(self):
            pass

        def list(self, prefix=None, regex=None):
            return {"lamp": URI}

    daemon = Pyro4.Daemon("127.0.0.1")
    daemon.register(NameServer, "Pyro.NameServer")
    # Pyro4's `requestLoop` only wraps this, and calls a deprecated method of Python.
    Background(daemon.transportServer.loop)
    done = import_from(daemon.locationStr)
    daemon.shutdown()
    assert (done.returncode, hearth.connect().list("lamp")) == (0, {"lamp": URI}), done.stderr


def test_at_an_older_protocol_the_error_names_the_way(hearth_ns):
    def greet():
        with listener.accept()[0] as client:
            client.sendall(b"PYRO\0\x2f" + bytes(18))
            while client.recv(4096):
                pass

    with socket.create_server(("127.0.0.1", 0)) as listener:
        Background(greet)
        done = import_from(f"127.0.0.1:{listener.getsockname()[1]}")
    assert done.returncode and "older than Pyro4 4.38" in done.stderr and "pyro4-nsc list" in done.stderr
