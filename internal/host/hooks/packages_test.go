package hooks

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/internal/testenv/poll"
)

const updatePackages = "../../../packaging/update-packages"

// A debian is a Host on whose root the real apt and dpkg work, with a package database and a repository of their own.
type debian struct {
	*Host
	t *testing.T
}

func newDebian(t *testing.T) debian {
	dpkg, noDpkg := exec.LookPath("dpkg")
	if _, noApt := exec.LookPath("apt-get"); noDpkg != nil || noApt != nil {
		t.Skip("apt-get is not installed")
	}
	h := debian{newHost(t), t}
	for _, dir := range []string{"var/lib/dpkg/updates", "var/lib/apt/lists", "var/cache/apt/archives", "var/log/apt", "repo"} {
		must(t, os.MkdirAll(h.path(dir), 0o755))
	}
	h.write(t, "var/lib/dpkg/status", "")
	h.write(t, "etc/apt/sources.list", "deb [trusted=yes] file:"+h.path("repo")+" ./\n")
	// The host's dpkg.cfg may answer the question about configuration files, which would hide a missing option.
	const options = "--log=/dev/null --force-not-root,bad-path,script-chrootless --refuse-confold,confdef,confnew"
	h.write(t, "bin/dpkg", fmt.Sprintf("#!/bin/sh\nexec %s --root='%s' %s \"$@\"\n", dpkg, h.root, options))
	h.write(t, "apt.conf", fmt.Sprintf(`Dir "%[1]s"; Dir::State::status "%[1]s/var/lib/dpkg/status"; Dir::Bin::dpkg "%[1]s/bin/dpkg";
		DPkg::Inhibit-Shutdown "false"; APT::Sandbox::User "root"; Acquire::Retries "0"; Acquire::http::Proxy "DIRECT";
		`, h.root))
	t.Setenv("DPKG_ADMINDIR", h.path("var/lib/dpkg"))
	t.Setenv("APT_CONFIG", h.path("apt.conf"))
	t.Setenv("PATH", h.path("bin")+":"+os.Getenv("PATH"))
	return h
}

