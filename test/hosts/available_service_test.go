package hosts

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/internal/host/fence"
	"incusd/test/servers"
)

const (
	// installWebServer is the guide's installation, and busyBoxWebServer its equivalent in the tiny image.
	installWebServer = "apt-get update && apt-get install -y nginx"
	busyBoxWebServer = `busybox mkdir -p /var/www/html; echo "Welcome to nginx!" >/var/www/html/index.html
		echo "::once:/bin/busybox httpd -h /var/www" >>/etc/inittab; busybox httpd -h /var/www
		busybox ln -s html/index.html /var/www/index.html`
	// busyBoxCurl stands in for "curl -s URL".
	busyBoxCurl = "#!/bin/sh\nexec timeout 10 busybox wget -qO- \"$2\"\n"
)

// TestHighlyAvailableService forms a cluster by the dialogue, runs the commands of docs/how-to/available-service.md, and compares their
// output with the page. It substitutes BusyBox for Debian, nginx and curl. In the first section, which must take at most ten
// commands from empty servers, nothing is repeated. Later, the commands that only observe are repeated until they match.
func TestHighlyAvailableService(t *testing.T) {
	t.Parallel()
	servers.NeedContainers(t)
	servers.Need(t, "busybox", "dnsmasq", "nft")
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	l := &failoverLab{lab: newLab(t)}
	l.env = []string{sharedCPUs}
	l.must(os.Chmod(l.dir, 0o711)) // dnsmasq drops its privileges
	page, err := os.ReadFile("../../docs/how-to/available-service.md")
	l.must(err)
	members, client := l.three(), l.outside()
	l.owner, l.holder, l.third = members[0], members[1], members[2]
	client.path = t.TempDir()
	l.must(os.WriteFile(filepath.Join(client.path, "curl"), []byte(busyBoxCurl), 0o755))
	hosts := map[string]*host{"server1": l.owner, "server2": l.holder, "server3": l.third, "client": client}

	bootstrapByHand(l.owner, "")
	commands := 1
	for _, h := range members[1:] {
		token := l.owner.token(h.name)
		say := h.terminal("admin", "init")
		joinQuestions(say, h, token)
		say.answer(`Would you like a YAML "incus admin init" preseed to be printed? (yes/no) [default=no]: `, "")
		l.must(say.end())
		commands += 2
	}
	l.owner.incus("image", "import", servers.TinyImage(t), "--alias", "tiny") // in place of the image server
	t.Cleanup(l.cleanUp)

	substitute := strings.NewReplacer("images:debian/13", "tiny", installWebServer, busyBoxWebServer)
	observes := regexp.MustCompile(`^curl | list `)
	before := map[int]func(*host){4: l.powerOff, 5: l.powerOn} // by the index of the section
	sections := regexp.MustCompile(`(?m)^## \d\. `).Split(string(page), -1)[1:]
	if len(sections) != 6 {
		t.Fatalf("the guide has %d steps", len(sections))
	}
	for n, section := range sections {
		if event := before[n]; event != nil {
			event(l.owner)
		}
		for _, step := range parseTutorial(t, section) {
			run := func() error {
				output, err := hosts[step.host].try(substitute.Replace(step.command))
				if err != nil || !step.matches(output) {
					return fmt.Errorf("%s# %s: %v\n%s\nThe guide shows:\n%s", step.host, step.command, err, output, strings.Join(step.output, "\n"))
				}
				return nil
			}
			if n > 0 && observes.MatchString(step.command) {
				l.eventually("the output matches", run)
			} else {
				l.must(run())
			}
			if n == 0 && step.host != "client" {
				commands++
			}
		}
	}
	if commands > 10 {
		t.Errorf("publishing a site from empty servers takes %d commands", commands)
	}
}
