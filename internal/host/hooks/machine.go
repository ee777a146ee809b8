package hooks

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"incusd/internal/base/durable"
	"incusd/internal/host/bootid"
	"incusd/internal/shared/buildinfo"
)

// A Machine describes a host and its daemon.
type Machine struct {
	// Build is the version of the running daemon, and Architecture Debian's name for its architecture.
	Build        string `json:"build"`
	Architecture string `json:"architecture"`
	// BootID changes with each boot; "" if it cannot be read.
	BootID string `json:"boot_id"`
	// PendingReboot is why the host needs a reboot; "" if it needs none.
	PendingReboot string `json:"pending_reboot,omitempty"`
	// ProgramSpace is the free space beside the daemon's program, in bytes; -1 if it is unknown.
	ProgramSpace int64 `json:"program_space"`
}

// debianArchitectures has the architectures whose names differ from Go's, as in scripts/package.
var debianArchitectures = map[string]string{"386": "i386", "arm": "armhf", "mips64le": "mips64el", "ppc64le": "ppc64el"}

// Describe returns the present state of the host.
func (h *Host) Describe() Machine {
	m := Machine{
		Build: buildinfo.Version(), Architecture: cmp.Or(debianArchitectures[runtime.GOARCH], runtime.GOARCH),
		BootID: strings.TrimSpace(bootid.Read(h.root)), PendingReboot: h.pendingReboot(), ProgramSpace: -1,
	}
	if space, err := durable.SpaceOf(filepath.Dir(h.program)); err == nil && space.Total > 0 {
		m.ProgramSpace = space.Free
	}
	return m
}

func (h *Host) readLine(path string) string {
	text, _ := os.ReadFile(filepath.Join(h.root, path))
	return strings.TrimSpace(string(text))
}

// pendingReboot checks the kernels too, because on Debian only unattended-upgrades creates the flag file for them.
func (h *Host) pendingReboot() string {
	running := h.readLine("proc/sys/kernel/osrelease")
	newest := running
	files, _ := os.ReadDir(filepath.Join(h.root, "boot")) // a host that is a container has none
	for _, file := range files {
		name := kernelFile.FindStringSubmatch(file.Name())
		if name == nil || leftover.MatchString(name[1]) {
			continue
		}
		if slices.Compare(kernelVersion(name[1]), kernelVersion(newest)) > 0 {
			newest = name[1]
		}
	}
	if running != "" && newest != running {
		return "the kernel " + newest + " is installed, and " + running + " is running"
	}
	if _, err := os.Stat(filepath.Join(h.root, "run/reboot-required")); err == nil {
		return "/run/reboot-required exists"
	}
	return ""
}

var (
	kernelFile = regexp.MustCompile(`^vmlinu[xz]-(\d.*)$`)
	leftover   = regexp.MustCompile(`\.(old|bak|sig|dpkg-\w+)$`)
	// flavor matches the end of a kernel's release from its first word on, such as "-cloud-amd64" or ".el8_10.x86_64". Debian's
	// "6.1.0-0.deb11.7-amd64" has a revision after its word.
	flavor = regexp.MustCompile(`-[^\d].*$|-686(-pae)?$|\.[a-z][^-]*$`)
	number = regexp.MustCompile(`\d{1,9}`)
	// piRevision matches the revision in Raspberry Pi's "6.1.0-rpi8-rpi-v8", which is no part of the flavor.
	piRevision = regexp.MustCompile(`-rpi(\d+)-rpi`)
)

// kernelVersion returns the numbers of a kernel's release. It omits the flavor, so that two flavors of one version are equal.
func kernelVersion(release string) (numbers []int) {
	release = piRevision.ReplaceAllString(release, "-${1}-rpi")
	for _, digits := range number.FindAllString(flavor.ReplaceAllString(release, ""), -1) {
		n, _ := strconv.Atoi(digits) // nine digits fit
		numbers = append(numbers, n)
	}
	return numbers
}