func (h debian) try(command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(h.t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.WaitDelay = time.Second
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (h debian) run(command ...string) {
	h.t.Helper()
	if output, err := h.try(command...); err != nil {
		h.t.Fatalf("%v: %v\n%s", command, err, output)
	}
}

// publish builds a package whose configuration file has its version, and makes it the repository's only one.
func (h debian) publish(name, version string) (path string) {
	control := fmt.Sprintf("Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: none\nDescription: test\n", name, version)
	tree, file := "build/"+name, name+"_"+version+".deb"
	h.write(h.t, tree+"/DEBIAN/control", control)
	h.write(h.t, tree+"/DEBIAN/conffiles", "/etc/"+name+".conf\n")
	h.write(h.t, tree+"/etc/"+name+".conf", version)
	must(h.t, os.Chmod(h.path(tree+"/DEBIAN"), 0o755)) // whatever the umask
	path = h.path("repo/" + file)
	h.run("dpkg-deb", "-Znone", "--build", h.path(tree), path)
	content, err := os.ReadFile(path)
	must(h.t, err)
	location := fmt.Sprintf("Filename: ./%s\nSize: %d\nSHA256: %x\n", file, len(content), sha256.Sum256(content))
	h.write(h.t, "repo/Packages", control+location)
	return path
}

// withPendingUpdate returns a host with the package nft. Both the administrator and an update have changed its configuration file.
func withPendingUpdate(t *testing.T) (h debian, update string) {
	h = newDebian(t)
	h.run("dpkg", "--install", h.publish("nft", "1"))
	h.write(t, "etc/nft.conf", "edited")
	return h, h.publish("nft", "2")
}

func (h debian) requireUpdated() {
	h.t.Helper()
	status, _ := h.try("dpkg", "--status", "nft")
	if !strings.Contains(status, "install ok installed\n") || !strings.Contains(status, "\nVersion: 2\n") {
		h.t.Errorf("the package is not updated:\n%s", status)
	}
	if got := h.readLine("etc/nft.conf"); got != "edited" {
		h.t.Errorf("the administrator's file has become %q", got)
	}
}

func TestUpdateKeepsAnEditedConfigurationFile(t *testing.T) {
	h, _ := withPendingUpdate(t)
	h.run(updatePackages)
	h.requireUpdated()
}

func TestUpdateLeavesTheDaemonAtItsVersion(t *testing.T) {
	for want, prepare := range map[string]string{
		"install ok installed 1":      ":",
		"hold ok installed 1":         "echo incusd hold | dpkg --set-selections",
		"deinstall ok config-files 1": "dpkg --remove incusd",
	} {
		t.Run(want, func(t *testing.T) {
			h, _ := withPendingUpdate(t)
			others := h.readLine("repo/Packages")
			h.run("dpkg", "--install", h.publish("incusd", "1"))
			h.publish("incusd", "2")
			h.write(t, "repo/Packages", others+"\n\n"+h.readLine("repo/Packages")+"\n")
			h.run("sh", "-c", prepare)
			h.run(updatePackages)
			h.requireUpdated()
			if got, _ := h.try("dpkg-query", "--show", "--showformat", "${Status} ${Version}", "incusd"); got != want {
				t.Errorf("incusd is %q", got)
			}
		})
	}
}

func TestUpdateCompletesAnInterruptedDpkg(t *testing.T) {
	h, update := withPendingUpdate(t)
	h.run("dpkg", "--unpack", update)
	h.write(t, "var/lib/dpkg/updates/0000", "") // the journal by which apt recognizes the interruption
	h.run(updatePackages)
	h.requireUpdated()
}

func TestUpdateWaitsForEachLock(t *testing.T) {
	h, _ := withPendingUpdate(t)
	locks := map[string]string{
		"var/lib/dpkg/lock-frontend":  "locked by another process",
		"var/lib/apt/lists/lock":      "lists/lock",
		"var/cache/apt/archives/lock": "archives/lock",
	}
	held := map[string]*os.File{}
	for name := range locks {
		file, err := os.Create(h.path(name))
		must(t, err)
		defer file.Close()
		must(t, unix.FcntlFlock(file.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}))
		held[name] = file
	}
	ended := make(chan error, 1)
	go func() {
		_, err := h.try("sh", "-c", `exec "$0" >"$1"`, updatePackages, h.path("output"))
		ended <- err
	}()
	poll.Require(t, 2*time.Minute, "the update meets each lock", func() error {
		output := h.readLine("output")
		for name, file := range held {
			if strings.Contains(output, locks[name]) {
				file.Close()
				delete(held, name)
			}
		}
		if len(held) > 0 {
			return fmt.Errorf("its output is %s", output)
		}
		return nil
	})
	if err := <-ended; err != nil {
		t.Fatalf("%v\n%s", err, h.readLine("output"))
	}
	h.requireUpdated()
}

func TestUpdateFailsIfAMirrorDoesNotAnswer(t *testing.T) {
	h := newDebian(t)
	mirror := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer mirror.Close()
	h.write(t, "etc/apt/sources.list", "deb [trusted=yes] "+mirror.URL+" ./\n")
	if output, err := h.try(updatePackages); fmt.Sprint(err) != "exit status 100" || !strings.Contains(output, "E: Failed to fetch") {
		t.Errorf("%v\n%s", err, output)
	}
}

func TestDefaultUpgradeConfiguresAPackageThatWasLeftUnpacked(t *testing.T) {
	h, update := withPendingUpdate(t)
	h.run("dpkg", "--unpack", update)
	h.isUnit, h.isPackaged, h.program = true, true, packagedProgram
	command, err := h.command(Upgrade)
	must(t, err)
	h.run(append(command, h.publish("daemon", "1"))...)
	h.requireUpdated()
}
