// Package kit reads and writes the files of recovery kits. No error of this package contains a value from a file.
package kit

import (
	"cmp"
	"os"
	"path/filepath"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
	"incusd/internal/shared/recoverykit"
)

// ReadEnv reads an env file, or stdin for "-". Any part of the connection may be empty, and all are if path is.
func ReadEnv(a *cli.App, path string) (api.BackupConnection, error) {
	if path == "" {
		return api.BackupConnection{}, nil
	}
	data, err := a.ReadFileLimit(path, recoverykit.MaxSize)
	if err != nil {
		return api.BackupConnection{}, err
	}
	c, err := recoverykit.Parse(data)
	if err != nil {
		return c, api.Errorf(api.BadRequest, "%s: %v", path, err).WithHint("write one variable per line, as in AWS_ACCESS_KEY_ID='VALUE'")
	}
	return c, nil
}

// Read reads a kit, which has a URL and a password.
func Read(a *cli.App, path string) (api.BackupConnection, error) {
	c, err := ReadEnv(a, path)
	if err == nil && (c.URL == "" || c.Password == "") {
		err = api.Errorf(api.BadRequest, "%s is not a recovery kit: it lacks %s or %s",
			path, recoverykit.URLVariable, recoverykit.PasswordVariable).
			WithHint("name the kit that incus backup repo add has written; a new kit needs a file that does not exist")
	}
	return c, err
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
	text, err := recoverykit.Format(name, c)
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
