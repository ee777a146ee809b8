// Package hooks runs the programs that reboot this host and upgrade its daemon, and describes the host for those who decide that.
//
// A hook is a program of the administrator in Dir. Without one, a default applies, but only to a daemon that runs as the packaged
// unit. A hook outlives the daemon: it runs in a systemd unit or a session of its own, and leaves its result in files.
//
// The package knows nothing of the cluster, and never takes a command line from its caller.
package hooks

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// Dir has the administrator's hooks.
const Dir = "/etc/incusd/hooks"

// The names of the hooks. Upgrade gets the path of the package as its argument.
const (
	Reboot       = "reboot"
	Upgrade      = "upgrade"
	BeforeReboot = "before-reboot"
)

// ErrAbsent says that the optional hook BeforeReboot does not exist.
var ErrAbsent = errors.New("the hook does not exist")

// packagedProgram is where the package installs the daemon.
const packagedProgram = "/usr/bin/incusd"

// A Host runs the hooks of this host.
type Host struct {
	// root is "/", except in tests. runs has a directory for the last run of a hook.
	root, runs string
	// stateDir is passed to the hooks as INCUS_DIR.
	stateDir string
	// isUnit says that the daemon is the main process of a systemd unit, and isPackaged that this is incus.service.
	isUnit, isPackaged bool
	// program is the path from which the daemon was started.
	program string
}

var packagedCgroup = regexp.MustCompile(`(?m):/system\.slice/incus\.service(/|$)`)

// New returns the Host of a daemon. runs is a directory that only the daemon writes; it is created when it is needed.
func New(stateDir, runs string) *Host {
	h := &Host{root: "/"}
	h.stateDir, _ = filepath.Abs(stateDir) // this fails only without a working directory, and then so has the daemon's start
	h.runs, _ = filepath.Abs(runs)
	h.program, _ = os.Executable()
	h.isUnit = os.Geteuid() == 0 && os.Getppid() == 1 && os.Getenv("SYSTEMD_EXEC_PID") == strconv.Itoa(os.Getpid())
	cgroups, _ := os.ReadFile("/proc/self/cgroup")
	h.isPackaged = h.isUnit && packagedCgroup.Match(cgroups)
	return h
}

// Check returns why a hook cannot run on this host, with the remedy as the hint.
func (h *Host) Check(name string) error {
	_, err := h.command(name)
	return err
}

// maxIgnored bounds the files that a Listing names.
const maxIgnored = 20

// A Listing sorts the files in Dir.
type Listing struct {
	// Hooks has the names of the hooks that can run, and Ignored those of all other files, each with the reason.
	Hooks   []string `json:"hooks,omitempty"`
	Ignored []string `json:"ignored,omitempty"`
}

// List returns the files in Dir.
func (h *Host) List() (l Listing) {
	files, _ := os.ReadDir(filepath.Join(h.root, Dir)) // Check reports a directory that cannot be read
	for _, file := range files {
		name := file.Name()
		if name != BeforeReboot && name != Reboot && name != Upgrade {
			l.Ignored = append(l.Ignored, fmt.Sprintf("%+q (a hook is named %s, %s or %s)", name, BeforeReboot, Reboot, Upgrade))
		} else if err := h.Check(name); err != nil {
			l.Ignored = append(l.Ignored, fmt.Sprintf("%+q (%v)", name, err))
		} else {
			l.Hooks = append(l.Hooks, name)
		}
	}
	if more := len(l.Ignored) - maxIgnored; more > 0 {
		l.Ignored = append(l.Ignored[:maxIgnored], textfmt.Count(more, "other file"))
	}
	return l
}

// command returns the program of a hook with its fixed arguments.
func (h *Host) command(name string) ([]string, error) {
	path := filepath.Join(h.root, Dir, name)
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return []string{path}, h.checkProgram(path)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, api.Errorf(api.NotPermitted, "the hook %s cannot be read: %v", name, err)
	case name == BeforeReboot:
		return nil, ErrAbsent
	case !h.isPackaged:
		return nil, errNoDefault(path, "the daemon does not run as the unit incus.service")
	case name == Reboot:
		return []string{"systemctl", "reboot"}, nil
	case h.program != packagedProgram:
		return nil, errNoDefault(path, "the package would not replace "+h.program)
	}
	if _, err := exec.LookPath("apt-get"); err != nil {
		return nil, errNoDefault(path, "apt-get is not installed")
	}
	// Another attempt reinstalls the package, which restarts the daemon. The lock may be held by unattended-upgrades. apt also
	// configures the packages that an earlier run has left unpacked, and dpkg would ask about their configuration files.
	return []string{
		"env", "DEBIAN_FRONTEND=noninteractive", "apt-get", "install", "--yes", "--quiet", "--allow-downgrades", "--reinstall",
		"--no-remove", "--option", "DPkg::Lock::Timeout=900", "--option", "Dpkg::Use-Pty=0",
		"--option", "Dpkg::Options::=--force-confdef", "--option", "Dpkg::Options::=--force-confold",
	}, nil
}

func errNoDefault(path, why string) error {
	return api.Errorf(api.BadRequest, "there is no hook %s, and the default does not apply, because %s", path, why).
		WithHint("create that hook; see docs/reference/rollouts.md")
}

// checkProgram verifies that a file is executable, and that only root can change or replace it.
func (h *Host) checkProgram(path string) error {
	info, err := os.Stat(path) // it fails for a loop of links, which checkOwners would follow for ever
	if err != nil {
		return api.Errorf(api.BadRequest, "the hook cannot be read: %v", err).WithHint("repair or remove %s", path)
	}
	if !info.Mode().IsRegular() || info.Mode()&0o100 == 0 {
		return api.Errorf(api.BadRequest, "the hook %s is not an executable file", path).WithHint("chmod +x %s", path)
	}
	if hasWindowsLineEnd(path) {
		return api.Errorf(api.BadRequest, "the hook %s has the line ends of Windows", path).WithHint(`sed -i 's/\r$//' %s`, path)
	}
	return h.checkOwners(path)
}

// hasWindowsLineEnd reports whether a script's first line ends in a carriage return, so that its interpreter would not be found.
func hasWindowsLineEnd(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false // running it gives the better error
	}
	defer file.Close()
	line, _ := bufio.NewReader(file).ReadSlice('\n')
	return bytes.HasPrefix(line, []byte("#!")) && bytes.HasSuffix(line, []byte("\r\n"))
}

// checkOwners verifies a file, the directories above it, and the targets of the links among them.
func (h *Host) checkOwners(path string) error {
	for ; path != h.root && path != "/"; path = filepath.Dir(path) {
		info, err := os.Lstat(path)
		if err != nil {
			return err
		}
		isLink := info.Mode()&fs.ModeSymlink != 0
		switch {
		case info.Sys().(*syscall.Stat_t).Uid != 0:
			return api.Errorf(api.BadRequest, "%s does not belong to root", path).WithHint("chown -h root %s", path)
		case !isLink && info.Mode()&0o022 != 0:
			return api.Errorf(api.BadRequest, "%s is writable by other users than root", path).
				WithHint("keep the hook elsewhere, or run: chmod go-w %s", path)
		case isLink:
			if err := h.checkTarget(path); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h *Host) checkTarget(link string) error {
	target, err := os.Readlink(link)
	if err != nil {
		return err
	}
	if !filepath.IsAbs(target) {
		dir, err := filepath.EvalSymlinks(filepath.Dir(link))
		if err != nil {
			return fmt.Errorf("resolve %s: %w", link, err)
		}
		target = filepath.Join(dir, target)
	}
	return h.checkOwners(filepath.Clean(target))
}
