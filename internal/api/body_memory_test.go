package api

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/api"
)

//test:norace
func TestEveryRouteRefusesACostlyBody(t *testing.T) {
	// These routes pass their body on to a file, or to a reader that has its own limits.
	streams := []string{
		"POST " + pathVolume + "/files", "POST /1.0/instances/{name}/files", "PUT /internal/cluster/restore", "POST " + pathRollout + "/packages",
		"POST /internal/cluster/join/plan",
	}
	b := newCluster(t, "node1")
	body := `{"ingress":[` + strings.Repeat("{},", 70_000) + `{}]}`
	variable := regexp.MustCompile(`\{.*?\}`)
	for _, route := range Routes() {
		if route.Who&UnixSocket == 0 || slices.Contains(streams, route.String()) {
			continue
		}
		w := b.do(request{method: route.Method, path: variable.ReplaceAllString(route.Path, "x"), body: body})
		if w.Code != http.StatusRequestEntityTooLarge || !strings.Contains(w.Body.String(), "MiB of memory") {
			t.Errorf("%s: %d %.200s", route.String(), w.Code, w.Body)
		}
	}
	if b.server.limits.trustedBodies.InUse() {
		t.Error("bytes are still counted")
	}
}

func TestUntrustedClientGetsLittleMemory(t *testing.T) {
	body := `{"projects":[` + strings.Repeat("0,", 10_000) + `0]}`
	w := newCluster(t, "node1").do(request{method: "POST", path: "/1.0/certificates", body: body, untrusted: true})
	if w.Code != http.StatusRequestEntityTooLarge {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

func TestOnlyLargeBodiesWaitForMemory(t *testing.T) {
	b := newCluster(t, "node1")
	b.server.bodyTime = 10 * time.Millisecond
	release, err := b.server.limits.bodyMemory.Take(t.Context(), "another client", AllBodyMemory, nil)
	if err != nil {
		t.Fatal(err)
	}
	patch := func(size, want int) {
		t.Helper()
		body := api.ProfilePut{Description: strings.Repeat("x", size)}
		if w := b.do(request{method: "PATCH", path: "/1.0/profiles/default", body: body}); w.Code != want {
			t.Errorf("%d bytes: %d %s", size, w.Code, w.Body)
		}
	}
	patch(1000, http.StatusOK)
	patch(60_000, http.StatusTooManyRequests)
	release()
	patch(60_000, http.StatusOK)
}

//test:norace
func TestLongValues(t *testing.T) {
	b := newCluster(t, "node1")
	for _, c := range []struct {
		name, key string
		bytes     int
		want      string
	}{
		{"the longest value is stored", "user.list", 64 << 10, `"status":"Success"`},
		{"a huge one is refused before it is parsed", "limits.cpu", 5 << 20, "MiB of memory"},
		{"an error quotes only a part", "boot.autostart", 1 << 20, "…"},
	} {
		body := api.ProfilePut{Config: map[string]string{c.key: strings.Repeat("1,", c.bytes/2)}}
		w := b.do(request{method: "PUT", path: "/1.0/profiles/default", body: body})
		if !strings.Contains(w.Body.String(), c.want) || w.Body.Len() > maxErrorText {
			t.Errorf("%s: %d bytes: %.300s", c.name, w.Body.Len(), w.Body)
		}
	}
}
