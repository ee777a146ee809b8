package hosts

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/internal/testenv/poll"
	"incusd/internal/testenv/registry"
	"incusd/test/internal/servers"
)

// These tests run the guides that continue the tutorial, with Debian's Caddy and PostgreSQL.

// newRecipe returns a runner for a page, and skips the test except in make test-recipes.
func newRecipe(t *testing.T, page string) *manual {
	if os.Getenv("RECIPES") == "" {
		t.Skip("run make test-recipes")
	}
	return newFailoverManual(t, page)
}

// tutorialCluster forms a cluster with the network and the default profile of the tutorial, and imports an image of the page.
func (m *manual) tutorialCluster(name string, image registry.Image) {
	m.t.Helper()
	m.cluster(3)
	m.replace[name] = strings.ReplaceAll(name, ":", "-")
	archive := filepath.Join(m.work, "image.tar")
	m.must(os.WriteFile(archive, registry.Tar(m.t, registry.OCIArchive(m.t, "latest", image)...), 0o644))
	m.on("server1").long(`incus network create incusbr0 bridge.mode=overlay; incus network attach-profile incusbr0 default eth0
		incus profile set default replication.failover=auto; incus image import -q ` + archive + " --alias " + m.replace[name])
}

//test:long
func TestRecipeHTTPS(t *testing.T) {
	m := newRecipe(t, "docs/how-to/https.md")
	servers.Need(t, "curl")
	curl, err := exec.LookPath("curl")
	m.must(err)
	m.tool("curl", "exec "+curl+` --max-time 5 --resolve '*:443:192.0.2.51' --resolve '*:80:192.0.2.51' "$@"`)
	m.tutorialCluster("docker:caddy:2", registry.Caddy(t))
	m.on("server1").importService("app", "80", "", "echo '"+servers.Title+"'")
	m.on("server1").incus("launch", "app", "app")

	m.after = func() {
		client := m.on("client")
		client.failsWith("curl -sS https://shop.example.org/", "certificate")
		client.sh("curl -sI http://shop.example.org/", "Location: https://shop.example.org/")
		m.cutPowerOf("proxy")
		client.await("curl -sS --cacert "+m.work+"/root.crt https://shop.example.org/", "^"+servers.Title+"$")
	}
	m.run()
}

// insertRows inserts one number after the other with the connection string of the guide, and prints each that was acknowledged.
const insertRows = `n=0
	while sleep 0.2; do
		n=$((n + 1))
		psql "$0 connect_timeout=2 keepalives_idle=1 keepalives_interval=1 keepalives_count=3" -qc "INSERT INTO orders VALUES ($n)" \
			2>/dev/null && echo $n
	done`

//test:long
func TestRecipePostgreSQL(t *testing.T) {
	const connection = "host=pg3,pg2,pg1 target_session_attrs=read-write"
	m := newRecipe(t, "docs/how-to/postgresql.md")
	if !strings.Contains(m.text(), "`"+connection+"`") {
		t.Fatalf("the page does not connect with %s", connection)
	}
	m.withHooks() // for the boot IDs
	m.tutorialCluster("docker:postgres:18", registry.PostgreSQLWithDockerLayout(t))
	first, third := m.on("server1"), m.on("server3")
	acknowledged := func() []string { return strings.Fields(third.incus("console", "writer", "--show-log")) }
	awaitWrites := func() {
		t.Helper()
		before := len(acknowledged())
		m.eventually("five more rows are acknowledged", poll.True(func() bool { return len(acknowledged()) >= before+5 }))
	}

	m.before["Fail over"] = func() {
		first.sh("incus replica list -f csv", "^$")
		first.incus("exec", "pg1", "--", "psql", "-c", "CREATE TABLE orders (id int)")
		third.incus("launch", m.replace["docker:postgres:18"], "writer", "-p", "default", "-p", "postgres", "--target", "server3",
			"-c", "healthcheck.tcp=", "--", "sh", "-c", insertRows, connection)
		awaitWrites()
		first.sh("incus cluster evacuate server1 --force; incus list pg1 -f csv -c sL", "(?m)^STOPPED,server1$")
		first.incus("cluster", "restore", "server1", "--force")
		awaitWrites()
		first.awaitVoters()

		// The standby gets no WAL in the last seconds of the primary, which would keep acknowledging rows if it were asynchronous.
		inStandby := "nsenter --net --target " + first.sh("incus list pg2 -f csv -c p", `^\d+$`) + " nft "
		first.sh(inStandby+"'table inet cut { chain input { type filter hook input priority 0; tcp sport 5432 drop; }; }'", "")
		time.Sleep(3 * time.Second)
		m.powerOff(first)
		third.sh(inStandby+"delete table inet cut", "")
		third.await("incus cluster list server1 -f csv -c s", "^OFFLINE$")
	}
	m.before["incus list pg"] = func() {
		awaitWrites()
		first.bootAfterPowerCut()
		awaitWrites()
	}
	m.after = func() {
		want := acknowledged()
		stored := strings.Fields(third.incus("exec", "pg2", "--", "psql", "-Atc", "SELECT id FROM orders"))
		if lost := slices.DeleteFunc(slices.Clone(want), func(id string) bool { return slices.Contains(stored, id) }); len(lost) > 0 {
			t.Errorf("of %d acknowledged rows, these are lost: %v", len(want), lost)
		}
	}
	m.run()
}
