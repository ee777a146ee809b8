// Package buildinfo says which version of this project a program is. api.Version is another thing: that of the protocol.
package buildinfo

import (
	_ "embed"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"
)

// version is set by the linker; see the Makefile. It is empty after a plain go build or go install.
var version string

//go:embed VERSION
var release string

// Version returns the version of this program, such as 1.2.0, or 1.2.0+5.g1a2b3c4 for the fifth commit after that. The go
// command does not count commits, so a program that was built without make has 1.2.0+g1a2b3c4.
func Version() string {
	if version != "" {
		return version
	}
	return versionWithoutMake()
}

var versionWithoutMake = sync.OnceValue(func() string {
	var settings []debug.BuildSetting
	if info, ok := debug.ReadBuildInfo(); ok {
		settings = info.Settings
	}
	return strings.TrimSpace(release) + commitSuffix(settings)
})

// commitSuffix describes the commit that the go command has recorded. It is empty for sources without git.
func commitSuffix(settings []debug.BuildSetting) string {
	var commit, changed string
	for _, s := range settings {
		switch {
		case s.Key == "vcs.revision":
			commit = fmt.Sprintf("+g%.7s", s.Value)
		case s.Key == "vcs.modified" && s.Value == "true":
			changed = "+changed"
		}
	}
	return commit + changed
}
