package oci

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/moby/sys/user"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/compression"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/shared/yamltext"
)

// Properties of a converted image.
const (
	// TypeProperty has the value Type.
	TypeProperty = "type"
	Type         = "oci"
	// DigestProperty has the digest of the manifest for the image's platform. Only an image from a registry has it.
	DigestProperty = "oci.digest"
	// FormatProperty has the value Format, unless the image was converted by or for release 0.4.0.
	FormatProperty = "oci.format"
	Format         = "2"
)

// MaxAccounts limits the lines and commas of /etc/passwd and of /etc/group, for each of which their parser allocates memory.
const MaxAccounts = 100_000

const (
	defaultPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	// packing is not configurable, so that all members and projects get the same fingerprint.
	packing = "zstd -T1"
)

// WriteMetadata writes the first file of the split image: a tar archive with metadata.yaml and config.json. All layers must have
// been applied to root.
func (i *Image) WriteMetadata(root *RootFS, to io.Writer) error {
	config, err := i.application(root)
	if err != nil {
		return api.Errorf(api.BadRequest, "Invalid image %s: %.300v", i.name, err).WithHint("correct its configuration, and build it again")
	}
	properties := collect.Merge(i.properties, map[string]string{TypeProperty: Type, "architecture": i.architecture})
	if !i.Legacy {
		properties[FormatProperty] = Format
	}
	metadata, err := yamltext.Marshal(api.ImageMetadata{
		Architecture: i.architecture,
		CreationDate: i.creationDate(),
		Properties:   properties,
	})
	if err != nil {
		return err
	}
	t := tar.NewWriter(to)
	if err := writeFile(t, "metadata.yaml", metadata); err != nil {
		return err
	}
	if err := writeFile(t, application.File, config); err != nil {
		return err
	}
	return t.Close()
}

// creationDate returns a Unix time that metadata.yaml accepts. Reproducible builds have the time 0, or none.
func (i *Image) creationDate() int64 {
	if created := i.config.Created.Time; created.Unix() > 0 && created.Year() < 3000 {
		return created.Unix()
	}
	return 1
}

func writeFile(t *tar.Writer, name string, data []byte) error {
	if err := t.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data)), ModTime: time.Unix(0, 0)}); err != nil {
		return err
	}
	_, err := t.Write(data)
	return err
}

// application returns the content of config.json.
func (i *Image) application(root *RootFS) ([]byte, error) {
	from := i.config.Config
	account, err := root.lookupUser(from.User)
	if err != nil {
		return nil, err
	}
	if slices.Equal(from.Entrypoint, []string{""}) { // ENTRYPOINT [""] removes that of the base image
		from.Entrypoint = nil
	}
	c := application.Config{
		Args:       slices.Concat(from.Entrypoint, from.Cmd),
		Env:        withDefaults(from.Env, "PATH="+defaultPath),
		Cwd:        path.Join("/", from.WorkingDir),
		User:       application.User{UID: uint32(account.Uid), GID: uint32(account.Gid)},
		Home:       cmp.Or(account.Home, "/"),
		StopSignal: from.StopSignal,
	}
	if i.Legacy {
		c.Env = withDefaults(c.Env, "TERM=xterm")
	} else {
		c.CommandIndex = new(len(from.Entrypoint))
	}
	if len(c.Args) == 0 {
		c.Args = []string{"sh"}
	}
	for _, group := range account.Sgids {
		c.User.Groups = append(c.User.Groups, uint32(group))
	}
	for _, volume := range slices.Sorted(maps.Keys(from.Volumes)) {
		c.Volumes = append(c.Volumes, path.Join("/", volume))
	}
	if h := from.Healthcheck; h != nil {
		test := h.Test
		if len(test) > 1 && test[0] == "CMD-SHELL" && len(from.Shell) > 0 { // the image's SHELL replaces /bin/sh -c
			test = slices.Concat([]string{"CMD"}, from.Shell, test[1:])
		}
		c.Healthcheck = &application.Healthcheck{
			Test: test, Interval: h.Interval, Timeout: h.Timeout, StartPeriod: h.StartPeriod, Retries: h.Retries,
		}
	}
	data, err := c.Marshal()
	if len(data) > application.MaxSize {
		return nil, errors.New("its command and environment are too large")
	}
	return data, err
}

// withDefaults adds the variables that env lacks. Each has the form NAME=VALUE.
func withDefaults(env []string, defaults ...string) []string {
	env = slices.Clone(env)
	for _, variable := range defaults {
		name, _, _ := strings.Cut(variable, "=")
		if !slices.ContainsFunc(env, func(set string) bool { return strings.HasPrefix(set, name+"=") }) {
			env = append(env, variable)
		}
	}
	return env
}

// lookupUser resolves USER[:GROUP], which are names or numbers, in the files of the image. The default is root.
func (r *RootFS) lookupUser(spec string) (*user.ExecUser, error) {
	users, err := r.readFile("/etc/passwd")
	if err != nil {
		return nil, err
	}
	groups, err := r.readFile("/etc/group")
	if err != nil {
		return nil, err
	}
	for _, file := range [][]byte{users, groups} {
		if bytes.Count(file, []byte("\n"))+bytes.Count(file, []byte(",")) > MaxAccounts {
			return nil, fmt.Errorf("/etc/passwd or /etc/group has more than %d lines and commas", MaxAccounts)
		}
	}
	return user.GetExecUser(spec, nil, bytes.NewReader(users), bytes.NewReader(groups))
}

// Pack writes the second file of the split image: the root file system as a compressed tar archive. It also writes the
// uncompressed archive to progress, which gets about Size bytes.
func (r *RootFS) Pack(ctx context.Context, to, progress io.Writer) error {
	if err := r.restoreTimes(); err != nil {
		return err
	}
	algorithm, err := compression.Parse(packing)
	if err != nil {
		return err
	}
	compressed, err := algorithm.NewWriter(ctx, to)
	if err != nil {
		return err
	}
	if err := archive.Pack(ctx, r.dir, []string{"."}, io.MultiWriter(compressed, progress)); err != nil {
		compressed.Abort()
		return err
	}
	return compressed.Close()
}

// Size returns the size of the decompressed layers so far, in bytes.
func (r *RootFS) Size() int64 { return r.read }
