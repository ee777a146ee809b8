package hosts

import (
	"testing"

	"incusd/internal/host/fence"
)

const (
	// installWebServer is the guide's installation, and busyBoxWebServer its equivalent in the tiny image.
	installWebServer = "apt-get update && apt-get install -y nginx"
	busyBoxWebServer = `busybox mkdir -p /var/www/html; echo "Welcome to nginx!" >/var/www/html/index.html
		echo "::once:/bin/busybox httpd -h /var/www" >>/etc/inittab; busybox httpd -h /var/www
		busybox ln -s html/index.html /var/www/index.html`
)

// TestHighlyAvailableService forms a cluster by the dialogue, and runs docs/how-to/available-service.md, with BusyBox in
// place of nginx.
//
//test:long
func TestHighlyAvailableService(t *testing.T) {
	m := newManual(t, "docs/how-to/available-service.md")
	if err := fence.Check(); err != nil {
		t.Skipf("the kernel cannot load the fence: %v", err)
	}
	first := m.on("server1")
	bootstrapByHand(first, "")
	for _, h := range []*host{m.on("server2"), m.on("server3")} {
		token := first.token(h.name)
		say := h.terminal("admin", "init")
		joinQuestions(say, h, token)
		say.answer(`Would you like a YAML "incus admin init" preseed to be printed? (yes/no) [default=no]: `, "")
		m.must(say.end())
	}
	m.replace[installWebServer] = busyBoxWebServer
	m.before["5. Lose a server"] = func() { m.powerOff(first) }
	m.before["6. Bring the server back"] = func() { m.powerOn(first) }
	m.image().run()

	commands := 5 // of the bootstrap and the two joins
	steps := m.steps()
	for _, s := range steps {
		if s.heading == steps[0].heading && s.host != "client" {
			commands++
		}
	}
	if commands > 10 {
		t.Errorf("publishing a site from empty servers takes %d commands", commands)
	}
}
