"""Makes the hosts of `hosts.py` into what `nsctl cluster apply` expects: bare machines with the real sshd and sudo.

Each gets its own layer over `/etc` and `/usr`. The administrator logs in as `operator`, who needs sudo. No systemd
runs, so `systemctl.py` stands in for it; `make test-deploy` has the real one. This needs real root.
"""

import os
import shlex
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
#: Seconds for a change of all hosts, such as a whole rotation of the key, on a busy machine.
PATIENCE = 1200
#: A shell function with which a node has more than the usual minute to return.
PATIENT_NSCTL = 'nsctl() { [[ $2 =~ ^(apply|wait|rotate-key)$ ]] && set -- --timeout 300 "$@"; command nsctl "$@"; }'

#: Read before a test makes its scratch directory HOME.
ENVIRONMENT = dict(os.environ)

EQUIP = """
set -e
mkdir -p /var/lib/layers/{etc,usr}{,.work} && cp /etc/hosts /var/lib/layers/etc/ && cd /var/lib/layers
mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=etc.work overlay /etc
mount -t overlay -o "lowerdir=$SSHD:/usr,upperdir=usr,workdir=usr.work" overlay /usr
for place in /run /var/cache /var/log; do mount -t tmpfs -o mode=755 tmpfs $place; done
chmod 755 /var/lib
rm -rf /etc/{hearth,keepalived/*,resolv.conf} /usr/{,local/}bin/hearthd /usr/lib/systemd/system/hearthd.service
rm -f /etc/systemd/system/*.wants/{hearthd,keepalived}.service /usr/bin/{systemctl,journalctl}
install "$STAND_IN" /usr/bin/systemctl && ln -s systemctl /usr/bin/journalctl
sed -i -E '/^(operator|hearth|sshd):/d' /etc/{passwd,shadow,group,gshadow}
sed -i '/^root:/s,:/root:,:/var/lib/root:,' /etc/passwd
usermod -p '*' root && mkdir /var/lib/root
useradd --system sshd && useradd -p '*' -m -d /var/lib/operator -s /bin/bash operator
echo 'operator ALL=NOPASSWD: ALL' > /etc/sudoers.d/operator
install -D -m 644 "$KEYS/user.pub" /etc/ssh/authorized
printf '%s\\n' "HostKey $KEYS/host" 'AuthorizedKeysFile /etc/ssh/authorized' 'UsePAM no' \\
    'Subsystem sftp internal-sftp' 'KexAlgorithms curve25519-sha256' > /etc/ssh/sshd_config
systemctl boot
"""


def equip(hosts, programs):
    """`programs`, which is on the path, gets an `ssh` that knows the hosts' key and the administrator's.

    The working directory must be HOME.
    """
    finder = HERE.parents[1] / "scripts/test/find.sh"
    sshd = subprocess.check_output([finder, "sshd"], env=ENVIRONMENT, text=True).rstrip("\n")
    keys = Path("ssh").resolve()
    keys.mkdir()
    for name in "host", "user":
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", keys / name], check=True)
    known = (keys / "host.pub").read_text()
    (keys / "known").write_text("".join(f"{name} {known}" for name in hosts))
    lines = ["User operator", f"IdentityFile {keys}/user", f"UserKnownHostsFile {keys}/known", "LogLevel ERROR"]
    (keys / "config").write_text("\n".join([*lines, "IdentityAgent none", "ConnectTimeout 60", ""]))
    for name in "ssh", "scp", "sftp":
        (programs / name).write_text(f'#!/bin/sh\nexec /usr/bin/{name} -F {shlex.quote(str(keys))}/config "$@"\n')
        (programs / name).chmod(0o755)
    # Ansible's usual options, but without compression, which takes most of the time for a test's large programs.
    Path(".ansible.cfg").write_text("[ssh_connection]\nssh_args = -o ControlMaster=auto -o ControlPersist=60s\n")
    variables = {"SSHD": sshd, "KEYS": str(keys), "STAND_IN": str(HERE / "systemctl.py")}
    variables["PATH"] = "/usr/sbin:/usr/bin:/sbin:/bin"
    for host in hosts.values():
        words = host.enter()
        subprocess.run([shutil.which(words[0]), *words[1:], "bash", "-c", EQUIP], env=variables, check=True)
