package cli

import (
	"context"
	"errors"
	"slices"

	"incusd/api"
	"incusd/client"
)

// RetryOnConflict repeats change if somebody else has changed the same object. change must read the object each time, so
// that the other change is not lost.
func RetryOnConflict(change func() error) error {
	const maxAttempts = 5
	for n := 1; ; n++ {
		if err := change(); n == maxAttempts || !errors.Is(err, api.PreconditionFail) {
			return err
		}
	}
}

// SetServerConfig sets keys of the server's configuration. A key with an empty value is unset. The request has only these
// keys, however many others are set.
func SetServerConfig(ctx context.Context, c *client.Client, values map[string]string) error {
	return c.PatchServer(ctx, api.ServerPut{Config: values}, "")
}

// StorageDrivers returns the storage drivers that work on the server's machine, sorted.
func StorageDrivers(server *api.Server) []string {
	names := NamesOf(server.Environment.StorageSupportedDrivers, func(d api.StorageDriverInfo) string { return d.Name })
	slices.Sort(names)
	return names
}
