package alerts

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"testing"
	"time"

	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

func TestLoadBalancerLearnsWhoCanWriteAndNothingElse(t *testing.T) {
	all := servers.New(t, binaries.Dir, 2)
	servers.Form(all)
	balancer := &http.Client{Timeout: time.Minute, Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	probes := func() (answers string) {
		for _, path := range []string{"/healthz", "/readyz"} {
			resp, err := balancer.Get("https://" + all[1].Address + path)
			must(t, err)
			body, err := io.ReadAll(resp.Body)
			must(t, err)
			resp.Body.Close()
			answers += fmt.Sprintf("%d %s", resp.StatusCode, body)
		}
		return answers
	}
	servers.Await(t, "^200 ok\n200 ok\n$", probes)
	revive := killLeader(t, all)
	servers.Await(t, "^200 ok\n503 no_quorum\n$", probes)
	revive()
	servers.Await(t, "^200 ok\n200 ok\n$", probes)

	all[1].Signal(syscall.SIGSTOP)
	all[0].Incus("cluster", "remove", "m2", "--force", "--yes")
	all[1].Signal(syscall.SIGCONT)
	servers.Await(t, "^200 ok\n503 member_removed\n$", probes)
}
