#!/usr/bin/env bash
# Makes what does not depend on Hearth, unless it is there: the emulator, Kubernetes, and base.img, the disk of a Debian 13
# with systemd and Docker. Needs root and `scripts/setup.sh deploy`.
#
# usage: scripts/deploy/image.sh DIRECTORY
set -euo pipefail
umask 022
root=$(cd "$(dirname "$0")/../.." && pwd)
recipe=$(cksum < "$0")
mkdir -p "$1" && cd "$1"
[ "$(cat recipe 2> /dev/null)" != "$recipe" ] || exit 0
rm -f recipe

# The mirror that this machine uses, if it is a Debian, and its way there.
# shellcheck disable=SC2016 # a field of apt-get
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | head -n 1) || true
apt-config dump | grep -E '^Acquire::(Check-|https?::Proxy)' > apt.conf || true

tree() { # a directory, a variant of mmdebstrap, packages
    [ "$(cat "$1.packages" 2> /dev/null)" != "$*" ] || return 0
    echo "image: fetching Debian's packages into $PWD/$1"
    rm -rf --one-file-system "$1" "$1.packages"
    unshare --mount mmdebstrap --mode=root --variant="$2" --aptopt="$PWD/apt.conf" --dpkgopt=force-unsafe-io --include="${*:3}" \
        trixie "$1" ${mirror:+"$mirror"} > log 2>&1 || { tail log >&2 && exit 1; }
    echo "$*" > "$1.packages"
}
tree guest apt systemd-sysv systemd-container dbus sudo adduser procps linux-image-cloud-amd64 tiny-initramfs busybox-static \
    iproute2 iptables conntrack openssl curl openssh-server python3-venv keepalived ansible-core \
    docker.io docker-cli docker-buildx docker-compose containerd containernetworking-plugins apparmor etcd-server
# Unpacked and not installed, so that it is the same on every host, and displaces none of its packages.
tree qemu extract qemu-system-x86 qemu-utils
tree cc extract base-files libc6 libstdc++6 libgcc-s1 netbase
tree py essential python3-pip python-is-python3
# These are conda-forge's latest releases.
[ -e conda/bin/coredns ] || "$root/scripts/build/conda.sh" "$PWD/conda" docker-compose=5.5 coredns kubernetes-{server,node,client}=1.34 > log
# For Debian 13's Python: the clients, and what builds the Python package.
rm -rf wheels
python3 -m pip download --quiet --dest wheels --python-version 3.13 --only-binary :all: Pyro5==5.17 Pyro4==4.82 hatchling
for name in guest py; do
    cp -rT wheels $name/wheels
    printf '[global]\nno-index = true\nfind-links = /wheels\nbreak-system-packages = true\n' > $name/etc/pip.conf
done
for wheel in wheels/{[Pp]yro,serpent}*; do python3 -m zipfile --extract "$wheel" guest/usr/lib/python3/dist-packages; done
chroot guest python3 -m compileall -q /usr/lib/python3/dist-packages > log

# The guest reaches no registry. These stand in for distroless, python:3-slim, and debian:bookworm-slim and the pods' sandbox.
printf 'root:x:0:0::/root:/sbin/nologin\nnonroot:x:65532:65532::/home/nonroot:/sbin/nologin\n' > cc/etc/passwd
printf 'root:x:0:\nnonroot:x:65532:\n' > cc/etc/group
install -d -o 65532 -g 65532 -m 700 cc/home/nonroot
install -D guest/usr/bin/busybox sh/bin/sh
for name in mkdir sleep; do ln -sf sh sh/bin/$name; done
for name in cc py sh; do
    tar -C $name -cf guest/opt/$name.tar --exclude={'./dev/*',./usr/share/{doc,man,locale,info,zoneinfo},./var/{lib,cache}/'*',gconv,'perl*'} .
done

# Without udev and Debian's initrd: on a busy host, systemd gives up waiting for the disks.
rm -rf initrd guest/etc/fstab && mkdir -p initrd/{dev,root} && cp sh/bin/sh initrd/
xz -dc guest/usr/lib/modules/*/kernel/drivers/block/virtio_blk.ko.xz > initrd/blk.ko
for name in insmod mount switch_root; do ln -s sh initrd/$name; done
install /dev/stdin initrd/init << 'END'
#!/sh
/insmod blk.ko; /mount -t devtmpfs dev /dev; /mount -t ext4 /dev/vda /root; /mount -rt ext4 /dev/vdb /root/mnt
exec /switch_root /root /sbin/init
END
(cd initrd && find . | ../guest/usr/bin/busybox cpio -o -H newc 2> /dev/null) > initrd.img
cp guest/boot/vmlinuz-* kernel
cp -lf conda/bin/{kube-proxy,kubelet,coredns} guest/usr/local/bin/
cp -lf conda/bin/docker-compose guest/usr/local/bin/compose-5.5

# Root may log in to every machine as `operator`, who needs sudo there.
chroot guest sh -ec 'id operator > /dev/null 2>&1 || useradd -m -g users -s /bin/bash operator
    [ -e /root/.ssh/id_ed25519 ] || ssh-keygen -q -t ed25519 -N "" -C "" -f /root/.ssh/id_ed25519
    install -D -m 644 /root/.ssh/id_ed25519.pub /home/operator/.ssh/authorized_keys'
cd guest/etc
echo 'operator ALL=NOPASSWD: ALL' > sudoers.d/operator
printf '%s\n' 'User operator' 'StrictHostKeyChecking accept-new' 'LogLevel ERROR' 'KexAlgorithms curve25519-sha256' > ../root/.ssh/config
: > resolv.conf
echo alpha > hostname
echo 0123456789abcdef0123456789abcdef > machine-id
# 127.0.1.1 is what Debian's installer writes.
printf '127.0.0.1 localhost\n127.0.1.1 alpha\n10.9.0.2 beta\n10.9.0.3 gamma\n10.9.0.4 desk\n' > hosts

cd systemd/system
rm -f {timers,multi-user}.target.wants/* ../../../usr/lib/systemd/system-generators/*
for unit in {apparmor,ldconfig,modprobe@,systemd-{hwdb-update,journal-catalog-update,binfmt}}.service getty.target; do
    ln -sf /dev/null "$unit"
done
# A network that leads nowhere.
cat > lan.service << 'END'
[Unit]
ConditionVirtualization=!container
Before=network-online.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=ip link add eth0 up address 02:00:00:00:00:01 type bridge
ExecStart=ip link add wire up master eth0 type dummy
ExecStart=ip address add 10.9.0.1/24 brd + dev eth0
ExecStart=ip route add default dev eth0
END
# A loop that runs the host's scripts, and answers with their output, a mark and their status.
cat > steps.service << 'END'
[Unit]
ConditionVirtualization=!container
After=lan.service
[Service]
User=root
IgnoreSIGPIPE=no
ExecStart=bash /opt/steps
Restart=always
RestartSec=1
END
cat > ../../../opt/steps << 'END'
exec <> "$(echo /dev/vport*p1)" >&0 2>&1 || exit
while :; do
    read -r mark seconds script || { sleep 1; continue; }
    base64 -d <<< "$script" > /run/step
    timeout -k 3 "$seconds" bash /run/step < /dev/null > /run/step.out 2>&1
    status=$?
    cat /run/step.out
    echo "$mark $status"
done
END
ln -s ../{lan,steps}.service /usr/lib/systemd/system/{ssh,keepalived}.service multi-user.target.wants/
cd ../../../..
rm -f base.img
mke2fs -q -t ext4 -E lazy_itable_init=0 -d guest base.img 12G > log
echo "$recipe" > recipe
