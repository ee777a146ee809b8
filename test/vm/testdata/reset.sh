#!/bin/bash
# Returns a guest to the state of a new server. It runs in the guest, and is much faster than a boot from a new disk.
set -e
[ -e /share/incusd.deb ] # never on a developer's host

if [ -e /usr/bin/incus ]; then
    timeout 120 incus stop --all --force || true
fi
dpkg --purge incusd
[ ! -e /var/lib/incus/database ]
rm -rf /var/lib/incus
if [ -e /sys/module/zfs ]; then
    zpool list -Ho name | xargs -rn1 zpool destroy -f
fi
vgs --noheadings -o name | xargs -r vgremove -ff
losetup --detach-all
for disk in /dev/vd{b,c,d}; do blkdiscard -f $disk; done
ip -brief link show type bridge | awk '$1 != "lxcbr0" {print $1}' | xargs -rn1 ip link delete
ip -brief link show | awk -F '[@ ]' '/^(iv[hx]|iwg)/ {print $1}' | xargs -rn1 ip link delete
ip -oneline address show to 192.0.2.50 | awk '{print $4, "dev", $2}' | xargs -rL1 ip address delete
ip -all netns delete
if grep -q ENABLED=yes /etc/ufw/ufw.conf; then ufw --force reset; fi
nft flush ruleset
find /sys/fs/cgroup -depth -type d -path '/sys/fs/cgroup/lxc.*' -delete || true # a purge can leave empty ones
rm -rf /etc/default/incusd /root/.config/incus /root/* /srv/*
dmesg --clear
