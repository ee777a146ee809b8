package servers

import (
	"context"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// tinyImage is a script that creates the files of an image whose containers ask for an address by DHCP.
const tinyImage = `
set -e
mkdir -p rootfs/bin rootfs/sbin rootfs/dev rootfs/proc rootfs/sys rootfs/etc rootfs/root rootfs/usr/share/udhcpc
cp "$(command -v busybox)" rootfs/bin/busybox
for program in sh sleep true ip ping udhcpc nc dd cat test rm; do ln -s busybox rootfs/bin/$program; done
ln -s /bin/busybox rootfs/sbin/init
echo '::respawn:/bin/udhcpc -f -i eth0 -t 20 -T 1 -s /root/configure' > rootfs/etc/inittab
cat > rootfs/root/configure <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip address add $ip/$mask dev $interface
ip route add default via $router
END
chmod +x rootfs/root/configure
printf 'architecture: %s\ncreation_date: 1767312000\n' "$(uname -m)" > metadata.yaml
`

// TinyImage returns the file of an image of busybox.
func TinyImage(t *testing.T) string {
	t.Helper()
	return Image(t, "")
}

// Image returns the file of a TinyImage whose directory rootfs a shell script has changed.
func Image(t *testing.T, script string) string {
	t.Helper()
	Need(t, "busybox")
	dir := t.TempDir()
	Must(t, dir, nil, "sh", "-c", tinyImage+script+"\ntar cf image.tar metadata.yaml rootfs")
	return filepath.Join(dir, "image.tar")
}

// NeedContainers skips the test unless this machine can run containers.
func NeedContainers(t *testing.T) {
	t.Helper()
	if Need(t, "lxc-start"); os.Geteuid() != 0 {
		t.Skip("containers need root")
	}
}

// Launch runs incus launch, and deletes the container when the test ends.
func (s *Server) Launch(image, name string, args ...string) {
	s.T.Helper()
	s.T.Cleanup(func() {
		if _, err := s.Try(context.Background(), "delete", "--force", name); err != nil {
			s.T.Error(err)
		}
	})
	s.Incus(append([]string{"launch", image, name}, args...)...)
}

// UnmountPools unmounts the pools in the state directories that match a pattern. A daemon's shutdown leaves them mounted, and
// each would keep its loop device and its disk space.
func UnmountPools(pattern string) {
	pools, _ := filepath.Glob(pattern + "/storage-pools/*") // the pattern is valid
	for _, pool := range pools {
		_ = syscall.Unmount(pool, syscall.MNT_DETACH) // a dir pool is no mount point
	}
}
