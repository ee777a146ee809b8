package hosts

import (
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netns"
)

// peerScript is a CGI script that prints the name of its server and the client's address.
const peerScript = "#!/bin/sh\nprintf 'Content-Type: text/plain\\r\\n\\r\\n%%s %%s' %s \"$REMOTE_ADDR\"\n"

// outside returns a machine without a daemon on the lab's network. It has 192.0.2.1 and 2001:db8::1, and serves peerScript.
func (l *lab) outside() *host {
	l.t.Helper()
	h := &host{lab: l, name: "outside", ns: l.hub, state: l.dir + "/outside"}
	l.must(os.MkdirAll(h.state+"/cgi-bin", 0o755))
	l.must(os.WriteFile(h.state+"/cgi-bin/peer", fmt.Appendf(nil, peerScript, h.name), 0o755))
	h.sh("ip link set lo up; ip address add 192.0.2.1/24 dev hub; ip address add 2001:db8::1/64 dev hub nodad", "")
	server := h.command(l.t.Context(), "busybox", "httpd", "-f", "-p", "80", "-h", h.state)
	l.must(h.launch(server))
	l.t.Cleanup(func() { _ = server.Wait() }) // killed with the test's context
	return h
}

// A webServer is a container that serves peerScript on port 80.
type webServer struct {
	address string
	// enter is the prefix of a command in the container's network namespace. It works without the daemon.
	enter string
}

// serveWeb starts the web server of a running container.
func (h *host) serveWeb(name string) webServer {
	h.t.Helper()
	h.feed(fmt.Sprintf(peerScript, name), "file", "push", "-p", "--mode", "0755", "-", name+"/root/cgi-bin/peer")
	h.incus("exec", name, "--", "busybox", "httpd", "-p", "80", "-h", "/root")
	return webServer{address: h.addressOf(name), enter: fmt.Sprintf("nsenter -n -t %d ", h.initOf(name))}
}

// fetch returns the command that requests peerScript from an address.
func fetch(address string) string {
	return "timeout 5 busybox wget -qO- http://" + address + "/cgi-bin/peer"
}

// seen returns the pattern for the response of a server to a client.
func seen(server, client string) string {
	return "^" + server + ` \[?(::ffff:)?` + strings.ReplaceAll(client, ".", `\.`) + `\]?$`
}

// fetchFromPort requests the outside machine's peerScript from a source port, in the network namespace of a process.
func fetchFromPort(pid, port int) (string, error) {
	ns, err := netns.GetFromPid(pid)
	if err != nil {
		return "", err
	}
	defer ns.Close()
	var conn net.Conn
	dialed := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := netns.Set(ns)
		if err == nil {
			conn, err = (&net.Dialer{LocalAddr: &net.TCPAddr{Port: port}, Timeout: waitTimeout}).Dial("tcp", "192.0.2.1:80")
		}
		dialed <- err
	}()
	if err := <-dialed; err != nil {
		return "", err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	fmt.Fprint(conn, "GET /cgi-bin/peer HTTP/1.0\r\n\r\n")
	response, err := io.ReadAll(conn)
	return string(response), err
}

func TestForwardOnABridge(t *testing.T) {
	h := withContainers(t)
	client := h.outside()
	client.sh("ip route add 198.51.100.0/24 via 192.0.2.101", "")
	h.sh("ip route add default via 192.0.2.1; incus launch tiny a -n br0; incus launch tiny b -n br0", "")
	a, b := h.serveWeb("a"), h.serveWeb("b")
	before := h.sh("nft list ruleset", "")
	h.incus("network", "forward", "create", "br0", "198.51.100.1", "target_address="+a.address)
	h.incus("network", "forward", "port", "add", "br0", "198.51.100.1", "tcp", "8079-8080", b.address, "79-80")
	client.sh(fetch("198.51.100.1"), seen("a", "192.0.2.1"))
	client.sh(fetch("198.51.100.1:8080"), seen("b", "192.0.2.1"))
	for _, from := range []string{"", a.enter, b.enter} {
		h.sh(from+fetch("198.51.100.1"), "^a ")
	}

	h.sh("incus network forward show br0 198.51.100.1 | sed 's/snat: false/snat: true/' | incus network forward edit br0 198.51.100.1", "")
	if response, err := fetchFromPort(h.initOf("b"), 79); !strings.Contains(response, "198.51.100.1") {
		t.Errorf("a connection from a target port lacks the listen address: %q, %v", response, err)
	}

	h.stop() // with the flush, as in a reboot
	client.sh(fetch("198.51.100.1:8080"), "^b ")
	h.sh("nft flush ruleset", "")
	h.start()
	client.await(fetch("198.51.100.1:8080"), "^b ")

	h.sh("! incus network set br0 ipv4.address=10.8.0.1/24", "not within the network subnet")
	h.sh("incus network forward port remove br0 198.51.100.1 tcp; incus network forward list br0 -f csv", "^198.51.100.1,,"+a.address+",0$")
	client.sh("! "+fetch("198.51.100.1:8080"), "refused")
	h.incus("network", "forward", "delete", "br0", "198.51.100.1")
	if after := h.sh("nft list ruleset", ""); after != before {
		t.Errorf("the deleted forward left rules:\n%s", after)
	}
}
