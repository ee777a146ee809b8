package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"incusd/api"
	"incusd/internal/shared/buildinfo"
)

// buildCheckTimeout bounds the requests in explainOldServer, which only refine an existing error.
const buildCheckTimeout = 5 * time.Second

// explainOldServer rewrites the error of a command that needs a newer server. Commands therefore need no version check
// of their own, and a command that succeeds costs no further request.
func (a *App) explainOldServer(ctx context.Context, err error) error {
	refusal, ok := errors.AsType[*api.Error](err)
	if !ok || !isFromServer(refusal) || a.Conn.Client == nil || a.RawRequest {
		return err
	}
	unknownCall := isUnknownCall(refusal)
	if !unknownCall && !mayNeedNewerServer(refusal) {
		return err
	}
	who, build, found := a.olderDaemon(ctx)
	switch {
	case !found:
		return err
	case unknownCall:
		return api.Errorf(api.NotImplemented, "The %s is too old for this command: it runs %s, and this client is %s", who, build, buildinfo.Version()).
			WithHint("upgrade incusd on all members; see docs/how-to/upgrade.md")
	}
	return api.AsError(err).WithHint("the %s may be too old for this: it runs %s, and this client is %s. Otherwise: %s",
		who, build, buildinfo.Version(), refusal.Hint)
}

// isFromServer tells a server's refusal from the client's own errors. A response has a code. A failed operation has none,
// so the refusal of an instance's key is recognized by its text.
func isFromServer(e *api.Error) bool {
	return e.Code != 0 || e.Reason == api.ConfigInvalid && strings.Contains(e.Message, "Unknown configuration key")
}

// isUnknownCall reports whether e is the answer of incusd to a path or method that it does not have. All releases give
// their reason's bare text for that, whereas they name a missing object. Incus sends no hint.
func isUnknownCall(e *api.Error) bool {
	return (e.Reason == api.NotFound || e.Reason == api.NotImplemented) && e.Message == e.Reason.Error() && e.Hint != ""
}

// unknownInput matches the messages with which the releases refuse a key, an action or a type that they do not know.
var unknownInput = regexp.MustCompile(`(?i)\bunknown\b|\binvalid (\w+ ){0,2}(option|key) "`)

// mayNeedNewerServer reports whether incusd has refused a feature or a key that a later release may have.
func mayNeedNewerServer(e *api.Error) bool {
	isInvalid := e.Reason == api.BadRequest || e.Reason == api.ConfigInvalid
	return e.Hint != "" && (e.Reason == api.NotImplemented || isInvalid && unknownInput.MatchString(e.Message))
}

// olderDaemon finds a daemon that is older than this client: the server, or else a member to which the server may have
// forwarded the request.
func (a *App) olderDaemon(ctx context.Context) (who, build string, found bool) {
	ctx, cancel := context.WithTimeout(ctx, buildCheckTimeout)
	defer cancel()
	build, err := a.Conn.Client.Build(ctx)
	if err != nil && !isUnknownCall(api.AsError(err)) { // the first release does not report its build
		return "", "", false
	}
	if isOlder(build) {
		return "server", describeBuild(build), true
	}
	health, err := a.Conn.Client.ClusterHealth(ctx)
	if err != nil {
		return "", "", false
	}
	for _, m := range health.Members {
		if m.Build != "" && isOlder(m.Build) {
			return "member " + m.Name, describeBuild(m.Build), true
		}
	}
	return "", "", false
}

// isOlder reports whether build belongs to an earlier release than this client.
func isOlder(build string) bool {
	return slices.Compare(releaseOf(build), releaseOf(buildinfo.Version())) < 0
}

// releaseOf returns the three numbers of a version. They are zero for a build that does not know its release.
func releaseOf(build string) []int {
	n := make([]int, 3)
	_, _ = fmt.Sscanf(build, "%d.%d.%d", &n[0], &n[1], &n[2])
	return n
}

func describeBuild(build string) string {
	if slices.Max(releaseOf(build)) == 0 {
		return "an earlier release"
	}
	return build
}
