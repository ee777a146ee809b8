package hooks

import (
	"slices"
	"strings"
	"testing"
)

func TestNewerKernelNeedsAReboot(t *testing.T) {
	// installed has the releases of the other kernels in /boot, and want the one that needs a reboot.
	for _, test := range []struct{ name, running, installed, want string }{
		{"Debian 12", "6.1.0-9-amd64", "6.1.0-37-amd64 6.1.0-10-amd64", "6.1.0-37-amd64"},
		{"Debian 12, current", "6.1.0-37-amd64", "6.1.0-9-amd64 5.10.0-35-amd64", ""},
		{"Debian 12, other flavors", "6.1.0-37-amd64", "6.1.0-37-cloud-amd64 6.1.0-37-rt-amd64", ""},
		{"Debian 12, i386", "6.1.0-37-amd64", "6.1.0-37-686 6.1.0-37-686-pae", ""},
		{"Debian 12, backports", "6.1.0-37-arm64", "6.12.38+deb12-arm64", "6.12.38+deb12-arm64"},
		{"Debian 13", "6.12.9+deb13-amd64", "6.12.43+deb13-amd64", "6.12.43+deb13-amd64"},
		{"Debian 13, rebuilt", "6.12.73+deb13-amd64", "6.12.73+deb13+1-amd64", "6.12.73+deb13+1-amd64"},
		{"Debian 13, other page size", "6.12.43+deb13-arm64", "6.12.43+deb13-arm64-16k", ""},
		{"Ubuntu", "6.8.0-94-generic", "6.8.0-100-generic", "6.8.0-100-generic"},
		{"Ubuntu, other page size", "6.8.0-94-generic", "6.8.0-94-generic-64k", ""},
		{"Proxmox", "6.8.12-9-pve", "6.8.12-11-pve 6.5.13-6-pve", "6.8.12-11-pve"},
		{"Proxmox, current", "6.14.8-2-pve", "6.8.12-11-pve 6.1.0-37-amd64", ""},
		{"Raspberry Pi", "6.6.51+rpt-rpi-v8", "6.12.25+rpt-rpi-v8", "6.12.25+rpt-rpi-v8"},
		{"Raspberry Pi, other models", "6.6.51+rpt-rpi-v8", "6.6.51+rpt-rpi-2712 6.6.51+rpt-rpi-v7l", ""},
		{"Raspberry Pi, 6.1", "6.1.0-rpi7-rpi-v8", "6.1.0-rpi8-rpi-v8", "6.1.0-rpi8-rpi-v8"},
		{"Raspberry Pi, 6.1, other models", "6.1.0-rpi8-rpi-v8", "6.1.0-rpi8-rpi-2712 6.1.0-rpi7-rpi-v8", ""},
		{"Debian 11, backports", "6.1.0-0.deb11.7-amd64", "6.1.0-0.deb11.13-amd64", "6.1.0-0.deb11.13-amd64"},
		{"Enterprise Linux", "4.18.0-553.el8_10.x86_64", "4.18.0-553.5.1.el8_10.x86_64", "4.18.0-553.5.1.el8_10.x86_64"},
		{"Enterprise Linux, current", "4.18.0-553.5.1.el8_10.x86_64", "4.18.0-553.el8_10.x86_64 0-rescue-99f3", ""},
		{"Enterprise Linux, other page size", "5.14.0-427.el9.aarch64", "5.14.0-427.el9.aarch64+64k", ""},
		{"Oracle Linux", "5.15.0-200.131.27.el9uek.x86_64", "5.15.0-200.131.27.1.el9uek.x86_64", "5.15.0-200.131.27.1.el9uek.x86_64"},
		{"Fedora", "6.8.9-300.fc40.x86_64", "6.8.10-200.fc40.x86_64", "6.8.10-200.fc40.x86_64"},
		{"leftovers", "6.1.0-9-amd64", "6.2.0.old 6.2.0-1-amd64.dpkg-tmp 6.2.0-1-amd64.sig linux", ""},
	} {
		h := newHost(t)
		h.write(t, "proc/sys/kernel/osrelease", test.running+"\n")
		h.write(t, "boot/initrd.img-9.0.0", "")
		for release := range strings.FieldsSeq(test.running + " " + test.installed) {
			h.write(t, "boot/vmlinuz-"+release, "")
		}
		want := ""
		if test.want != "" {
			want = "the kernel " + test.want + " is installed, and " + test.running + " is running"
		}
		if got := h.Describe().PendingReboot; got != want {
			t.Errorf("%s: got %q, want %q", test.name, got, want)
		}
	}
}

func TestHostIsDescribedFromItsFiles(t *testing.T) {
	h := newHost(t)
	h.write(t, "boot/vmlinuz-6.1.0-37-amd64", "")
	if m := h.Describe(); m.BootID != "" || m.PendingReboot != "" {
		t.Errorf("without /proc: %+v", m)
	}
	h.write(t, "proc/sys/kernel/random/boot_id", "b1\n")
	h.write(t, "run/reboot-required", "")
	if m := h.Describe(); m.BootID != "b1" || m.PendingReboot != "/run/reboot-required exists" {
		t.Errorf("got %+v", m)
	}
}

func FuzzKernelVersion(f *testing.F) {
	for _, release := range []string{"6.1.0-37", "6.12.43+deb13", "6.6.51+rpt", "99999999999999999999.1", ""} {
		f.Add(release)
	}
	f.Fuzz(func(t *testing.T, release string) {
		plain, other := kernelVersion(release+"-amd64"), kernelVersion(release+"-cloud-arm64")
		if !slices.Equal(plain, other) || slices.ContainsFunc(plain, func(n int) bool { return n < 0 }) {
			t.Errorf("two flavors of %q have the versions %v and %v", release, plain, other)
		}
	})
}
