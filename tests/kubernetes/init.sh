#!/bin/bash
# The guest's first process. Without systemd and sshd, the emulated CPU is left to Kubernetes.
test $$ = 1 || { echo 'only the guest may run this script' >&2; exit 1; }
set -ex
export PATH=/opt/kubernetes:/usr/sbin:/usr/bin GOGC=400 GOMAXPROCS=1
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /run
mount --make-rshared /
modprobe --all virtio_pci virtio_net overlay br_netfilter veth
hostname localhost

# There is no gateway. QEMU forwards one port of one address to the API server.
ip link set lo up
ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0
ip route add 10.96.0.0/24 dev eth0
echo 1 >/proc/sys/net/ipv4/ip_forward

cd /opt/kubernetes
containerd --config containerd.toml --log-level warn &
# An emulated CPU is slow to unpack an image. So the imported layer has only a marker, and the
# image's files are moved in beside it.
ctr --connect-timeout 10m --namespace k8s.io images import images.tar
layer=$(dirname /var/lib/containerd/io.containerd.snapshotter.v1.overlayfs/snapshots/*/fs/marker)
mv /opt/image/* "$layer"
kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --masquerade-all --conntrack-max-per-core 0 &
kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip 10.0.2.15 --housekeeping-interval 60s &
# If one of the three ends, so does the guest.
wait -n
