// Package alerts lets a real Prometheus watch real daemons, with the rules and the dashboard of the package.
package alerts

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"incusd/internal/testenv/loopback"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

const (
	sources       = "../.."
	rulesFile     = sources + "/packaging/monitoring/alerts.yml"
	dashboardFile = sources + "/packaging/monitoring/dashboard.json"
)

func TestMain(m *testing.M) { binaries.Main(m) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	must(t, err)
	return string(text)
}

// certificate makes a key pair in dir that is valid for some days, and returns the file of its certificate.
func certificate(t *testing.T, dir, days string) string {
	servers.Must(t, dir, nil, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:secp384r1", "-nodes",
		"-days", days, "-subj", "/CN=prometheus", "-keyout", "metrics.key", "-out", "metrics.crt")
	return filepath.Join(dir, "metrics.crt")
}

// A prometheus is the address of one that runs.
type prometheus string

// watch sets Prometheus up as docs/how-to/monitoring.md says, and waits until it has seen all members. Its rules are those of
// the package, but they fire at once and look back for half a minute.
func watch(t *testing.T, members []*servers.Server) prometheus {
	dir := t.TempDir()
	members[0].Incus("config", "trust", "add-certificate", certificate(t, dir, "3650"), "--type", "metrics")
	var targets []string
	for _, m := range members {
		targets = append(targets, m.Address)
	}
	rules := regexp.MustCompile(`for: \w+`).ReplaceAllString(read(t, rulesFile), "for: 0s")
	rules = regexp.MustCompile(`\[\d+m\]`).ReplaceAllString(rules, "[30s]")
	must(t, os.WriteFile(dir+"/alerts.yml", []byte(rules), 0o600))
	must(t, os.WriteFile(dir+"/prometheus.yml", fmt.Appendf(nil, `
global: {scrape_interval: 2s, evaluation_interval: 500ms}
rule_files: [alerts.yml]
scrape_configs:
  - job_name: incus
    scheme: https
    metrics_path: /1.0/metrics
    tls_config: {ca_file: %s/cluster.crt, server_name: 127.0.0.1, cert_file: metrics.crt, key_file: metrics.key}
    static_configs: [{targets: ["%s"]}]
`, members[0].Dir, strings.Join(targets, `", "`)), 0o600))
	address, err := loopback.Take()
	must(t, err)
	log := servers.Background(t, nil, "prometheus", "--config.file", dir+"/prometheus.yml", "--storage.tsdb.path", dir, "--web.listen-address", address)
	servers.Await(t, "Server is ready", log)
	p := prometheus(address)
	p.await(t, fmt.Sprint("sum(up) == ", len(members)))
	return p
}

// finds fails unless a query has a result.
func (p prometheus) finds(query string) error {
	resp, err := (&http.Client{Timeout: time.Minute}).PostForm("http://"+string(p)+"/api/v1/query", url.Values{"query": {query}})
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var answer struct {
		Error string
		Data  struct{ Result []any }
	}
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil || len(answer.Data.Result) > 0 {
		return err
	}
	return fmt.Errorf("there is no result %s", answer.Error)
}

func (p prometheus) await(t *testing.T, query string) {
	t.Helper()
	servers.Eventually(t, query, func() error { return p.finds(query) })
}
