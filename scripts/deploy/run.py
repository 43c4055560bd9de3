#!/usr/bin/env python3
"""Follows the manual under systemd, Docker and Kubernetes, in an emulated machine that has no network card.

Each part is a file in `steps`: a preamble, then blocks of bash under `## title`. A block runs alone, after `common.sh`
and the preamble. The host does `## reboot` and `## power cut`. A part ends at its first failed step.
"""

from __future__ import annotations

import argparse
import base64
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path

HERE = Path(__file__).resolve().parent
IMAGE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "hearth/guest")
PARTS = ["systemd", "docker", "kubernetes"]
#: Seconds for one step on the guest's clock, and on the host's.
GUEST_PATIENCE, HOST_PATIENCE = 1800, 5400
# With -icount the guest's clock counts instructions, so that a busy host trips no timeout inside.
MACHINE = """
    -accel tcg -icount shift=1 -cpu Nehalem,+rdrand -smp 1 -m 4G -nic none -nodefaults -display none -no-reboot
    -serial file:console -kernel image/kernel -initrd image/initrd.img -L image/qemu/usr/share/qemu
    -L image/qemu/usr/share/seabios -drive file=disk,if=virtio,cache=unsafe
    -drive file=payload.img,format=raw,if=virtio,readonly=on -drive file=image/base.img,format=raw,if=virtio,readonly=on
    -device virtio-serial -chardev socket,id=s,path=steps,server=on,wait=off -device virtserialport,chardev=s
    -chardev socket,id=r,path=relay,server=on,wait=off -device virtserialport,chardev=r
"""
KERNEL = "console=ttyS0 quiet mitigations=off norandmaps init_on_alloc=0 no_timer_check cryptomgr.notests panic=1"
#: Ends a program when this one ends, however that happens.
TIED = ["setpriv", "--pdeathsig", "KILL"]

Result = tuple[int, str]


def steps(part: str) -> dict[str, str]:
    text = (HERE / "steps/common.sh").read_text() + (HERE / f"steps/{part}.sh").read_text()
    preamble, *rest = re.split(r"^## (.*)\n", text, flags=re.M)
    found = {title: preamble + body for title, body in zip(rest[::2], rest[1::2])}  # noqa: B905
    assert 2 * len(found) == len(rest), f"two steps of {part} have one title"
    return found


def qemu(program: str) -> list[str]:
    """Returns the words that start a program of Debian 13's QEMU with its own libraries."""
    libraries = f"{IMAGE}/qemu/usr/lib/x86_64-linux-gnu"
    return [f"{libraries}/ld-linux-x86-64.so.2", "--library-path", libraries, f"{IMAGE}/qemu/usr/bin/{program}"]


def inside(script: str) -> Result:
    """Runs a script in the guest of the working directory."""
    mark, output = uuid.uuid4().hex.encode(), b""
    try:
        with socket.socket(socket.AF_UNIX) as line:
            line.settimeout(HOST_PATIENCE)
            line.connect("steps")
            line.sendall(b"%s %d %s\n" % (mark, GUEST_PATIENCE, base64.b64encode(script.encode())))
            while not (end := re.search(mark + rb" (\d+)\n", output)):
                if not (more := line.recv(65536)):
                    raise ConnectionError("it has ended")
                output += more
    except OSError as error:
        return 255, f"{Path('console').read_text(errors='replace')[-2000:]}\nthe guest does not answer: {error}\n"
    return int(end[1]), output[: end.start()].decode(errors="replace")


