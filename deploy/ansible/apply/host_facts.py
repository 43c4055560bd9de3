"""Tells `nsctl cluster apply` the state of a host, as JSON. It runs there as root, with any Python from 3.6 on.

usage: host_facts.py inspect QUESTIONS    changes nothing
       host_facts.py try FILE             tries a hearthd or a Debian package, and deletes it
       host_facts.py probe QUESTIONS      on the administrator's machine: prints why it does not reach the node

It only reports; nsctl judges. Of files and keys it tells digests, never the contents.
"""

import contextlib
import glob
import hashlib
import ipaddress
import json
import os
import pwd
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Dict, List, Optional, Tuple

Facts = Dict[str, Any]

SETTINGS = "/etc/hearth"
PROCESSORS = {3: "x86", 40: "32-bit Arm", 62: "x86-64", 183: "aarch64", 243: "RISC-V"}
#: Seconds. The kernel gives up on an unused address of its own subnet after three.
CONNECT_TIMEOUT = 2
#: Seconds for a connection to another host. The kernel sends its first packet four times in this time.
PROBE_TIMEOUT = 8
#: IP_RECVERR and IPV6_RECVERR of Linux.
RECEIVE_ERRORS = {socket.AF_INET: (0, 11), socket.AF_INET6: (41, 25)}
#: The digests of the units of earlier releases. A unit that a person has edited stays.
EARLIER_UNITS = ["bb527dea59073de86327fb032d53a01ab50953b12c96231fb83b7520ebec4f41"]
UNIT = "/usr/lib/systemd/system/hearthd.service"
LOCK = "/run/hearth-apply"
#: Seconds for the search for data on a host that has no node yet.
SEARCH_TIMEOUT = 20
SYSTEM_PLACES = ["/dev", "/proc", "/sys", "/usr/include", "/usr/lib", "/usr/share", "/usr/src"]


