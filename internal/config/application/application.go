// Package application reads and writes config.json, the file that makes an image or a container an application container.
//
// The file is a subset of an OCI runtime configuration, and lies beside metadata.yaml. Settings for which that format has no
// field are annotations. The file may come from any archive, so the package ignores everything that would act on the host,
// such as hooks and bind mounts.
package application

import (
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"incusd/internal/shared/bounded"
)

// File is the name of the file in an image's metadata and in a root volume.
const File = "config.json"

// MaxSize is the largest size of the file, in bytes.
const MaxSize = 1 << 20

const (
	stopSignalAnnotation  = "org.opencontainers.image.stopSignal"
	volumesAnnotation     = "incusd.volumes"
	healthcheckAnnotation = "incusd.healthcheck"
	homeAnnotation        = "incusd.home"
	commandAnnotation     = "incusd.commandIndex"
)

// A Config says how the application of an image is run.
type Config struct {
	Args        []string // the entry point, followed by the command
	Env         []string // NAME=VALUE
	Cwd         string
	User        User
	Home        string   // the home directory of User, which is its HOME unless Env has one
	StopSignal  string   // a name such as SIGQUIT, or a number; empty means SIGTERM
	Volumes     []string // the directories that the image declares as VOLUME
	Tmpfs       []string // the directories that are empty at each start
	Healthcheck *Healthcheck
	// CommandIndex is where the command begins in Args. It is nil in the images of Incus and of release 0.4.0.
	CommandIndex *int
}

// A User has the IDs of the application's process inside the container.
type User struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"additionalGids,omitempty"`
}

// A Healthcheck is the HEALTHCHECK of an image, in Docker's format. A zero value means the default.
type Healthcheck struct {
	Test        []string      `json:"Test,omitempty"` // NONE; CMD and the arguments; or CMD-SHELL and a script
	Interval    time.Duration `json:"Interval,omitempty"`
	Timeout     time.Duration `json:"Timeout,omitempty"`
	StartPeriod time.Duration `json:"StartPeriod,omitempty"`
	Retries     int           `json:"Retries,omitempty"`
}

// document is the stored form of a Config.
type document struct {
	Version string `json:"ociVersion"`
	Process struct {
		User User     `json:"user"`
		Args []string `json:"args"`
		Env  []string `json:"env,omitempty"`
		Cwd  string   `json:"cwd"`
	} `json:"process"`
	Root struct {
		Path string `json:"path"`
	} `json:"root"`
	Mounts      []mount           `json:"mounts,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

type mount struct {
	Destination string `json:"destination"`
	Type        string `json:"type"`
	Source      string `json:"source"`
}

// addMount takes over a tmpfs, unless the runtime provides the directory. Incus 7.3.0 writes a VOLUME as a tmpfs with the
// source "none", which would lose its data at each stop.
func (c *Config) addMount(m mount) {
	dir := path.Join("/", m.Destination)
	top, _, _ := strings.Cut(dir[1:], "/")
	switch {
	case m.Type != "tmpfs", slices.Contains([]string{"", "dev", "proc", "sys"}, top):
	case slices.Contains(c.Volumes, dir), slices.Contains(c.Tmpfs, dir):
	case m.Source == "none":
		c.Volumes = append(c.Volumes, dir)
	default:
		c.Tmpfs = append(c.Tmpfs, dir)
	}
}

// Marshal returns the content of the file. Equal configurations give equal bytes.
func (c Config) Marshal() ([]byte, error) {
	d := document{Version: "1.0.0", Annotations: map[string]string{}}
	d.Root.Path = "rootfs"
	d.Process.User = c.User
	d.Process.Args = c.Args
	d.Process.Env = c.Env
	d.Process.Cwd = c.Cwd
	for _, dir := range c.Tmpfs {
		d.Mounts = append(d.Mounts, mount{Destination: dir, Type: "tmpfs", Source: "tmpfs"})
	}
	if c.StopSignal != "" {
		d.Annotations[stopSignalAnnotation] = c.StopSignal
	}
	if c.Home != "" {
		d.Annotations[homeAnnotation] = c.Home
	}
	if len(c.Volumes) > 0 {
		if err := d.annotate(volumesAnnotation, c.Volumes); err != nil {
			return nil, err
		}
	}
	if c.Healthcheck != nil {
		if err := d.annotate(healthcheckAnnotation, c.Healthcheck); err != nil {
			return nil, err
		}
	}
	if c.CommandIndex != nil {
		d.Annotations[commandAnnotation] = fmt.Sprint(*c.CommandIndex)
	}
	return json.MarshalIndent(d, "", "\t")
}

func (d *document) annotate(name string, value any) error {
	text, err := json.Marshal(value)
	d.Annotations[name] = string(text)
	return err
}

// Parse reads and validates the content of the file.
func Parse(data []byte) (Config, error) {
	if len(data) > MaxSize {
		return Config{}, fmt.Errorf("%s is larger than %d bytes", File, MaxSize)
	}
	var d document
	if err := bounded.Unmarshal(data, &d, bounded.Small); err != nil {
		return Config{}, fmt.Errorf("parse %s: %w", File, err)
	}
	c := Config{
		Args:       d.Process.Args,
		Env:        d.Process.Env,
		Cwd:        d.Process.Cwd,
		User:       d.Process.User,
		Home:       d.Annotations[homeAnnotation],
		StopSignal: d.Annotations[stopSignalAnnotation],
	}
	if err := d.annotation(volumesAnnotation, &c.Volumes); err != nil {
		return Config{}, err
	}
	if err := d.annotation(healthcheckAnnotation, &c.Healthcheck); err != nil {
		return Config{}, err
	}
	if err := d.annotation(commandAnnotation, &c.CommandIndex); err != nil {
		return Config{}, err
	}
	for _, m := range d.Mounts {
		if len(c.Volumes)+len(c.Tmpfs) <= maxPaths { // Validate rejects more
			c.addMount(m)
		}
	}
	return c, c.Validate()
}

func (d *document) annotation(name string, value any) error {
	text, ok := d.Annotations[name]
	if !ok {
		return nil
	}
	if err := bounded.Unmarshal([]byte(text), value, bounded.Small); err != nil {
		return fmt.Errorf("parse the annotation %s of %s: %w", name, File, err)
	}
	return nil
}
