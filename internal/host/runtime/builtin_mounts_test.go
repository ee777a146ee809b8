package runtime

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestServicesOfAContainerHaveTheirCredentials(t *testing.T) {
	for _, privileged := range []bool{false, true} {
		r, s := newContainer(t)
		s.Privileged = privileged
		s.Credentials = map[string][]byte{"shop.password": []byte("secret\n"), "binary": {0, 1}}
		start(t, r, s)
		stdout, stderr, _ := run(t, r, s, shell("cd $CREDENTIALS_DIRECTORY && ls && cat shop.password; grep -c CREDENTIALS_DIRECTORY=/dev/.incus /proc/1/environ; echo x > new"))
		if stdout != "binary\nshop.password\nsecret\n1\n" || !strings.Contains(stderr, "Read-only") {
			t.Errorf("root has %q %q", stdout, stderr)
		}
		if stdout, _, code := run(t, r, s, Command{Args: []string{"cat", credentialsPath + "/shop.password"}, User: 1000}); code == 0 {
			t.Errorf("another user reads %q", stdout)
		}
		must(t, r.Kill(soon(t), s.Name))
		s.Credentials = nil
		start(t, r, s)
		if _, err := os.Stat(r.path(s.Name, "credentials")); err == nil {
			t.Error("former credentials are still on the disk")
		}
		must(t, r.Kill(soon(t), s.Name))
		s.Credentials = map[string][]byte{"../x": nil}
		if err := r.Start(soon(t), s); err == nil || !strings.Contains(err.Error(), "valid credential name") {
			t.Errorf("a path for a name: %v", err)
		}
	}
}

func TestContainerThatStartedWithoutCredentialsGetsThem(t *testing.T) {
	for _, privileged := range []bool{false, true} {
		r, s := newContainer(t)
		s.Privileged = privileged
		start(t, r, s)
		for _, value := range []string{"first", "second"} {
			s.Credentials = map[string][]byte{value: []byte(value)}
			must(t, r.Change(soon(t), s, func(string) bool { return true }, Missing{}, nil))
			stdout, stderr, _ := run(t, r, s, shell("cd "+credentialsPath+" && cat *; grep -c credentials /proc/mounts; echo x > new"))
			if stdout != value+"1\n" || !strings.Contains(stderr, "Read-only") {
				t.Errorf("root has %q %q", stdout, stderr)
			}
		}
		if stdout, _, code := run(t, r, s, Command{Args: []string{"cat", credentialsPath + "/second"}, User: 1000}); code == 0 {
			t.Errorf("another user reads %q", stdout)
		}
		s.Credentials = map[string][]byte{"../x": nil}
		missing := Missing{}
		if err := r.Change(soon(t), s, func(string) bool { return false }, missing, nil); err != nil || missing[CredentialsPart] == nil {
			t.Errorf("a path for a name: %v, missing: %v", err, missing)
		}
		must(t, r.Kill(soon(t), s.Name))
	}
}

func TestContainerSeesItsOwnMemoryIfTheHostHasLxcfs(t *testing.T) {
	r, s := newContainer(t)
	r.lxcfs = t.TempDir()
	must(t, os.Chmod(r.lxcfs, 0o755))
	must(t, os.Mkdir(filepath.Join(r.lxcfs, "proc"), 0o755))
	must(t, os.WriteFile(filepath.Join(r.lxcfs, "proc/meminfo"), []byte("MemTotal: 5 kB\n"), 0o644))
	start(t, r, s)
	if stdout, stderr, _ := run(t, r, s, shell("cat /proc/meminfo; head -n 1 /proc/uptime | grep -c .")); stdout != "MemTotal: 5 kB\n1\n" {
		t.Errorf("it sees %q %q", stdout, stderr)
	}
}
