# shellcheck shell=bash
# Boots a machine of `machines.py`, as process 1 of new namespaces. The working directory is its disk.
#
# It has layers of its own over this machine's /usr and /etc, and can read the SHARED directories. It has none of this
# machine's services, and cannot change the kernel's settings beyond its own network.
#
# usage: LAB=DIRECTORY SSHD=TREE FIREWALL=RULES bash boot.sh NAME SHARED...
set -eu
[ $$ = 1 ]
name=$1

trap 'exit 77' ERR
mkdir -p root/{proc,sys,dev,run,tmp,root,home/operator,old,opt,srv,var/{cache,lib,tmp,log/journal}}
mount -n --bind root root
for it in usr etc var/lib/dpkg; do
    [ -d /$it ] || continue
    lower=/$it
    [ $it != usr ] || lower=$SSHD:/usr
    mkdir -p root/$it layers/$it{,.work}
    mount -n -t overlay -o "lowerdir=$lower,upperdir=layers/$it,workdir=layers/$it.work" overlay root/$it
done
cd root
for it in dev run; do mount -n -t tmpfs -o mode=755 tmpfs $it; done
cp -a /dev/{null,zero,full,random,urandom,tty} dev
mkdir dev/{pts,shm}
mount -n -t devpts -o newinstance,ptmxmode=666,gid=5 devpts dev/pts
mount -n -t proc proc proc
mount -n --bind proc/sys/net proc/sys/net
mount -n --rbind -o ro proc/sys proc/sys
mount -n -t sysfs -o ro sysfs sys
mount -n -t cgroup2 cgroup2 sys/fs/cgroup
trap - ERR

for it in "${@:2}"; do
    [[ $it/ != /usr/* ]] || continue
    mkdir -p ".$it"
    mount -n --bind -o ro "$it" ".$it"
done
mount -n --bind "$LAB/homes/$name" home/operator
mount -n --bind "$LAB/homes/$name.hosts" etc/hosts
cp -p "$LAB"/ssh/{host,user.pub} run
for it in bin sbin lib lib64; do ln -sfn usr/$it $it; done
pivot_root . old
cd /
umount -n -l /old

# From here on, the files of the real machine are out of reach.
ln -s pts/ptmx /proc/self/fd /dev
if [ ! -e /var/run ]; then
    ln -s /run /var/run
    mkdir -m 700 /var/lib/private
    chmod 1777 /tmp /var/tmp
    rm -rf /etc/systemd/{system/*,*.conf,*.conf.d} /{etc,usr/lib}/systemd/system-generators /lib/systemd/system/{*.wants,hearth*} \
        /etc/{hearth,keepalived/*.conf,ansible,fstab,resolv.conf,environment,machine-id,hostname,profile.d/*,sudoers.d/*,ssh/*} \
        /etc/apt/{sources.list*,apt.conf.d/*} /usr/{,local/}bin/hearthd /usr/sbin/policy-rc.d
    echo "$name" > /etc/hostname
    systemd-id128 new > /etc/machine-id
    sed -i -E '/^(operator|hearth|sshd):/d' /etc/{passwd,shadow,group,gshadow}
    usermod -p '*' root
    useradd --system sshd
    useradd -p '*' -M -s /bin/bash operator
    chown operator: /home/operator
    echo 'operator ALL=NOPASSWD: ALL' > /etc/sudoers.d/operator
    mv /run/{host,user.pub} /etc/ssh
    printf '%s\n' 'HostKey /etc/ssh/host' 'AuthorizedKeysFile /etc/ssh/user.pub' 'UsePAM no' 'Subsystem sftp internal-sftp' \
        'KexAlgorithms curve25519-sha256' > /etc/ssh/sshd_config
    printf '%s\n' '[Service]' Type=notify 'ExecStart=/usr/sbin/sshd -D' RuntimeDirectory=sshd > /lib/systemd/system/ssh.service
    printf '%s\n' '[Journal]' ReadKMsg=no Audit= > /etc/systemd/journald.conf
    # Beside other tests, a unit may need more than the usual time.
    printf '%s\n' '[Manager]' DefaultTimeoutStartSec=600 DefaultLimitCORE=0 > /etc/systemd/system.conf
    echo "$FIREWALL" > /etc/nftables.conf
    mkdir /etc/systemd/system/{sysinit,multi-user}.target.wants
    ln -s /lib/systemd/system/systemd-journal{d.service,d-dev-log.socket,-flush.service} /etc/systemd/system/sysinit.target.wants
    ln -s /lib/systemd/system/{ssh,dbus}.service /etc/systemd/system/multi-user.target.wants
fi
nft -f /etc/nftables.conf
echo "waiting for the network card"
read -r
exec setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-sys_boot,-audit_control,-audit_read,-syslog \
    env -i container=other /lib/systemd/systemd --unit=multi-user.target
