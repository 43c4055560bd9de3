# shellcheck shell=bash disable=SC2029
# Follows run-as-a-service.md and backup-and-restore.md of docs/guides with one server; then set-up-a-cluster.md,
# client-failover.md, change-a-cluster.md and lost-nodes.md. The guest is alpha
# and the administrator's machine. beta, gamma and desk are containers in it, each a Debian with a systemd of its own.
config=/etc/hearth/hearthd.toml floating=10.9.0.100
unit() { systemctl show --value -p "$1" hearthd; }
log() { journalctl -o cat -u hearthd -n "${1:-15}"; }
lamp() { nsctl -n "${1:-10.9.0.1}" lookup lab.lamp; }
admin() { nsctl --config lab/admin/nsctl.toml "$@"; }
healthy() { soon 120 says '^healthy.*3 of 3' admin cluster health; }
holder() { admin cluster status | grep -oP 'is held by node \d+ \(\K[a-z]+'; }
lose_data() { for host; do ssh "$host" 'sudo systemctl stop hearthd && sudo rm -rf /var/lib/{,private/}hearth'; done; }
apply() { nsctl cluster apply lab "$@"; }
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
boot beta desk
sudo systemctl enable --now hearthd
python3 -c 'import Pyro5.api as p; p.locate_ns().register("lab.lamp", "PYRO:lamp@bench:4002")'
says refused lamp

## the manual's first example serves stock clients of another machine
sed -n '/^# hearthd.toml/,/^$/p' /mnt/hearth/docs/guides/run-as-a-service.md | grep ' = ' > $config
printf '%s\n' 'http = "localhost:9093"' 'audit-log = "/var/log/hearth/audit.jsonl"' >> $config
sudo -u hearth hearthd --config $config --check-config
sudo systemctl restart hearthd
ssh desk python3 << 'END'
import Pyro4, Pyro5.api
for locate in Pyro4.locateNS, Pyro5.api.locate_ns:
    for host in None, "alpha":
        locate(host).register("lab.desk", locate(host).lookup("lab.lamp"))
END

## status, metrics and the audit log in the sandbox
soon 30 says 'Status: .*[23] names' systemctl status -n0 hearthd
curl -fsS localhost:9093/metrics | grep ^process_start
grep lab.desk /var/log/hearth/audit.jsonl
says lab.lamp pyro5-nsc -n alpha list

## reload keeps the process
pid=$(unit MainPID)
sudo systemctl reload hearthd
soon 10 says Reloaded log 5
[ "$(unit MainPID) $(unit ActiveState)" = "$pid active" ]

## a killed server returns, and the watchdog ends a frozen one
kill -KILL "$(unit MainPID)"
soon 30 lamp
soon 10 says ^active unit ActiveState
kill -STOP "$(unit MainPID)"
soon 60 says 'Watchdog timeout' log 30
soon 30 lamp

## a wrong setting is not retried
echo 'prot = 1' >> $config
not systemctl restart hearthd
sleep 3
says ^failed unit ActiveState
sed -i '$d' $config

## drop-ins for an HMAC key and another directory
install -d -o hearth /srv/backups
(umask 077; echo PYRO_HMAC_KEY=0123456789abcdef > /etc/hearth/hmac.env)
printf '[Service]\nEnvironmentFile=/etc/hearth/hmac.env\nReadWritePaths=/srv/backups\n' | systemctl edit --stdin hearthd
sed -i.old 's,^snapshot-dir.*,snapshot-dir = "/srv/backups",' $config
systemctl restart hearthd
not lamp
PYRO_HMAC_KEY=0123456789abcdef lamp
soon 30 sh -c 'ls /srv/backups/*.snapshot'
mv $config.old $config
systemctl revert hearthd

