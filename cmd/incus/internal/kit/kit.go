// Package kit reads and writes recovery kits. A kit has all that is needed to open a backup repository: its URL, its password and
// the credentials of its server. It is an env file, so a shell can load it for restic.
//
// No error of this package contains a value from a file.
package kit

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

const (
	urlVariable      = "RESTIC_REPOSITORY"
	passwordVariable = "RESTIC_PASSWORD"
	// maxSize bounds a kit or an env file, in bytes.
	maxSize = 64 << 10
)

// ReadEnv reads an env file, or stdin for "-". Any part of the connection may be empty, and all are if path is.
func ReadEnv(a *cli.App, path string) (api.BackupConnection, error) {
	if path == "" {
		return api.BackupConnection{}, nil
	}
	data, err := a.ReadFileLimit(path, maxSize)
	if err != nil {
		return api.BackupConnection{}, err
	}
	c, err := parse(data)
	if err != nil {
		return c, api.Errorf(api.BadRequest, "%s: %v", path, err).WithHint("write one variable per line, as in AWS_ACCESS_KEY_ID='VALUE'")
	}
	return c, nil
}

// Read reads a kit, which has a URL and a password.
func Read(a *cli.App, path string) (api.BackupConnection, error) {
	c, err := ReadEnv(a, path)
	if err == nil && (c.URL == "" || c.Password == "") {
		err = api.Errorf(api.BadRequest, "%s is not a recovery kit: it lacks %s or %s", path, urlVariable, passwordVariable).
			WithHint("name the kit that incus backup repo add has written; a new kit needs a file that does not exist")
	}
	return c, err
}

func parse(data []byte) (api.BackupConnection, error) {
	variables, err := parseEnv(data)
	c := api.BackupConnection{URL: variables[urlVariable], Password: variables[passwordVariable], Environment: variables}
	delete(variables, urlVariable)
	delete(variables, passwordVariable)
	return c, err
}

const header = `# Recovery kit of the backup repository %+q
#
# Keep this file outside the cluster, and protect it like a private key: it opens all backups and the cluster key.
# Without the password below, nobody can read the backups.
#
# To rebuild the cluster, install incusd and restic on an empty server, and run:
#
#     incus admin cluster restore --kit kit.txt --name MEMBER
#     incus backup restore --missing
#
# To read the backups with restic alone:
#
#     set -a; . ./kit.txt; set +a
#     restic snapshots

`

// Format returns the kit of a repository.
func Format(name string, c api.BackupConnection) ([]byte, error) {
	if !isText(c.URL) {
		return nil, api.Errorf(api.BadRequest, "The URL has a control character, or is not UTF-8").WithHint("type it again")
	}
	var text strings.Builder
	fmt.Fprintf(&text, header, name)
	fmt.Fprintf(&text, "%s=%s\n%s=%s\n", urlVariable, quote(c.URL), passwordVariable, quote(c.Password))
	for _, variable := range slices.Sorted(maps.Keys(c.Environment)) {
		fmt.Fprintf(&text, "%s=%s\n", variable, quote(c.Environment[variable]))
	}
	return []byte(text.String()), nil
}

// Create is Replace for a file that must not exist.
func Create(path, name string, c api.BackupConnection) error {
	reserved, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := cmp.Or(reserved.Close(), Replace(path, name, c)); err != nil {
		os.Remove(path)
		return err
	}
	return nil
}

// Replace atomically replaces a file by a kit that only its owner can read. The kit is on disk when Replace returns.
func Replace(path, name string, c api.BackupConnection) error {
	text, err := Format(name, c)
	if err != nil {
		return err
	}
	if path, err = filepath.EvalSymlinks(path); err != nil {
		return err
	}
	file, err := os.CreateTemp(filepath.Dir(path), ".incus-kit-*.part")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = file.Write(text)
	if err := cmp.Or(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	return cli.Rename(file.Name(), path)
}
