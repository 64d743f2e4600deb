# Turns a fresh Debian into the test server. image.py runs it in a chroot: setup.sh PUBLIC_KEY
set -euo pipefail
public_key=${1:?only image.py may run this script, since it overwrites files in /etc}

# Each service has its own user, so that one user's `enable-linger` cannot cover for another's.
for home in /root /etc/skel; do
    mkdir -p $home/.ssh
    echo "$public_key" >$home/.ssh/authorized_keys
done
for user in admin blogger club; do
    useradd --create-home --shell /bin/bash $user
done
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin

# The server has no gateway, name server or mirror.
echo server >/etc/hostname
echo '127.0.0.1 localhost server' >/etc/hosts
truncate --size 0 /etc/resolv.conf /etc/apt/sources.list
cat >/etc/systemd/network/eth0.network <<END
[Match]
Name=eth0
[Network]
Address=10.0.2.15/24
LinkLocalAddressing=no
END
cat >/etc/systemd/system/booted.service <<END
[Unit]
After=ssh.service systemd-logind.service systemd-user-sessions.service
[Service]
ExecStart=sh -c 'echo ready for logins >/dev/ttyS0'
[Install]
WantedBy=multi-user.target
END
systemctl --quiet enable systemd-networkd booted

# Caddy signs its own certificates instead of asking a public authority.
printf '{\n\tlocal_certs\n\tskip_install_trust\n}\n' >/etc/caddy/Caddyfile
systemctl --quiet disable caddy

# The boot does not wait for /data, which arrives late while /etc/hold-volume exists.
install --directory --owner admin /data /srv/shop
echo '/dev/vda /data ext4 nofail,x-systemd.requires=hold-volume.service' >/etc/fstab
cat >/etc/systemd/system/hold-volume.service <<END
[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'while test -e /etc/hold-volume; do sleep 3; done'
END

# Periodic writeback would hide a missing sync. A long dirty_expire_centisecs does not prevent it.
echo 'vm.dirty_writeback_centisecs = 0' >/etc/sysctl.d/writeback.conf

# Emulation is slow: allow more time, and leave out what no step needs.
printf 'DefaultTimeoutStartSec=10min\nDefaultDeviceTimeoutSec=10min\n' >>/etc/systemd/system.conf
systemctl --quiet mask getty.target ldconfig.service modprobe@.service timers.target \
    systemd-{binfmt,firstboot,hwdb-update,journal-catalog-update,sysusers}.service \
    systemd-{modules-load,network-generator,random-seed,udev-load-credentials,update-done}.service \
    systemd-tmpfiles-setup-dev{,-early}.service kmod-static-nodes.service user@0.service \
    dev-{hugepages,mqueue}.mount sys-fs-fuse-connections.mount sys-kernel-{config,debug,tracing}.mount
systemctl --quiet --global mask ssh-agent.socket
printf 'blacklist %s\n' ata_generic ata_piix kvm_amd powernow_k8 >/etc/modprobe.d/unused.conf
mkdir /etc/systemd/system/systemd-udev-trigger.service.d
cat >/etc/systemd/system/systemd-udev-trigger.service.d/fewer-devices.conf <<END
[Service]
ExecStart=
ExecStart=udevadm trigger --action=add -s pci -s virtio -s block -s net
END
find /usr/lib/systemd/{system,user}-generators /etc/update-motd.d -type f ! -name '*fstab*' -delete
# Without an id, systemd would take this for a first boot, and enable every installed unit.
systemd-id128 new >/etc/machine-id

# A later version, in an environment of its own.
cp --recursive /srv/ballot /srv/ballot-new
sed --in-place 's/^__version__ = .*/__version__ = "1.1.0"/' /srv/ballot-new/otp/__init__.py

# The guides' installation runs here, where the host's CPU compiles the bytecode.
printf '[global]\nno-index = yes\nfind-links = /srv/wheels\nquiet = 1\n' >/etc/pip.conf
for clone in /srv/ballot /srv/ballot-new; do
    chown --recursive admin: $clone
    cd $clone
    setpriv --reuid admin --regid admin --clear-groups --reset-env bash -ec \
        "python3 -m venv .venv; .venv/bin/pip install '.[web]' gunicorn"
done
