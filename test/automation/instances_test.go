package automation

import (
	"archive/tar"
	"bytes"
	"context"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"testing"

	"incusd/client"
	"incusd/internal/testenv/ownnet"
)

// architecture is that of this machine in the protocol's words.
var architecture = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]

// hasImage gives a server the image tiny, and a pool for containers. It returns false if containers cannot run here.
func (s *server) hasImage() bool {
	s.t.Helper()
	if _, err := exec.LookPath("lxc-start"); err != nil {
		return false
	}
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	file := client.ImageFile{Name: "tiny.tar", Content: tiny(s.t, busybox)}
	op, err := s.ImportImage(ctx, file, nil, false, nil, []string{"tiny"})
	if err == nil {
		_, err = s.Wait(ctx, op, nil)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	s.must(http.MethodPost, "/1.0/storage-pools", object{"name": "default", "driver": "dir"}, "")
	root := object{"root": object{"type": "disk", "path": "/", "pool": "default"}}
	s.must(http.MethodPut, "/1.0/profiles/default", object{"devices": root}, "")
	return true
}

// tiny is an image whose containers run, and do nothing.
func tiny(t *testing.T, busybox string) io.Reader {
	t.Helper()
	program, err := os.ReadFile(busybox)
	if err != nil {
		t.Fatal(err)
	}
	var image bytes.Buffer
	archive := tar.NewWriter(&image)
	for _, file := range []struct {
		name    string
		mode    int64
		content string
	}{
		{"metadata.yaml", 0o644, "architecture: " + architecture + "\ncreation_date: 1767312000\nproperties: {os: busy}\n"},
		{"rootfs/sbin/init", 0o755, string(program)},
		{"rootfs/etc/inittab", 0o644, "::shutdown:/sbin/init\n"},
		{"rootfs/dev/", 0o755, ""},
		{"rootfs/proc/", 0o755, ""},
		{"rootfs/sys/", 0o755, ""},
	} {
		err := archive.WriteHeader(&tar.Header{Name: file.name, Mode: file.mode, Size: int64(len(file.content))})
		if err == nil {
			_, err = io.WriteString(archive, file.content)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return &image
}

const ofInstance = "environment. image. oci. volatile."

// instances are what the provider makes of an image, and without one.
var instances = []resource{
	{
		in: "/1.0/images/aliases", want: `{"name": "small", "description": "Small"}`, source: `{"target": "FINGERPRINT"}`,
	},
	{
		in: "/1.0/instances", computed: ofInstance, source: `{"source": {"type": "image", "fingerprint": "FINGERPRINT"}}`,
		want: `{"name": "c1", "type": "container", "description": "", "ephemeral": false, "profiles": ["default"],
			"config": {"limits.memory": "128MB", "boot.autostart": "True"}, "devices": {"tmp": {"type": "disk", "source": "/tmp", "path": "/mnt"}}}`,
		next: `{"description": "One", "ephemeral": false, "profiles": ["default"], "config": {"user.a": "1"}, "devices": {}}`,
	},
	{
		in: "/1.0/instances", computed: ofInstance, source: `{"source": {"type": "none"}}`,
		want: `{"name": "empty", "type": "container", "description": "", "ephemeral": false, "profiles": ["default"], "devices": {}}`,
	},
}

func TestInstancesComeToRest(t *testing.T) {
	t.Parallel()
	if !ownnet.Inside() {
		t.Skip("containers need root")
	}
	s := startServers(t, "one")[0]
	if !s.hasImage() {
		t.Skip("containers need LXC and busybox")
	}
	fingerprint := metadata(t, s.must(http.MethodGet, "/1.0/images/aliases/tiny", nil, ""))["target"].(string)
	plan := slices.Clone(instances)
	for n := range plan {
		plan[n].source = strings.ReplaceAll(plan[n].source, "FINGERPRINT", fingerprint)
	}
	s.carryOut(plan)
	s.runs(fingerprint)
}

// runs: the provider reads the state of a container before and after it starts or stops it, and keeps to its ETag.
func (s *server) runs(fingerprint string) {
	s.t.Helper()
	s.must(http.MethodPost, "/1.0/instances", object{"name": "c1", "type": "container", "source": object{"type": "image", "fingerprint": fingerprint}}, "")
	const path = "/1.0/instances/c1"
	for _, step := range []struct{ action, status string }{{"start", "Running"}, {"stop", "Stopped"}} {
		before := s.must(http.MethodGet, path+"/state", nil, "")
		s.must(http.MethodPut, path+"/state", object{"action": step.action, "force": step.action == "stop", "timeout": 180}, before.ETag)
		if state := metadata(s.t, s.must(http.MethodGet, path+"/state", nil, "")); state["status"] != step.status {
			s.t.Errorf("after %s the container is %v", step.action, state["status"])
		}
	}
	s.must(http.MethodDelete, path, nil, "")
}
