package runtime

import (
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
)

// credentialsPath is where the services of a container find their credentials.
const credentialsPath = "/dev/.incus-systemd-credentials"

// CredentialsPart names the credentials where Change expects the name of a device.
const CredentialsPart = "/credentials"

func (r *Runtime) credentialsMount(name string) Mount {
	return Mount{Source: r.path(name, "credentials"), Target: credentialsPath, ReadOnly: true}
}

// writeCredentials leaves exactly these credentials in the directory of the container s. Each file is written outside and then
// renamed, so a service never reads a part of one, and no link that the container has created there is followed.
func (r *Runtime) writeCredentials(s Spec, credentials map[string][]byte) error {
	names := slices.Sorted(maps.Keys(credentials))
	for _, name := range names {
		if strings.Trim(name, ".") == "" || strings.ContainsAny(name, "/\x00") {
			return api.Errorf(api.ConfigInvalid, "%q is not a valid credential name", name).
				WithHint("unset its systemd.credential key, and choose a file name without a slash")
		}
	}
	dir, staged, owner := r.credentialsMount(s.Name).Source, r.path(s.Name, "credential.new"), 0
	if !s.Privileged {
		owner = s.IDs.root()
	}
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.Chown(dir, owner, -1)); err != nil {
		return err
	}
	defer os.Remove(staged)
	for _, name := range names {
		if err := errors.Join(os.WriteFile(staged, credentials[name], 0o400), os.Chown(staged, owner, -1)); err != nil {
			return err
		}
		if err := os.Rename(staged, filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		if _, isWanted := credentials[entry.Name()]; !isWanted {
			err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
		}
	}
	return err
}

// setCredentials gives a running container these credentials, and their mount if it has started without any. c.Spec keeps those
// of the start. The files are written even if nothing seems to differ, which repairs an interrupted change.
func (c *live) setCredentials(ctx context.Context, credentials map[string][]byte) error {
	id, isAttached := c.MountIDs[credentialsPath]
	isMounted := len(c.Spec.Credentials) > 0 || isAttached && id != notMounted
	if !isMounted && len(credentials) == 0 {
		return nil
	}
	if err := c.runtime.writeCredentials(c.Spec, credentials); err != nil || isMounted {
		return err
	}
	if err := c.runtime.credentialsMount(c.Spec.Name).attach(ctx, c); err != nil {
		delete(c.MountIDs, credentialsPath)
		return errors.Join(err, c.save())
	}
	return nil
}
