"""Programs that use this release's `--no-wait` and `daemon=`."""

import subprocess
import threading

import Pyro5.api

import hearth


@Pyro5.api.expose
class Dome:
    def angle(self):
        return 42


def test_a_daemon_of_the_program_holds_its_name_against_a_lock(hearth_ns):
    daemon = Pyro5.api.Daemon("127.0.0.1")
    options = {"daemon": daemon, "standby": True, "ttl": 600}
    server = threading.Thread(target=hearth.serve, args=[{Dome: "dome"}], kwargs=options, daemon=True)
    server.start()
    with Pyro5.api.Proxy(hearth.wait_for("dome", timeout=120)["uri"]) as dome:
        assert dome.angle() == 42
    lock = [hearth.program("nsctl"), "lock", "dome", "--ttl", "600", "--no-wait", "--", "true"]
    assert subprocess.call(lock) == 4
    daemon.shutdown()
    server.join()
    assert subprocess.call(lock) == 0
