// Package install tries the ways by which the programs come to a server: make install, and the Debian package.
package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/testenv/ownnet"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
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

//test:long
func TestWhatACloneInstallsFormsACluster(t *testing.T) {
	dir, sh := clone(t)
	const where = `DESTDIR="$PWD/my root" PREFIX=/opt/cluster`
	root := filepath.Join(dir, "my root/opt/cluster")
	sh("umask 077; make install " + where)
	all := servers.New(t, root+"/bin", 3)
	servers.Form(all)
	want := "ONLINE," + sh("scripts/version")
	if got := all[2].Incus("cluster", "list", "-c", "sv", "-f", "csv"); strings.Count(got, want) != 3 {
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
	said := sh(`cp /bin/true "my root/opt/cluster/bin/incus"; ! make install 2>&1 ` + where)
	if !strings.Contains(said, "is another program") {
		t.Errorf("over the client of Incus: %s", said)
	}
}

//test:long
func TestProgramsOfTheGoCommandKnowTheirRelease(t *testing.T) {
	_, sh := clone(t)
	release, commit := sh("cat internal/shared/buildinfo/VERSION"), sh("git rev-parse HEAD | cut -c-7")
	for _, step := range []struct{ build, want string }{
		{`GOBIN="$PWD/bin" go install -buildvcs=auto ./cmd/...`, release + "+g" + commit}, // the default, unless GOFLAGS changes it
		{"rm -rf .git bin; go build -o bin/ ./cmd/...", release},
	} {
		sh(step.build)
		if got := sh("bin/incusd --version"); !strings.HasSuffix(got, "Build: "+step.want) {
			t.Errorf("after %s, incusd says %q, want %s", step.build, got, step.want)
		}
		if got := sh(`INCUS_DIR="$PWD/none" INCUS_CONF="$PWD/none" bin/incus version`); !strings.Contains(got, "Client build: "+step.want+"\n") {
			t.Errorf("after %s, incus says %q, want %s", step.build, got, step.want)
		}
	}
}

//test:long
func TestVersionsGrowWithReleasesAndCommits(t *testing.T) {
	servers.Need(t, "dpkg")
	_, sh := clone(t)
	const commit = "git -c user.name=test -c user.email=test@example.org commit -q --all --allow-empty -m next"
	number := func(version string) string {
		return "echo '" + version + "' >internal/shared/buildinfo/VERSION; " + commit
	}
	before := "0.3.0+999.g1a2b3c4" // the highest kind of version that was derived from tags
	for _, step := range []struct{ script, want string }{
		{":", `^\d+\.\d+\.\d+`},
		{number("99.0.0~dev"), `^99\.0\.0~dev$`},
		{commit, `^99\.0\.0~dev\+1\.g\w+$`},
		{number("99.0.0~rc1"), `^99\.0\.0~rc1$`},
		{number("99.0.0"), `^99\.0\.0$`},
		{commit + "; git tag v100.0.0", `^99\.0\.0\+1\.g\w+$`},
		{"echo >>README.md", `\+changed$`},
		{number("99.0.1") + "; rm -rf .git", `^99\.0\.1$`},
	} {
		now := sh(step.script + "; scripts/version")
		if !regexp.MustCompile(step.want).MatchString(now) || exec.Command("dpkg", "--compare-versions", before, "lt", now).Run() != nil {
			t.Errorf("%s follows %s, want %s", now, before, step.want)
		}
		before = now
	}
}
