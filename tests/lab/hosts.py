"""Plain hosts, on which a test starts programs by hand. They need only a user namespace."""

import subprocess
from pathlib import Path

GATEWAY = "10.9.0.254"


def sh(script, before=()):
    subprocess.run([*before, "sh", "-ec", script], check=True)


class Host:
    """A host with its own network stack, host name and `/var/lib`, at the bridge `lan`.

    Its home directory is `homes/NAME`, and its hosts file `homes/NAME.hosts`. Its port at the bridge has its name.
    """

    def __init__(self, name, address, interface="eth0"):
        self.name, self.address, self.interface = name, address, interface
        self.home, self.hosts_file = Path("homes", name).resolve(), Path("homes", f"{name}.hosts").resolve()
        self.home.mkdir()
        Path("homes", address).symlink_to(name)
        self.hosts_file.touch()

    def power_on(self):
        script = 'hostname "$0"; mount -n --bind "$1" /etc/hosts; mount -n -t tmpfs tmpfs /var/lib'
        words = ["unshare", "--net", "--mount", "--uts", "sh", "-ec", f"{script}; echo; exec sleep infinity"]
        self.holder = subprocess.Popen([*words, self.name, self.hosts_file], stdout=subprocess.PIPE)
        assert self.holder.stdout.readline(), f"{self.name} has not started"
        self.pid = self.holder.pid
        # For `bin/ssh`.
        (self.home / ".holder").write_text(str(self.pid))
        self.plug_in()

    def plug_in(self):
        # After a reboot, the neighbours must still know its hardware address.
        card = f"{self.interface} address 02:00:00:00:00:{int(self.address.split('.')[3]):02x}"
        sh(f"ip link add name {self.name} master lan up type veth peer name {card} netns {self.pid}")
        sh(
            f"ip link set lo up; ip link set {self.interface} up\n"
            f"ip address add {self.address}/24 brd + dev {self.interface}; ip route add default via {GATEWAY}",
            ["nsenter", f"--target={self.pid}", "--net"],
        )

    def enter(self):
        """Returns the words that run a command as root in the home directory of this host."""
        namespaces = [f"--target={self.pid}", "--net", "--mount", "--uts"]
        return ["nsenter", *namespaces, "env", f"--chdir={self.home}", f"HOME={self.home}"]
