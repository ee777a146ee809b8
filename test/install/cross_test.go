package install

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"incusd/test/internal/servers"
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

// requirePackage runs make package with fakeGo and the arguments. The package in file must have the Debian architecture, the
// programs for goarch, and manual pages. It returns the names of all packages.
func requirePackage(t *testing.T, arguments, file, architecture, goarch string) (packages []string) {
	t.Helper()
	if _, err := exec.LookPath("dpkg-deb"); err != nil {
		t.Skip(err)
	}
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "go"), []byte(fakeGo), 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("sh", "-ec", `
		make -C ../.. package $2 VERSION=1.0 GO="$1/go" BIN="$1/bin" DIST="$1"
		dpkg-deb --field "$1/$3"
		dpkg-deb --fsys-tarfile "$1/$3" | tar -xvO ./usr/bin/incusd ./usr/share/man/man1`, "sh", dir, arguments, file).CombinedOutput()
	for _, want := range []string{"Architecture: " + architecture, "[ " + goarch + " = amd64 ]", "incusd.1.gz"} {
		if err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("%v; %q is missing in:\n%s", err, want, out)
		}
	}
	return strings.Fields(servers.Must(t, dir, nil, "sh", "-c", "find . -name '*.deb' | LC_ALL=C sort"))
}

//test:long
func TestPackageForAnotherArchitectureHasItsPrograms(t *testing.T) {
	if all := requirePackage(t, "GOARCH=ppc64le", "incusd_1.0_ppc64el.deb", "ppc64el", "ppc64le"); len(all) != 1 {
		t.Errorf("the packages are %q, want only one", all)
	}
}

//test:long
func TestPackagesAreBuiltForAMD64AndARM64(t *testing.T) {
	all := requirePackage(t, "", "arm64/incusd_1.0_arm64.deb", "arm64", "arm64")
	if want := []string{"./arm64/incusd_1.0_arm64.deb", "./incusd_1.0_amd64.deb"}; !slices.Equal(all, want) {
		t.Errorf("the packages are %q, want %q", all, want)
	}
}