def run(*words: str) -> Tuple[bool, str]:
    """Returns whether a command has succeeded, and its output."""
    try:
        done = subprocess.run(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    except OSError as error:
        return False, f"{words[0]}: {error.strerror}"
    return done.returncode == 0, done.stdout.decode(errors="replace").strip()


def read(path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError:
        return b""


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def last_line(text: str) -> str:
    return text.rpartition("\n")[2]


def has_files(directory: str) -> bool:
    return any(os.path.basename(it) != "lost+found" for it in glob.glob(glob.escape(directory) + "/*"))


def user_id(name: str) -> Optional[int]:
    try:
        return pwd.getpwnam(name).pw_uid
    except KeyError:
        return None


def is_private(path: str, user: Optional[int]) -> bool:
    found = os.stat(path)
    return found.st_uid == user and found.st_mode & 0o777 == 0o600


def service(name: str) -> Facts:
    keys = ["LoadState", "UnitFileState", "ActiveState", "MainPID", "ExecStart", "ReadWritePaths"]
    works, text = run("systemctl", "show", *(word for key in keys for word in ("-p", key)), name)
    shown = dict(line.split("=", 1) for line in text.splitlines() if "=" in line)
    return {
        "error": None if works else text.partition("\n")[0],
        "is_loaded": shown.get("LoadState") == "loaded",
        "is_masked": shown.get("LoadState") == "masked",
        "is_enabled": shown.get("UnitFileState") == "enabled",
        # A node that waits for its cluster is still "activating".
        "is_active": shown.get("ActiveState") in ("active", "reloading"),
        "pid": int(shown.get("MainPID", 0)),
        "command": shown.get("ExecStart", ""),
        "writable": [it.lstrip("-+") for it in shown.get("ReadWritePaths", "").split()],
    }


def listeners(ports: List[int], own: List[int]) -> List[Facts]:
    """Returns the processes that listen at those of `ports` at which none of the `own` processes does."""
    sockets = {}
    for row in (read("/proc/net/tcp") + read("/proc/net/tcp6")).decode().splitlines():
        fields = row.split()
        if fields[3] == "0A" and int(fields[1].split(":")[1], 16) in ports:
            sockets[f"socket:[{fields[9]}]"] = int(fields[1].split(":")[1], 16)
    found: List[Facts] = []
    for link in glob.iglob("/proc/[0-9]*/fd/*") if sockets else []:
        with contextlib.suppress(OSError, KeyError):
            port, pid = sockets[os.readlink(link)], int(link.split("/")[2])
            found.append({"port": port, "pid": pid, "name": read(f"/proc/{pid}/comm").decode(errors="replace").strip()})
    served = {it["port"] for it in found if it["pid"] in own}
    return sorted((it for it in found if it["port"] not in served), key=lambda it: int(it["port"]))


def keepalived() -> Facts:
    data = read("/etc/keepalived/keepalived.conf")
    text = data.decode(errors="replace")
    header = re.match(r"# keepalived moves (\S+) to a voter of Hearth", text)
    others = re.search(r"^\s*(vrrp_instance\s+(?!hearth_)\S|virtual_server|vrrp_sync_group|include)", text, re.M)
    return {
        "service": service("keepalived"),
        "digest": digest(data) if data.strip() else None,
        "address": header.group(1) if header and not others else None,
        "may_be_merged": bool(re.search(r"^\s*(vrrp_instance\s+hearth_|include)", text, re.M)),
    }


def answers(address: str, port: int) -> bool:
    """Returns true if any machine is at this address, if only to refuse the connection."""
    try:
        socket.create_connection((address, port), CONNECT_TIMEOUT).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return True


def hardware_addresses(address: str) -> List[str]:
    return re.findall(r"lladdr (\S+)", run("ip", "neigh", "show", "to", address)[1])


def who_answers(address: str, port: int) -> Facts:
    """A machine whose firewall drops all packets still answers ARP. Some routers do so for every address."""
    run("ip", "neigh", "flush", "to", address)
    if answers(address, port):
        return {"address_answers": True}
    found = hardware_addresses(address) if "PERMANENT" not in run("ip", "neigh", "show", "to", address)[1] else []
    routers = re.findall(r"via (\S+)", run("ip", "-6" if ":" in address else "-4", "route", "show", "default")[1])
    is_router = any(set(found) & set(hardware_addresses(it)) for it in routers if it != address)
    return {"address_answers": bool(found) and not is_router, "router_answers": is_router}


def connect(family: socket.AddressFamily, address: Any) -> None:
    """Raises OSError unless the host itself answers, if only that nothing listens yet."""
    with socket.socket(family) as link:
        if sys.platform == "linux":
            link.setsockopt(*RECEIVE_ERRORS[family], 1)
        link.settimeout(PROBE_TIMEOUT)
        try:
            link.connect(address)
        except ConnectionRefusedError:
            # A closed port answers with a reset, and a firewall usually with ICMP, which Linux 5.8 and later report.
            link.setblocking(False)
            try:
                link.recvmsg(0, 512, socket.MSG_ERRQUEUE)
            except (OSError, AttributeError):
                return
            raise OSError("a firewall rejects the connection") from None


def probe(host: str, port: int) -> str:
    """Returns why this machine does not reach a port, or nothing."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except OSError as error:
        return f"the name does not resolve ({error.strerror})"
    errors = []
    for family, _, _, _, address in found:
        try:
            connect(family, address)
            return ""
        except OSError as error:
            errors.append(error.strerror or str(error))
    return errors[0]


def unreached(peers: Dict[str, Tuple[str, int]]) -> Dict[str, str]:
    with ThreadPoolExecutor(64) as pool:
        return {name: error for name, error in zip(peers, pool.map(lambda it: probe(*it), peers.values())) if error}


def record() -> Facts:
    """Returns the last run, its lock's seconds and holder, and the digests of the files that are no person's own."""
    found: Facts = {"last_run": read(f"{SETTINGS}/.applied").decode(errors="replace").strip() or None}
    with contextlib.suppress(OSError):
        found["lock"] = f"{int(os.path.getmtime(LOCK) - time.time())} {read(LOCK).decode().strip()}"
    digests = re.findall("[0-9a-f]{64}", read(f"{SETTINGS}/.applied-files").decode(errors="replace"))
    return {**found, "applied_files": [*digests, digest(read("/usr/share/hearth/hearthd.toml"))]}


def unit_has_key() -> bool:
    """Returns true if the service gets an HMAC key. A new host may have a drop-in before it has the unit."""
    drop_ins = glob.glob("/etc/systemd/system/hearthd.service.d/*.conf")
    text = b"\n".join([run("systemctl", "cat", "hearthd")[1].encode(), *map(read, drop_ins)])
    for pattern in re.findall(rb"(?m)^\s*EnvironmentFile\s*=\s*-?(.*\S)", text):
        text = b"\n".join([text, *map(read, glob.glob(os.fsdecode(pattern)))])
    # systemd ignores a line that begins with `export`.
    variable = rb"""(?m)^\s*(Environment *=(.*[ "'])?)?PYRO_HMAC_KEY *= *["']?[^\s"']"""
    return bool(re.search(variable, text) or re.search(rb"(?m)^[^#;\n]*hearthd .*(--key[ =]| -k)", text))


def key_digests(directory: str) -> List[str]:
    lines = [line.strip() for line in read(f"{directory}/cluster.key").split(b"\n")]
    return [digest(line) for line in lines if line and not line.startswith(b"#")]


def data_by_hand(name: str) -> Dict[str, List[str]]:
    """Returns the data of nodes that have run in a copy of their directory, each with the keys beside it."""
    homes = {os.path.expanduser(f"~{user}") for user in ("root", os.environ.get("SUDO_USER", "root"))}
    places = [f"{home}/{name}/names" for home in [*homes, *glob.glob("/home/*")]]
    skipped = ["-name .*", "-fstype nfs", "-fstype nfs4", "-fstype autofs", *(f"-path {it}" for it in SYSTEM_PLACES)]
    # find's own output would be lost in its buffer when the time is up.
    search = f"find / -maxdepth 6 -type d ( ( {' -o '.join(skipped)} ) -prune -o -name names -exec echo {{}} ; )"
    places += run("timeout", str(SEARCH_TIMEOUT), *search.split())[1].splitlines()
    return {it: key_digests(os.path.dirname(it)) for it in places if os.path.isdir(f"{it}/rocksdb")}


def interfaces(address: str) -> Facts:
    """Returns all interfaces, those in the subnet of an address, and whether this machine has the address."""
    rows = [line.split() for line in run("ip", "-o", "address", "show")[1].splitlines()]
    own = [(row[1], ipaddress.ip_interface(row[3])) for row in rows if row[2:3] in (["inet"], ["inet6"])]
    wanted = ipaddress.ip_address(address)
    return {
        "interfaces": [name for _, name in socket.if_nameindex()],
        "subnet_interfaces": sorted({name for name, it in own if wanted in it.network and it.ip != wanted}),
        "has_address": any(it.ip == wanted and name != "lo" for name, it in own),
    }


def inspect(questions: Facts) -> Facts:
    # First, so that the playbook notices any run that changes what follows.
    applied = record()
    node = service("hearthd")
    path = re.search(r"path=(\S*/hearthd) ", node["command"])
    program = path.group(1) if path else "/usr/bin/hearthd"
    node["is_of_package"] = run("dpkg-query", "--show", "--showformat=${db:Status-Status}", "hearth")[1] == "installed"
    installed = None
    if os.path.exists(program):
        installed = {"digest": digest(read(program)), "version": last_line(run(program, "--version")[1])}
    runs_other_program = False
    with contextlib.suppress(OSError):
        runs_other_program = bool(path) and not os.path.samefile(f"/proc/{node['pid']}/exe", program)
    names = os.listdir(SETTINGS) if os.path.isdir(SETTINGS) else []
    files = {name: f"{SETTINGS}/{name}" for name in names if os.path.isfile(f"{SETTINGS}/{name}")}
    user = user_id("hearth")
    has_data = has_files(questions.get("data_dir") or "/var/lib/hearth/names")
    peer_addr = re.search(rb"^peer-addr\s*=\s*[\"']([!-~]*?)[\"']", read(f"{SETTINGS}/hearthd.toml"), re.M)
    address, mover = questions.get("floating_address"), keepalived()
    is_moved = mover["service"]["is_active"] and mover["address"] == address
    return {
        **applied,
        "machine": read("/proc/sys/kernel/random/boot_id").decode().strip() + os.readlink("/proc/self/ns/net"),
        "systemd_error": node["error"],
        "service": node,
        "program": program,
        "installed": installed,
        "runs_other_program": runs_other_program,
        "has_earlier_unit": digest(read(UNIT)) in EARLIER_UNITS and not node["is_of_package"],
        "unit_has_key": unit_has_key(),
        "has_user": user is not None,
        "files": {name: digest(read(path)) for name, path in files.items()},
        "files_of_others": [name for name, path in files.items() if not is_private(path, user)],
        "keys": key_digests(SETTINGS),
        "peer_addr": peer_addr and peer_addr.group(1).decode(),
        "is_unfinished": ".before-apply" in names,
        "is_unchecked": ".unchecked" in names,
        "has_data": has_data,
        "data_by_hand": data_by_hand(questions["name"]) if questions.get("data_dir") and not has_data else {},
        "listeners": listeners(questions.get("ports", []), [node["pid"], service("hearthd")["pid"]]),
        "keepalived": mover,
        **(interfaces(address) if address else {}),
        **(who_answers(address, questions["ports"][0]) if address and not is_moved else {}),
        "unreached": unreached(questions.get("peers", {})),
    }


def try_program(path: str) -> Facts:
    data = read(path)
    theirs, ours = (int.from_bytes(it[18:20], "little") for it in (data, read("/proc/self/exe")))
    if not data.startswith(b"\x7fELF"):
        return {"error": "it has no hearthd for Linux"}
    if theirs != ours:
        return {"error": f"it is for {PROCESSORS.get(theirs, 'another processor')}, and the host is {os.uname()[4]}"}
    works, text = run(path, "--version")
    if not works or not text.startswith("hearthd "):
        return {"error": f"--version prints {last_line(text)!r}"}
    return {"digest": digest(data), "version": text}


def try_package(path: str) -> Facts:
    if not shutil.which("apt-get"):
        return {"error": "it is a Debian package, and the host has no apt-get"}
    # Not in /tmp, where many hosts let no program run.
    with tempfile.TemporaryDirectory(dir=os.path.dirname(path)) as place:
        works, text = run("dpkg-deb", "--extract", path, place)
        found: Facts = try_program(f"{place}/usr/bin/hearthd") if works else {"error": last_line(text)}
    if "error" not in found:
        works, text = run("apt-get", "install", "--simulate", "--allow-downgrades", "--no-remove", path)
        found["error"] = None if works else f"apt-get would not install it: {last_line(text)}"
    return {**found, "is_package": True}


def main() -> None:
    mode, argument = sys.argv[1:]
    os.environ.update({"LC_ALL": "C", "PATH": os.environ.get("PATH", "") + ":/usr/sbin:/usr/bin:/sbin:/bin"})
    if mode == "probe":
        endpoint = json.loads(argument).get("endpoint")
        return print(probe(*endpoint) if endpoint else "")
    if os.geteuid() != 0:
        sys.exit(f"it works as user {os.geteuid()}; see ansible_become and ansible_become_user")
    # Root may be unable to read the login's home.
    os.chdir("/")
    if mode == "inspect":
        return print(json.dumps(inspect(json.loads(argument))))
    try:
        print(json.dumps((try_package if read(argument).startswith(b"!<arch>") else try_program)(argument)))
    finally:
        # Also the files of runs that were killed.
        for path in glob.glob("/var/cache/hearth-trial*.deb"):
            with contextlib.suppress(FileNotFoundError):
                if path == argument or os.path.getmtime(path) < time.time() - 24 * 3600:
                    os.remove(path)


main()
