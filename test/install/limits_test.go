package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/test/internal/servers"
)

func TestInstallationLowersNoKernelLimit(t *testing.T) {
	script, err := os.ReadFile("../../packaging/debian/postinst")
	if err != nil {
		t.Fatal(err)
	}
	// This kernel has no keys, and refuses each change as it does in a container.
	const host = `mkdir -p fs/inotify; echo 1024 >fs/inotify/max_user_instances; echo 4194304 >fs/inotify/max_user_watches
		cp "$0" limits.conf; refuse() { echo "$1"; false; }
		`
	redirected := strings.NewReplacer(
		"/usr/lib/sysctl.d/31-incusd.conf", "limits.conf", "/proc/sys/", "./", "/lib/systemd/systemd-sysctl", "refuse",
		"/run/systemd/system", ".", "/var/lib/incus", "state", "getent", "true", "groupadd", "true", "dpkg-query", "true",
		"systemctl", "true", "deb-systemd-helper", "true", "deb-systemd-invoke", "true", "incusd checkdir", "true",
	).Replace(string(script))
	limits, err := filepath.Abs("../../packaging/systemd/sysctl.conf")
	if err != nil {
		t.Fatal(err)
	}
	if got := servers.Must(t, t.TempDir(), nil, "sh", "-c", host+redirected, limits, "configure"); got != "--prefix=fs/inotify/max_user_instances" {
		t.Errorf("the installation applies %q", got)
	}
}
