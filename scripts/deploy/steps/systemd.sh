# shellcheck shell=bash disable=SC2029
# What tests/scenarios cannot show: the real packages, the proxy's installation, and a kernel that boots or loses power.
# The guest is alpha and the administrator's machine. beta, gamma and desk are containers in it, each with its own systemd.
config=/etc/hearth/hearthd.toml floating=10.9.0.100
unit() { systemctl show --value -p "$1" hearthd; }
lamp() { nsctl -n "${1:-10.9.0.1}" lookup lab.lamp; }
admin() { nsctl --config lab/admin/nsctl.toml "$@"; }
healthy() { soon 120 says '^healthy.*3 of 3' admin cluster health; }
holder() { admin cluster status | grep -oP 'is held by node \d+ \(\K[a-z]+'; }
lose_data() { for host; do ssh "$host" 'sudo systemctl stop hearthd && sudo rm -rf /var/lib/{,private/}hearth'; done; }
boot() {
    local host root
    mountpoint -q /media || mount -r /dev/vdc /media
    for host; do
        root=/machines/$host/root
        mkdir -p "/machines/$host"/{root,upper,work}
        mount -t overlay -o "lowerdir=/media,upperdir=/machines/$host/upper,workdir=/machines/$host/work" overlay "$root"
        echo "$host" > "$root/etc/hostname"
        md5sum <<< "$host" | cut -c -32 > "$root/etc/machine-id"
        sed "s/^127.0.1.1/10.9.0.1/; s/.* $host/127.0.1.1 $host/" /etc/hosts > "$root/etc/hosts"
        ip netns add "$host"
        ip link add "$host" up master eth0 type veth peer eth0 netns "$host"
        printf '%s\n' 'link set lo up' 'link set eth0 up' "address add $(awk "/$host/ {print \$1}" /etc/hosts)/24 brd + dev eth0" \
            'route add default dev eth0' | ip -n "$host" -batch -
        systemd-run -qu "$host" -p Delegate=yes -p KillMode=mixed systemd-nspawn --boot --keep-unit --register=no --console=passive \
            --capability=CAP_NET_ADMIN --link-journal=no --resolv-conf=off --bind-ro=/mnt --network-namespace-path="/run/netns/$host" -M "$host" -D "$root"
    done
    for host; do soon 120 ssh "$host" systemctl is-active multi-user.target; done
}

## the package installs, and starts nothing
sudo apt install -y /mnt/hearth.deb
says ^inactive unit ActiveState
echo "version: $(dpkg-query -W hearth | xargs), Debian $(< /etc/debian_version), $(systemctl --version | head -n 1)"

## the settings of the package serve only this machine
boot beta
sudo systemctl enable --now hearthd
python3 -c 'import Pyro5.api as p; p.locate_ns().register("lab.lamp", "PYRO:lamp@bench:4002")'
says refused lamp

## with the manual's first example, the package's pyro5-nsc reaches it
sed -n '/^# hearthd.toml/,/^$/p' /mnt/hearth/docs/guides/run-as-a-service.md | grep ' = ' > $config
sudo systemctl restart hearthd
says lab.lamp pyro5-nsc -n alpha list

## an upgrade from the last release asks nothing, restarts once, keeps names and settings, and hides their key
ssh beta sudo bash -ex << 'END'
dpkg -i /mnt/last.deb < /dev/null
export PYRO_HMAC_KEY=trial
sed -i 's/^host = .*/host = "0.0.0.0"\nkey = "trial"/' /etc/hearth/hearthd.toml
systemctl enable --now hearthd
nsctl -n localhost register old.name PYRO:old@bench:1
sha256sum /etc/hearth/* > sums
apt install -y /mnt/hearth.deb < /dev/null
sha256sum /etc/hearth/* | cmp - sums
[ "$(journalctl -o cat -u hearthd | grep -c ^Started)" = 2 ]
cmp "/proc/$(systemctl show --value -p MainPID hearthd)/exe" /mnt/hearth/target/release/hearthd
END
PYRO_HMAC_KEY=trial nsctl -n beta lookup old.name
says 'Permission denied' ssh beta cat $config
lose_data beta

## reboot: the server returns
soon 30 lamp
sync
python3 -c '
import Pyro5.api as p
ns = p.locate_ns("10.9.0.1")
for i in range(200): ns.register(f"cut.{i}", "PYRO:x@bench:1")'

## power cut: 200 names from just before it are there
soon 30 lamp
[ "$(nsctl -n 10.9.0.1 list cut. | grep -c PYRO:x)" = 200 ]

## of three hosts, one has the package, one that of the last release, and one is bare
boot beta gamma desk
lose_data alpha beta
ssh beta 'sudo systemctl disable hearthd && sudo dpkg -i /mnt/last.deb'
# Ansible's usual options, but without compression, which is slow in an emulator.
printf '[ssh_connection]\nssh_args = -o ControlMaster=auto -o ControlPersist=600s\n' > .ansible.cfg
echo "version: $(ansible-playbook --version | head -n 1)"

## cluster init and cluster apply form a cluster
nsctl cluster init alpha beta gamma --out lab --floating-address $floating
nsctl cluster apply lab
healthy
admin register lab.lamp PYRO:lamp@bench:4002

## apply upgrades to the package, one node at a time
pid=$(unit MainPID)
says 'beta: needs hearthd [0-9.]+ in place of hearthd [0-9.]+.*3 of 3; 1 may fail' nsctl cluster apply lab --program /mnt/hearth.deb
[ "$(unit MainPID)" = "$pid" ]
for host in beta gamma; do
    ssh $host 'dpkg-query -W hearth && sudo cmp "/proc/$(systemctl show --value -p MainPID hearthd)/exe" /mnt/hearth/target/release/hearthd'
done
[ "$(ssh gamma sudo journalctl -o cat -u hearthd | grep -c ^Started)" = 2 ]

## this Debian's keepalived moves the address away from a node that stops
echo "version: $(keepalived --version 2>&1 | head -n 1)"
first=$(soon 60 holder)
says "@$floating:" ssh desk 'python3 -c "import Pyro5.api as p; print(p.locate_ns()._pyroUri)"'
ssh "$first" sudo systemctl stop hearthd
soon 30 lamp $floating
second=$(soon 30 holder)
[ "$second" != "$first" ]
ssh "$first" sudo systemctl start hearthd
healthy
[ "$(holder)" = "$second" ]

## the proxy installs as client-failover.md says
ssh desk "cd /mnt/hearth && set -e
$(sed -n '/^sudo python3 -m venv/,/enable --now hearth-proxy/p' /mnt/hearth/docs/guides/client-failover.md)
systemctl is-active hearth-proxy"

## a program behind the proxy outlives each node
ssh desk sudo python3 << 'END'
import subprocess, Pyro5.api
ns = Pyro5.api.locate_ns()
assert ns._pyroUri.host in ("localhost", "127.0.0.1"), ns._pyroUri
for host in "alpha", "beta", "gamma":
    for verb in "stop", "start":
        subprocess.run(["ssh", "-n", host, "sudo", "systemctl", verb, "hearthd"], check=True)
        print(host, verb, ns.lookup("lab.lamp"))
END
ssh desk sudo systemctl disable --now hearth-proxy
healthy

## purge stops the server, and keeps names and keys
ssh beta sudo apt purge -y hearth
says refused lamp beta
ssh beta sudo ls /var/lib/hearth/names/ /etc/hearth/cluster.key
not ssh beta ls $config
says '^$' ssh beta find /etc/systemd /etc/alternatives -lname "'*hearth*'"
