package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeGo stands in for the compiler, which needs minutes for another architecture. Its programs run only if they were built for
// the host.
const fakeGo = `#!/bin/sh
[ "$1" = env ] && exec echo amd64
while [ "$1" != -o ]; do shift; done
mkdir -p "$2"
for program in incus incusd; do
    cat >"$2/$program" <<END
#!/bin/sh
[ $GOARCH = amd64 ] || exit 126
[ "\$1" != manpage ] || { mkdir -p "\$2" && touch "\$2/$program.1"; }
END
    chmod 755 "$2/$program"
done
`

func TestPackageForAnotherArchitectureHasItsPrograms(t *testing.T) {
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte(fakeGo), 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("sh", "-ec", `
		make -C ../.. package GOARCH=ppc64le VERSION=1.0 GO="$1/go" BIN="$1/bin" DIST="$1"
		dpkg-deb --field "$1/incusd_1.0_ppc64el.deb"
		dpkg-deb --fsys-tarfile "$1/incusd_1.0_ppc64el.deb" | tar -xvO ./usr/bin/incusd ./usr/share/man/man1`, "sh", dir).CombinedOutput()
	for _, want := range []string{"Architecture: ppc64el", "[ ppc64le = amd64 ]", "incusd.1.gz"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("%v; %q is missing in:\n%s", err, want, out)
		}
	}
}
