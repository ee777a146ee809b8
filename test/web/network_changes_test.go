package web

import (
	"os/exec"
	"testing"

	"incusd/internal/testenv/ownnet"
)

// The browsers of the other tests share their network namespace with daemons that create interfaces.
func TestBrowserKeepsItsRequestsWhileAddressesChange(t *testing.T) {
	if !ownnet.Inside() {
		t.Skip("changing addresses needs a network namespace")
	}
	b := administrator(newCluster(t, 1, 1)[0])
	b.sees("h1", "Overview")
	b.eval(`(window.failures = 0, window.done = false, window.requests = Promise.all([...Array(12)].map(async () => {
		while (!done) await fetch("/1.0", {cache: "no-store"}).then((r) => r.text()).catch(() => failures++);
	})), "")`)
	const script = "for i in $(seq 40); do ip address add 10.9.9.9/32 dev lo; ip address delete 10.9.9.9/32 dev lo; done"
	b.check(exec.CommandContext(t.Context(), "sh", "-ec", script).Run())
	if failures := b.eval(`(done = true, requests.then(() => String(failures)))`); failures != "0" {
		t.Errorf("%s requests have failed", failures)
	}
}
