package hosts

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/test/servers"
)

// ellipsis stands in the tutorial for the rest of a line of output, or of a token.
const ellipsis = "…"

// A tutorialStep is one command of the tutorial, with the lines that the page shows as its output.
type tutorialStep struct {
	host, command string
	output        []string
}

// parseTutorial returns the commands in the page's console blocks. A command follows a prompt such as "server1# ", and
// includes its here-document.
func parseTutorial(t *testing.T, page string) []tutorialStep {
	t.Helper()
	prompt := regexp.MustCompile(`^(server\d|client)# (.+)`)
	var steps []tutorialStep
	for _, block := range regexp.MustCompile("(?ms)^```(\\w*)\n(.*?)\n```$").FindAllStringSubmatch(page, -1) {
		if block[1] != "console" || !prompt.MatchString(block[2]) {
			t.Fatalf("this block would not be executed:\n%s", block[0])
		}
		inHereDocument := false
		for line := range strings.SplitSeq(block[2], "\n") {
			last := len(steps) - 1
			if inHereDocument {
				steps[last].command += "\n" + line
				inHereDocument = line != "EOF"
			} else if match := prompt.FindStringSubmatch(line); match != nil {
				steps = append(steps, tutorialStep{host: match[1], command: match[2]})
				inHereDocument = strings.HasSuffix(line, "<<EOF")
			} else {
				steps[last].output = append(steps[last].output, line)
			}
		}
	}
	if len(steps) == 0 {
		t.Fatal("the tutorial has no commands")
	}
	return steps
}

// matches reports whether output contains the step's lines, complete and consecutive.
func (s tutorialStep) matches(output string) bool {
	pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.Join(s.output, "\n")), ellipsis, ".*")
	return len(s.output) == 0 || regexp.MustCompile("(?m)^"+pattern+"$").MatchString(output)
}

// TestTutorial runs the commands of docs/tutorial.md in a shell on three hosts, and compares their output with the page.
// It substitutes:
//
//   - for apt install, the daemon that each host has already started; test/install covers the package;
//   - for systemctl stop and start, SIGTERM and a new daemon process;
//   - for images:debian/13, a local BusyBox image; test/vm covers Debian containers from an image server;
//   - for ping, BusyBox's;
//   - for an abbreviated join token, the one that was issued last.
func TestTutorial(t *testing.T) {
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft")
	l := newLab(t)
	page, err := os.ReadFile("../../docs/tutorial.md")
	l.must(err)
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges

	tools := t.TempDir()
	busybox, err := exec.LookPath("busybox")
	l.must(err)
	l.must(os.Symlink(busybox, filepath.Join(tools, "ping")))
	hosts := map[string]*host{}
	for n := 1; n <= 3; n++ {
		h := l.host(fmt.Sprintf("server%d", n), fmt.Sprintf("192.0.2.10%d", n))
		h.path, hosts[h.name] = tools, h
	}
	first := hosts["server1"]
	first.incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	t.Cleanup(func() {
		if first.daemon == nil {
			first.start()
		}
		if names := strings.Fields(first.incus("list", "-f", "csv", "-c", "n")); len(names) > 0 {
			first.incus(append([]string{"delete", "--force"}, names...)...)
		}
	})

	issued, abbreviated := regexp.MustCompile(`eyJ\S+`), regexp.MustCompile(`eyJ\w+`+ellipsis)
	var token string
	for _, step := range parseTutorial(t, string(page)) {
		h := hosts[step.host]
		switch step.command {
		case "apt install ./incusd_*.deb":
		case "systemctl stop incus.socket incus.service":
			h.stop()
		case "systemctl start incus":
			h.start()
		default:
			command := abbreviated.ReplaceAllLiteralString(strings.ReplaceAll(step.command, "images:debian/13", "tiny"), token)
			stdout, stderr, err := h.exec("", "sh", "-ec", command)
			if err != nil {
				t.Fatalf("%s# %s: %v\n%s%s", h.name, step.command, err, stdout, stderr)
			}
			if !step.matches(stdout) {
				t.Errorf("%s# %s printed:\n%s\nThe tutorial shows:\n%s", h.name, step.command, stdout, strings.Join(step.output, "\n"))
			}
			if found := issued.FindString(stdout); found != "" {
				token = found
			}
		}
	}
}
