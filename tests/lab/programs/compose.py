"""Stands in for `docker compose` in the tests of the guide: runs the services of a compose file without containers.

usage: compose.py compose up --detach --wait
       compose.py compose exec [-T] SERVICE COMMAND...

A service gets its command, environment, volumes, secrets and an address of its own; the image is that of this
machine. An item of the file that neither this program nor `IGNORED` knows is an error, so that everything in the file
is tried. It needs a mount and a network namespace that it may change, with a network `lan` and a writable hosts file.
"""

import os
import re
import subprocess
import sys
import time

try:
    import yaml
except ImportError:
    sys.exit("this Python has no yaml; scripts/setup.sh test installs one that has it")

PATIENCE = 120  # seconds until all services are healthy
IGNORED = {"image", "build", "pull_policy", "depends_on", "restart", "ports"}


def text(value):
    """Returns a text of the file as compose hands it on: `$$` stands for a dollar sign."""
    return str(value).replace("$$", "$")


def secret_file(secret, origin, groups):
    """Writes a secret, which comes from a variable in `.env`, to a file with its mode, and returns the path.

    This namespace has no user but root, who gets the rights that a container's user has by `groups`.
    """
    mode = (secret["mode"] & 0o070) << 3 if "0" in groups else 0
    if not mode:
        sys.exit(f"the user of the image cannot read the secret {secret['source']}")
    with open(".env") as file:
        variables = dict(re.findall(r"^(\w+)=(.*)$", file.read(), re.MULTILINE))
    path = f"{secret['source']}.secret"
    if not os.path.exists(path):
        with open(path, "w", opener=lambda path, flags: os.open(path, flags, mode)) as file:
            file.write(variables[origin["environment"]])
    return path


class Service:
    def __init__(self, name, items, secrets):
        self.name = items.pop("hostname", name)
        self.command = [text(part) for part in items.pop("command")]
        self.health = items.pop("healthcheck")["test"]
        self.environment = {key: text(value) for key, value in items.pop("environment", {}).items()}
        groups = items.pop("group_add", [])
        self.mounts = [
            (secret_file(secret, secrets[secret["source"]], groups), f"/run/secrets/{secret['source']}")
            for secret in items.pop("secrets", [])
        ]
        for volume in items.pop("volumes", []):
            source, target = volume.removesuffix(":ro").split(":")
            if not source.startswith("."):
                source = f"volumes/{source}"
                os.makedirs(source, exist_ok=True)
            self.mounts.append((source, target))
        if unknown := items.keys() - IGNORED:
            sys.exit(f"compose.py does not know {unknown} of the service {name}")

    def start(self, command, **settings):
        """Starts a command as a process in the surroundings of the service."""
        script = "mount -t tmpfs tmpfs /run\nmkdir -p /run/srv /run/secrets /var/lib/hearth\n"
        for source, target in self.mounts:
            make = "mkdir -p" if os.path.isdir(source) else "touch"
            script += f"{make} {target}\nmount --bind {source} {target}\n"
        environment = {**os.environ, "HOSTNAME": self.name, **self.environment}
        shell = ["unshare", "--mount", "sh", "-ec", f'{script}exec "$@"', "sh"]
        return subprocess.Popen([*shell, *command], env=environment, stdin=subprocess.DEVNULL, **settings)

    def is_healthy(self):
        kind, *command = [text(part) for part in self.health]
        shell = ["sh", "-c"] if kind == "CMD-SHELL" else []
        silent = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        return self.start([*shell, *command], **silent).wait() == 0


def add_host(name, number):
    """Gives a service an address, unless its name has one."""
    with open("/etc/hosts", "r+") as hosts:
        if name not in hosts.read().split():
            address = f"10.9.0.{100 + number}"
            subprocess.run(["ip", "address", "add", f"{address}/24", "dev", "lan"], check=True)
            hosts.write(f"{address} {name}\n")


def up(services):
    for number, service in enumerate(services.values()):
        add_host(service.name, number)
        with open(f"{service.name}.log", "w") as log:
            service.start(service.command, stdout=log, stderr=log, start_new_session=True)
    deadline = time.monotonic() + PATIENCE
    for service in services.values():
        while not service.is_healthy():
            if time.monotonic() > deadline:
                with open(f"{service.name}.log") as log:
                    sys.exit(f"{service.name} is not healthy:\n{log.read()}")
            time.sleep(0.2)


def main():
    with open("compose.yml") as file:
        # A mount over /srv could hide the clone, or Python.
        content = yaml.safe_load(file.read().replace("/srv/", "/run/srv/"))
    secrets = content.get("secrets", {})
    built = [items["image"] for items in content["services"].values() if "build" in items and "image" in items]
    if len(built) != len(set(built)):
        sys.exit(f"several services build one image: {built}")
    services = {name: Service(name, items, secrets) for name, items in content["services"].items()}
    match sys.argv[1:]:
        case ["compose", "up", "--detach", "--wait"]:
            up(services)
        case ["compose", "exec", "-T", name, *command] | ["compose", "exec", name, *command]:
            sys.exit(services[name].start(command).wait())
        case arguments:
            sys.exit(f"compose.py does not know {arguments}")


main()
