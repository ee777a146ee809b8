package api

import (
	"strings"
	"testing"
)

func TestTenantHasNoAccessToTheContentOfOtherProjectsVolumes(t *testing.T) {
	const volumes = "/1.0/storage-pools/local/volumes/custom"
	b := newFixture(t)
	b.inEachProject()
	b.send("POST", volumes, `{"name":"secret"}`, 200)
	b.send("POST", volumes+"?project=web", `{"name":"mine"}`, 200)
	b.send("POST", "/1.0/projects", `{"name":"sharing","config":{"features.storage.volumes":"false"}}`, 201)
	tenant := b.trustClient(true, "web", "sharing")
	for _, r := range []request{
		{method: "POST", path: "?project=web", body: `{"name":"mine","source":{"type":"copy","name":"secret","project":"default"}}`},
		{method: "POST", path: "?project=web", body: `{"name":"mine","source":{"type":"copy","name":"secret","project":"sharing"}}`},
		{method: "POST", path: "?project=sharing", body: `{"name":"secret","source":{"type":"copy","name":"mine","project":"web","refresh":true}}`},
		{method: "GET", path: "/secret/sftp?project=sharing"},
		{method: "GET", path: "/secret/files?project=sharing&path=/"},
		{method: "POST", path: "/secret/snapshots?project=sharing", body: `{}`},
		{method: "POST", path: "/secret/rebuild?project=sharing", body: `{}`},
		{method: "PUT", path: "/secret?project=sharing", body: `{"restore":"snap0"}`},
	} {
		r.path, r.cert = volumes+r.path, tenant
		if w := b.do(r); w.Code != 403 || !strings.Contains(w.Body.String(), `project \"default\"`) {
			t.Errorf("%s %s %s: %d %s", r.method, r.path, r.body, w.Code, w.Body)
		}
	}
}
