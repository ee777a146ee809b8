package alerts

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

func TestEachNameIsThereAndEachPanelShowsSomething(t *testing.T) {
	servers.Need(t, "prometheus", "openssl")
	servers.NeedContainers(t)
	all := servers.New(t, binaries.Dir, 2)
	servers.Form(all[:1])
	all[0].Incus("storage", "create", "local", "dir")
	all[0].Incus("image", "import", servers.TinyImage(t), "--alias", "tiny")
	all[0].Launch("tiny", "c1", "--storage", "local")
	all[0].Launch("tiny", "crashed", "--storage", "local")
	killInit(t, all[0], "crashed")
	all[1].Start()
	all[1].Join(all[0].Incus("cluster", "add", "-q", "m2"))
	all[0].Incus("config", "set", "c1", "replication.interval=1h", "replication.failover=auto")
	all[0].Incus("replica", "sync", "c1")
	addRepository(t, all[0])
	all[0].Incus("config", "set", "c1", "backups.repository=offsite")
	all[0].Incus("backup", "create", "c1")
	all[0].Incus("config", "set", "c1", "healthcheck.tcp=80")
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer receiver.Close()
	all[0].Incus("config", "set", "logging.ops.target.type=webhook", "logging.ops.target.address="+receiver.URL)
	p := watch(t, all)

	texts := read(t, rulesFile) + read(t, dashboardFile) + read(t, sources+"/docs/reference/monitoring.md")
	for _, name := range regexp.MustCompile(`\b(incus|process)_\w+`).FindAllString(texts, -1) {
		p.await(t, name+" or "+name+"_bucket")
	}
	for _, fact := range []string{
		"max(incus_cluster_joins_total) == 1", `incus_cluster_tokens{kind="join", status="used"} == 1`, "sum(incus_instances) == 2",
		`incus_cluster_roles{role="stand-by", status="online"} == 1`, `incus_operations_ended_total{status="success"} > 2`,
		"incus_cluster_commit_seconds_sum > 0", "min(incus_cluster_disk_write_seconds_sum) > 0", "sum(incus_webhook_delivered_total) > 0",
		`abs(time() - incus_backup_last_success_timestamp_seconds{subject="c1"}) < 600`,
	} {
		p.await(t, fact)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	must(t, json.Unmarshal([]byte(read(t, dashboardFile)), &dashboard))
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			p.await(t, strings.NewReplacer("$job", "incus", "$__rate_interval", "1m").Replace(target.Expr))
		}
	}
}
