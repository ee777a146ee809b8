// Package vm tests the Debian package in QEMU guests, on a kernel with AppArmor, cgroup v2, ZFS and LVM. The tests have
// the build tag "vm"; make test-vm runs them, and scripts/vm controls the guests.
package vm
