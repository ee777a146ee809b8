package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// applicationStarts is the number of starts of each type of container.
const applicationStarts = 20

const (
	systemStartRow      = "start of a system container, without its address"
	applicationStartRow = "start of an application container, with its address"
)

// applicationFiles make an image an application's. Incus needs the property, and the section linux.
var applicationFiles = map[string]string{
	"metadata.yaml": string(imageMetadata()) + "properties: {type: oci}\n",
	"config.json": `{"ociVersion": "1.0.0", "root": {"path": "rootfs"}, "linux": {},
		"process": {"args": ["/bin/sleep", "1000"], "cwd": "/", "user": {"uid": 0, "gid": 0}}}`,
}

// applications measures the start of an application container, which includes its address, beside that of a system container.
func (b *bench) applications(ctx context.Context) error {
	return b.withContainers(ctx, func(small string) error {
		image, err := b.writeApplicationImage(ctx, small)
		if err != nil {
			return err
		}
		systems := b.withoutBaseline(b.systems)
		setup := []string{"image import " + image + " --alias app", "create -q app app -s dir", "create -q small system -s dir"}
		for _, command := range setup {
			if err := timeCommand(ctx, systems, "", 1, command); err != nil {
				return err
			}
		}
		return alternate(systems, applicationStarts, func(s *system, _ int) error {
			return errors.Join(s.timeStart(ctx, "system", systemStartRow), s.timeStart(ctx, "app", applicationStartRow))
		})
	})
}

// writeApplicationImage returns an image with the root file system of another, and with applicationFiles.
func (b *bench) writeApplicationImage(ctx context.Context, from string) (string, error) {
	dir := filepath.Join(b.dir, "application")
	err := errors.Join(os.Mkdir(dir, 0o755), exec.CommandContext(ctx, "tar", "xf", from, "-C", dir).Run())
	for name, text := range applicationFiles {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	pack := exec.CommandContext(ctx, "tar", "cf", dir+".tar", "-C", dir, "metadata.yaml", "config.json", "rootfs")
	return dir + ".tar", errors.Join(err, pack.Run())
}

// timeStart records the time of a start, and stops the container again. The container app must have its address by then.
func (s *system) timeStart(ctx context.Context, name, row string) error {
	m, started := s.running[0], time.Now()
	if _, err := m.incus(ctx, "", "start", name); err != nil {
		return err
	}
	took := time.Since(started)
	// Incus's start can return before its DHCP client has an address.
	for name == "app" {
		listed, err := m.incus(ctx, "", "list", name, "-f", "csv", "-c", "4")
		if strings.HasPrefix(listed, "10.201.") {
			break
		}
		if took = time.Since(started); err != nil || took > time.Minute {
			return errors.Join(err, fmt.Errorf("%s: the application container has no address", s))
		}
	}
	s.results.durations(row, took)
	_, err := m.incus(ctx, "", "stop", "--force", name)
	return err
}
