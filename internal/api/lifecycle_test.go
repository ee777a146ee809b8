package api

import (
	"encoding/json"
	"io"
	"testing"

	"incusd/api"
)

func TestWhatCallersReadAndDoBesideTheStateIsAnnounced(t *testing.T) {
	b := withMetadata(t)
	fingerprint, _ := b.upload("", tinyImage(t), nil).Metadata["fingerprint"].(string)
	i, _ := b.store.Local().InstanceNamed(defaultName, "c1")
	file, err := b.server.cfg.Instances.Logs.Record(t.Context(), i, "exec_1.stdout")
	if err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(file, "said")
	file.Close()
	op, goOn := b.run(true)
	defer close(goOn)

	heard := b.server.cfg.Events.Subscribe([]string{api.EventLifecycle}, "", true)
	defer heard.Close()
	const c1 = "/1.0/instances/c1"
	for _, step := range []struct{ method, path, body, action, source string }{
		{"GET", c1 + "/logs/lxc.log", "", "instance-log-retrieved", c1 + "/logs/lxc.log"},
		{"GET", c1 + "/logs/exec-output/exec_1.stdout", "", "instance-log-retrieved", c1 + "/logs/exec-output/exec_1.stdout"},
		{"DELETE", c1 + "/logs/exec-output/exec_1.stdout", "", "instance-log-deleted", c1 + "/logs/exec-output/exec_1.stdout"},
		{"GET", c1 + "/console", "", "instance-console-retrieved", c1},
		{"GET", c1 + "/metadata", "", "instance-metadata-retrieved", c1 + "/metadata"},
		{"PATCH", c1 + "/metadata", `{"properties":{"os":"x"}}`, "instance-metadata-updated", c1 + "/metadata"},
		{"POST", c1 + "/metadata/templates?path=a.tpl", "text", "instance-metadata-template-created", c1 + "/metadata/templates"},
		{"GET", c1 + "/metadata/templates?path=a.tpl", "", "instance-metadata-template-retrieved", c1 + "/metadata/templates"},
		{"DELETE", c1 + "/metadata/templates?path=a.tpl", "", "instance-metadata-template-deleted", c1 + "/metadata/templates"},
		{"GET", "/1.0/images/" + fingerprint + "/export", "", "image-retrieved", "/1.0/images/" + fingerprint},
		{"POST", "/1.0/images/" + fingerprint + "/secret", "", "image-secret-created", "/1.0/images/" + fingerprint},
		{"DELETE", operationURL(op.ID()), "", "operation-cancelled", operationURL(op.ID())},
	} {
		if w := b.do(request{method: step.method, path: step.path, body: step.body}); w.Code >= 400 {
			t.Fatalf("%s %s: %s", step.method, step.path, w.Body)
		}
		var got api.EventLifecycleInfo
		select {
		case e := <-heard.C():
			if err := json.Unmarshal(e.Metadata, &got); err != nil {
				t.Fatal(err)
			}
		default:
			t.Fatalf("%s %s has no event", step.method, step.path)
		}
		if got.Action != step.action || got.Source != step.source || got.Requestor == nil || got.Requestor.Protocol != protocolUnix {
			t.Errorf("%s %s: got %+v", step.method, step.path, got)
		}
	}
}
