// Package install tries the ways by which the programs come to a server: make install, and the Debian package.
package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"incusd/test/binaries"
	"incusd/test/ownnet"
	"incusd/test/servers"
)

const sources = "../.."

func TestMain(m *testing.M) {
	if code, ran := ownnet.Again(); ran {
		os.Exit(code)
	}
	binaries.Main(m)
}

// clone returns a fresh clone of what is committed, and a function that runs a script in it.
func clone(t *testing.T) (dir string, sh func(script string) string) {
	if _, err := os.Stat(filepath.Join(sources, ".git")); err != nil {
		t.Skip("these sources are no clone: ", err)
	}
	dir = t.TempDir()
	servers.Must(t, sources, nil, "sh", "-c", `git clone -q "file://$PWD" "$0"`, dir)
	return dir, func(script string) string {
		t.Helper()
		return servers.Must(t, dir, []string{"MAKEFLAGS=-s"}, "sh", "-ec", script)
	}
}

func TestWhatACloneInstallsFormsACluster(t *testing.T) {
	dir, sh := clone(t)
	const where = `DESTDIR="$PWD/my root" PREFIX=/opt/cluster`
	root := filepath.Join(dir, "my root/opt/cluster")
	sh("umask 077; make install " + where)
	all := servers.New(t, root+"/bin", 3)
	servers.Form(all)
	if got, want := all[2].Incus("cluster", "list", "-c", "sv", "-f", "csv"), "ONLINE,"+sh("scripts/version"); strings.Count(got, want) != 3 {
		t.Errorf("want %s:\n%s", want, got)
	}
	sh("make install " + where) // again, over programs that run
	sh(`grep -x 'ExecStart=/opt/cluster/bin/incusd .*' my\ root/opt/cluster/lib/systemd/system/incus.service`)
	if private := sh(`find "my root" ! -perm -444`); private != "" {
		t.Errorf("not everybody can read %s", private)
	}
	if left := sh("make uninstall " + where + `; find "my root" -type f`); left != "" {
		t.Errorf("uninstall has left %s", left)
	}
	if said := sh(`cp /bin/true "my root/opt/cluster/bin/incus"; ! make install 2>&1 ` + where); !strings.Contains(said, "is another program") {
		t.Errorf("over the client of Incus: %s", said)
	}
}

func TestVersionsGrowWithTagsAndCommits(t *testing.T) {
	servers.Need(t, "dpkg")
	_, sh := clone(t)
	const commit = "git -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m next; "
	before := sh("scripts/version")
	for _, step := range [][2]string{
		{commit + "git tag v99.0.0-rc1", "99.0.0~rc1"}, {commit + "git tag v99.0.0", "99.0.0"}, {commit + ":", "99.0.0+1.g"}, {"echo >>README.md", "+changed"},
	} {
		now := sh(step[0] + "; scripts/version")
		if !strings.Contains(now, step[1]) || exec.Command("dpkg", "--compare-versions", before, "lt", now).Run() != nil {
			t.Errorf("%s follows %s, want %s", now, before, step[1])
		}
		before = now
	}
}
