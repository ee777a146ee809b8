package format

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"incusd/api"
)

func TestAnIndexWithAThousandSnapshotsIsWrittenAndRead(t *testing.T) {
	config := api.ConfigMap{"cloud-init.user-data": "#cloud-config\nruncmd:\n" + strings.Repeat("- [touch, /run/a-file-with-a-long-name]\n", 15)}
	for n := range 20 {
		config[fmt.Sprint("image.property", n)] = "Debian trixie amd64 (20260101_05:24)"
	}
	devices := map[string]api.ConfigMap{"root": {"type": "disk", "path": "/", "pool": "local"}, "eth0": {"type": "nic", "network": "lan"}}
	index := &Index{Name: "c", Type: api.InstanceContainer, Config: Config{Container: &api.Instance{Name: "c"}}}
	for n := range 1000 {
		name := fmt.Sprint("snap", n)
		index.Snapshots = append(index.Snapshots, name)
		index.Config.Snapshots = append(index.Config.Snapshots,
			api.InstanceSnapshot{Name: name, Config: config, ExpandedConfig: config, ExpandedDevices: devices})
	}
	var archive bytes.Buffer
	_, err := NewWriter(&archive, index) // it reads the index back
	must(t, err)
	if archive.Len() < 4<<20 {
		t.Errorf("the index has only %d bytes", archive.Len())
	}
}
