package hookenv

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// Package builds a Debian package of the programs in the directory bin with scripts/package, and returns its path in dir.
// If version is not empty, it first links the daemon of this source tree with that version. That takes some seconds, with the
// build cache of make build.
func Package(dir, bin, version string) (string, error) {
	// The compiler's flags are those of the Makefile.
	const script = `cd "$(dirname "$(go env GOMOD)")"
		if [ -n "$VERSION" ]; then
			mkdir -p "$DIST/$VERSION"; ln -sf "$BIN/incus" "$DIST/$VERSION/"; BIN=$DIST/$VERSION
			CGO_ENABLED=0 go build -trimpath -gcflags=all=-dwarf=false -buildvcs=false \
				-ldflags "-s -w -X incusd/internal/shared/buildinfo.version=$VERSION" -o "$BIN/" ./cmd/incusd
		fi
		VERSION=$("$BIN/incusd" --version | sed -n 's/^Build: //p') scripts/package`
	var messages bytes.Buffer
	cmd := exec.Command("sh", "-ec", script)
	cmd.Env = append(os.Environ(), "BIN="+bin, "DIST="+dir, "VERSION="+version, "GOARCH="+runtime.GOARCH)
	cmd.Stderr = &messages
	path, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("build a package: %w: %s", err, &messages)
	}
	return filepath.Clean(strings.TrimSpace(string(path))), nil
}
