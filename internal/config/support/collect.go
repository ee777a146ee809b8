package support

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// maxWarnings bounds the warnings of one request, which are sent as headers.
const maxWarnings = 20

type collectorKey struct{}

type collector struct {
	mu       sync.Mutex
	warnings []string
}

// Collect returns a context for one request, and a function that returns what Warn has added to it.
func Collect(ctx context.Context) (context.Context, func() []string) {
	c := &collector{}
	return context.WithValue(ctx, collectorKey{}, c), func() []string {
		c.mu.Lock()
		defer c.mu.Unlock()
		return slices.Clone(c.warnings)
	}
}

// Warn adds warnings to the response of ctx's request. A retried change may add the same ones again.
func Warn(ctx context.Context, warnings []string) {
	c, ok := ctx.Value(collectorKey{}).(*collector)
	if !ok {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, warning := range warnings {
		switch {
		case slices.Contains(c.warnings, warning):
		case len(c.warnings) < maxWarnings:
			c.warnings = append(c.warnings, warning)
		case len(c.warnings) == maxWarnings:
			c.warnings = append(c.warnings, "More settings are unsupported; see docs/reference/unsupported.md")
		}
	}
}

// Cause returns the text of an error as part of a warning: short, and in printable ASCII, as an HTTP header requires.
func Cause(err error) string {
	quoted := fmt.Sprintf("%+.300q", err)
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}
