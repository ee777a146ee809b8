package clustertest

import (
	"archive/tar"
	"bytes"
	"fmt"
	"os"
	"testing"

	"incusd/api"
	"incusd/client"
	"incusd/internal/host/hardware"
)

// ImportImage imports a public image with the alias "tiny", and returns its fingerprint.
func ImportImage(t *testing.T, s *Server) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, file := range [][2]string{
		{"metadata.yaml", fmt.Sprintf("{architecture: %s, creation_date: 1}", hardware.Architecture())},
		{"rootfs/init", "init"},
	} {
		must(w.WriteHeader(&tar.Header{Name: file[0], Size: int64(len(file[1])), Mode: 0o644, Uid: os.Getuid(), Gid: os.Getgid()}))
		_, err := w.Write([]byte(file[1]))
		must(err)
	}
	must(w.Close())
	c := s.Client()
	defer c.Close()
	op, err := c.ImportImage(s.C.Context(), client.ImageFile{Name: "tiny.tar", Content: &archive}, nil, true, nil, []string{"tiny"})
	must(err)
	var done api.Operation
	must(s.Do(s.C.Context(), "GET", "/1.0/operations/"+op.ID+"/wait", nil, &done))
	if done.StatusCode != api.Success {
		t.Fatalf("import: %s", done.Err)
	}
	return done.Metadata["fingerprint"].(string)
}