## a single server is restored
systemctl stop hearthd
mv /var/lib/hearth/names /var/lib/hearth/names.old
hearthd restore /srv/backups/*.snapshot -s rocksdb:/var/lib/hearth/names
systemctl start hearthd
lamp

## an upgrade from 0.4.0 asks nothing, restarts once, and keeps names and settings
ssh beta sudo bash -ex << 'END'
dpkg -i /mnt/0.4.0.deb < /dev/null
sed -i 's/^host = .*/host = "0.0.0.0"/' /etc/hearth/hearthd.toml
systemctl enable --now hearthd
nsctl -n localhost register old.name PYRO:old@bench:1
sha256sum /etc/hearth/* > sums
apt install -y /mnt/hearth.deb < /dev/null
sha256sum /etc/hearth/* | cmp - sums
[ "$(journalctl -o cat -u hearthd | grep -c ^Started)" = 2 ]
cmp "/proc/$(systemctl show --value -p MainPID hearthd)/exe" /mnt/hearth/target/release/hearthd
END
nsctl -n beta lookup old.name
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

## of three hosts, one has the package, one that of 0.5.0, and one is bare
boot beta gamma desk
lose_data alpha beta
ssh beta 'sudo systemctl disable hearthd && sudo dpkg -i /mnt/0.5.0.deb'
# Ansible's usual options, but without compression, which is slow in an emulator.
printf '[ssh_connection]\nssh_args = -o ControlMaster=auto -o ControlPersist=600s\n' > .ansible.cfg
echo "version: $(ansible-playbook --version | head -n 1)"

## cluster init and cluster apply form a cluster
nsctl cluster init alpha beta gamma --out lab --floating-address $floating
apply
healthy
admin register lab.lamp PYRO:lamp@bench:4002

## apply upgrades to the package, one node at a time
pid=$(unit MainPID)
says 'beta: needs hearthd [0-9.]+ in place of hearthd 0.5.0.*3 of 3; 1 may fail' apply --program /mnt/hearth.deb
[ "$(unit MainPID)" = "$pid" ]
for host in beta gamma; do
    ssh $host 'dpkg-query -W hearth && sudo cmp "/proc/$(systemctl show --value -p MainPID hearthd)/exe" /mnt/hearth/target/release/hearthd'
done
[ "$(ssh gamma sudo journalctl -o cat -u hearthd | grep -c ^Started)" = 2 ]

## keepalived moves the address away from a node that stops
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

## reboot: without a majority, the boot does not wait
systemctl is-active multi-user.target
sleep 10
says ^activating unit ActiveState
not lamp

## the node serves once the others come
boot beta gamma desk
soon 120 says ^active unit ActiveState
says ^0 unit NRestarts
healthy
lamp $floating

## apply puts back the settings with which a node does not start
cp lab/admin/cluster.toml plan
printf '[settings]\naudit-log = "/etc/audit.jsonl"\n' >> lab/admin/cluster.toml
says 'its log is:.*audit.jsonl.*put its earlier files back.*serves in the cluster again' apply --timeout 45
mv plan lab/admin/cluster.toml
healthy

## apply changes settings, rules and certificates, adds a learner, and stops keepalived
sed -i /^floating-/d lab/admin/cluster.toml
printf '[[learner]]\nhost = "desk"\nlocal = true\n' >> lab/admin/cluster.toml
printf '[[rule]]\nwho = "cluster-key"\nmay = ["read", "write", "admin"]\n[[rule]]\nwho = "anyone"\nmay = "read"\n' > lab/admin/access.toml
apply --renew-certificates
says ^inactive ssh gamma systemctl is-active keepalived
for host in alpha beta gamma; do says denied nsctl -n $host register b PYRO:a@b:1; done
ssh desk 'python3 -c "import Pyro5.api as p; p.locate_ns(\"localhost\").lookup(\"lab.lamp\")"'
ssh desk sudo systemctl disable --now hearthd
admin snapshot save names.snap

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

## a learner from learner.toml obeys the cluster's rules
scp -p lab/desk/{access.toml,cluster.key,*.pem} desk:
ssh desk sudo bash -ex << 'END'
dpkg -i /mnt/hearth.deb < /dev/null
install -m 600 -o hearth access.toml cluster.key *.pem /etc/hearth/
sed -i -E 's/^#(join|cluster-key|peer-tls)/\1/' /etc/hearth/learner.toml
systemctl enable --now hearthd-learner
nsctl -n localhost lookup lab.lamp
END
says denied ssh desk nsctl -n localhost register c PYRO:a@b:1
says denied ssh desk nsctl -n localhost --yes cluster remove 3
healthy
ssh desk sudo systemctl disable --now hearthd-learner

## a majority is lost
lose_data beta gamma
systemctl stop hearthd
hearthd verify --config $config
hearthd recover --force-new-cluster --config $config --yes
systemctl start hearthd
lamp

## everything is lost
lose_data alpha
hearthd restore names.snap --config $config
sed -i '/^\[\[learner/,$d' lab/admin/cluster.toml && rm -r lab/desk
apply --rejoin
healthy
lamp gamma

## a removed node is not restarted
admin --yes cluster remove alpha
soon 60 says 'Active: failed.*status=3' systemctl status -n5 hearthd

## purge stops the server, and keeps names and keys
ssh beta sudo apt purge -y hearth
says refused lamp beta
ssh beta sudo ls /var/lib/private/hearth/names/ /etc/hearth/cluster.key
not ssh beta ls $config
says '^$' ssh beta find /etc/systemd /etc/alternatives -lname "'*hearth*'"

## the unit without the package
dpkg --purge hearth
userdel hearth
rm -rf /etc/hearth /var/{lib,log}/{,private/}hearth
sed s,/usr/bin/,/mnt/hearth/target/release/, /mnt/hearth/deploy/systemd/hearthd.service > /etc/systemd/system/hearthd.service
install -D -m 644 /mnt/hearth/deploy/etc/hearthd.toml $config
systemctl daemon-reload
systemctl start hearthd
/mnt/hearth/target/release/nsctl -n localhost register a PYRO:a@b:1
