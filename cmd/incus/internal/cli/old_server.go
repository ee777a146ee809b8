package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/internal/shared/buildinfo"
)

// oldestSupported is the oldest release of incusd with which every command is safe.
const oldestSupported = "0.5.0"

// buildCheckTimeout bounds the request in explainOldServer, which only refines an existing error.
const buildCheckTimeout = 5 * time.Second

// RefuseOldServer fails with api.VersionTooOld if the server is an incusd before oldestSupported. Incus passes. Only commands
// that could lose data with such a server call it, because a cluster must be inspected and backed up before its upgrade.
func RefuseOldServer(ctx context.Context, c *client.Client) error {
	build, isOlder, err := serverPrecedes(ctx, c, oldestSupported)
	if err != nil || !isOlder {
		return err
	}
	return api.Errorf(api.VersionTooOld, "The server is too old for this command: it runs %s, and %s is required", build, oldestSupported).
		WithHint("upgrade incusd (docs/how-to/upgrade.md), or use the incus command that came with the server")
}

// explainOldServer extends the hint of a refusal with which an older incusd answers a path or a key that it does not know.
// A command that succeeds thus costs no further request.
func (a *App) explainOldServer(ctx context.Context, err error) error {
	refusal, ok := incusdRefusal(err)
	if !ok || a.Conn.Client == nil || !slices.Contains([]api.Reason{api.NotFound, api.NotImplemented, api.ConfigInvalid}, refusal.Reason) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, buildCheckTimeout)
	defer cancel()
	if build, isOlder, _ := serverPrecedes(ctx, a.Conn.Client, buildinfo.Version()); isOlder {
		refusal.Hint += fmt.Sprintf(". The server may also be too old for this command: it runs %s, and this client is %s",
			build, buildinfo.Version())
	}
	return err
}

// incusdRefusal returns the error response of an incusd in err. Only a response has a code, and Incus sends no hint.
func incusdRefusal(err error) (*api.Error, bool) {
	refusal, ok := errors.AsType[*api.Error](err)
	return refusal, ok && refusal.Code != 0 && refusal.Hint != ""
}

// serverPrecedes returns the server's build, and whether it is an incusd of an earlier release than version.
func serverPrecedes(ctx context.Context, c *client.Client, version string) (build string, isOlder bool, err error) {
	build, err = c.Build(ctx)
	_, isIncusd := incusdRefusal(err)
	switch {
	case !isIncusd && (errors.Is(err, api.NotFound) || errors.Is(err, api.NotAuthorized)): // Incus
		return "", false, nil
	case err != nil && !errors.Is(err, api.NotFound): // the first release does not report its build
		return "", false, err
	}
	return cmp.Or(build, "0.1.0"), slices.Compare(releaseOf(build), releaseOf(version)) < 0, nil
}

// releaseOf returns the three numbers of a version. They are zero for a build that does not know its release.
func releaseOf(build string) []int {
	n := make([]int, 3)
	_, _ = fmt.Sscanf(build, "%d.%d.%d", &n[0], &n[1], &n[2])
	return n
}