class Guest:
    """The emulated machine, and the namespaces beside it in which the control plane of Kubernetes runs."""

    def __init__(self) -> None:
        self.emulator: subprocess.Popen[bytes] | None = None
        self.room = subprocess.Popen([*TIED, "unshare", "--net", "--pid", "--kill-child", "sleep", "infinity"])

    def power_off(self) -> None:
        if self.emulator:
            self.emulator.kill()
            self.emulator.wait()

    def boot(self, new_disk: bool = False) -> Result:
        self.power_off()
        if new_disk:
            overlay = ["create", "-qf", "qcow2", "-F", "raw", "-b", "image/base.img", "disk"]
            subprocess.run([*qemu("qemu-img"), *overlay], check=True)
        Path("steps").unlink(missing_ok=True)
        command = [*TIED, *qemu("qemu-system-x86_64"), *MACHINE.split(), "-append", KERNEL]
        self.emulator = subprocess.Popen(command, stdin=subprocess.DEVNULL)
        while not Path("steps").exists() and self.emulator.poll() is None:
            time.sleep(1)
        time.sleep(1)
        return inside("until systemctl -q is-active multi-user.target; do sleep 1; done")

    def beside(self, script: str) -> Result:
        """Runs a script without emulation, in a network that has only loopback."""
        namespaces = f"/proc/{self.room.pid}/ns"
        command = ["nsenter", f"--net={namespaces}/net", f"--pid={namespaces}/pid_for_children"]
        command += ["timeout", str(HOST_PATIENCE), "bash", "-c", script]
        path = f"{IMAGE}/conda/bin:{Path.cwd()}/payload/hearth/target/release:/usr/sbin:/usr/bin"
        variables = {"HOME": str(Path.cwd()), "PATH": path, "PYTHON": sys.executable, "SCRIPTS": str(HERE)}
        with open("output", "w") as file:
            status = subprocess.call(command, env=variables, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
        return status, Path("output").read_text(errors="replace")

    def step(self, part: str, title: str) -> Result:
        if title.startswith("reboot") and self.emulator:
            inside("systemctl reboot")
            self.emulator.wait(HOST_PATIENCE)
        if title.startswith(("reboot", "power cut")) and (booted := self.boot())[0]:
            return booted
        return (self.beside if part == "kubernetes" else inside)(steps(part)[title])


def passes(guest: Guest, part: str, options: argparse.Namespace) -> bool:
    index = 0
    while index < len(titles := list(steps(part))):
        start = time.monotonic()
        status, output = guest.step(part, titles[index])
        print(f"{'FAILED' if status else 'ok':6} {time.monotonic() - start:4.0f} s  {part}: {titles[index]}")
        shown = output if status or options.verbose else "".join(re.findall(r"^version: .*\n", output, flags=re.M))
        print(shown, end="", flush=True)
        if not status:
            index += 1
        elif not options.pause or input(f"The guest is in {Path.cwd()}. Repeat the step? [Y/n]\n").strip() == "n":
            return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="HEARTH_DEB names a package, which spares its build.")
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--verbose", action="store_true", help="also show the output of steps that pass")
    parser.add_argument("--pause", action="store_true", help="after a failure, offer to read and run the step again")
    parser.add_argument("--inside", metavar="SCRIPT", help="run this in the guest of the working directory")
    options = parser.parse_args()
    if options.inside:
        status, output = inside((HERE / "steps/common.sh").read_text() + options.inside)
        print(output, end="")
        sys.exit(status)
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {unknown.pop()}; choose from {', '.join(PARTS)}")
    for number in signal.SIGINT, signal.SIGTERM, signal.SIGHUP:
        signal.signal(number, lambda *_: sys.exit("test-deploy: interrupted"))

    start = time.monotonic()
    failed: list[str] = []
    with tempfile.TemporaryDirectory(prefix="hearth-deploy.", dir=os.environ.get("TMPDIR", "/var/tmp")) as work:
        for script, directory in ("image.sh", str(IMAGE)), ("payload.sh", work):
            if subprocess.call([HERE / script, directory], stdin=subprocess.DEVNULL):
                sys.exit(f"test-deploy: {script} failed")
        os.chdir(work)
        Path("image").symlink_to(IMAGE)
        guest, previous = Guest(), ""
        try:
            for part in [part for part in PARTS if part in (options.parts or PARTS)]:
                # Kubernetes takes the image that Docker has built.
                status, output = (0, "") if previous == "docker" and not failed else guest.boot(new_disk=True)
                print(output, end="")
                if status or not passes(guest, part, options):
                    failed.append(part)
                previous = part
        finally:
            guest.power_off()
            guest.room.kill()
            guest.room.wait()
    verdict = f"FAILED in {', '.join(failed)}" if failed else "passed"
    print(f"test-deploy: {verdict}, after {(time.monotonic() - start) / 60:.0f} minutes")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
