// Package recoverykit defines the text of recovery kits. A kit has all that is needed to open a backup repository: its URL, its
// password and the credentials of its server. It is an env file, so a shell can load it for restic.
//
// No error of this package contains a value from a kit.
package recoverykit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"incusd/api"
	"incusd/internal/shared/textfmt"
)

// The variables that every kit has.
const (
	URLVariable      = "RESTIC_REPOSITORY"
	PasswordVariable = "RESTIC_PASSWORD"
)

// MaxSize bounds a kit or an env file, in bytes.
const MaxSize = 64 << 10

// Parse reads a kit or another env file. Any part of the connection may be empty.
func Parse(data []byte) (api.BackupConnection, error) {
	variables, err := parseEnv(data)
	c := api.BackupConnection{URL: variables[URLVariable], Password: variables[PasswordVariable], Environment: variables}
	delete(variables, URLVariable)
	delete(variables, PasswordVariable)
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
	fmt.Fprintf(&text, "%s=%s\n%s=%s\n", URLVariable, textfmt.ShellQuote(c.URL), PasswordVariable, textfmt.ShellQuote(c.Password))
	for _, variable := range slices.Sorted(maps.Keys(c.Environment)) {
		fmt.Fprintf(&text, "%s=%s\n", variable, textfmt.ShellQuote(c.Environment[variable]))
	}
	return []byte(text.String()), nil
}
