package cli

import (
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
)

// ExpiryFlags are --expiry and --no-expiry of a command that creates a snapshot.
type ExpiryFlags struct {
	expiry string
	never  bool
}

// Register adds the flags to a command.
func (f *ExpiryFlags) Register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.expiry, "expiry", "", "Delete the snapshot at `TIME`: a span such as \"1d 12H\", or a date such as 2030-12-31T00:00:00Z")
	cmd.Flags().BoolVar(&f.never, "no-expiry", false, "Keep the snapshot regardless of snapshots.expiry")
	cmd.MarkFlagsMutuallyExclusive("expiry", "no-expiry")
}

// ExpiresAt returns the expiry that the flags ask for: nil without them, and the zero time for never.
func (f *ExpiryFlags) ExpiresAt(a *App) (*time.Time, error) {
	if f.expiry == "" && !f.never {
		return nil, nil
	}
	at, err := a.ParseExpiry(f.expiry)
	return &at, err
}

// ParseExpiry parses a span from now, or a date in RFC 3339 or DateFormat. The empty text means never: the zero time.
func (a *App) ParseExpiry(text string) (time.Time, error) {
	if warning := api.ExpiryWarning(text, api.UsualSnapshotMonths); warning != "" {
		a.Warnf("%s", warning)
	}
	if at, err := api.Expiry(text, time.Now()); err == nil {
		return at, nil
	}
	for _, layout := range []string{time.RFC3339, DateFormat} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, nil
		}
	}
	return time.Time{}, api.Errorf(api.BadRequest, "Invalid expiry %q", text).
		WithHint("use a span with the units S, M, H, d, w, m and y, such as \"1d 12H\", or a date such as 2030-12-31T00:00:00Z")
}
