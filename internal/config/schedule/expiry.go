package schedule

import (
	"fmt"
	"time"

	"incusd/api"
)

// Expiry returns when a snapshot that is created now expires by its parent's keys; zero for never. Beside a schedule,
// snapshots.expiry is the retention of that schedule, and does not apply to a manual snapshot.
func Expiry(keys map[string]string, manual bool, now time.Time) (time.Time, error) {
	key := "snapshots.expiry"
	if manual && (keys[key+".manual"] != "" || keys["snapshots.schedule"] != "") {
		key += ".manual"
	}
	at, err := api.Expiry(keys[key], now)
	if err != nil {
		return time.Time{}, fmt.Errorf("%s: %w", key, err)
	}
	if at.Equal(now) { // "0d" disables an inherited expiry, and must not delete the snapshot at once
		return time.Time{}, nil
	}
	return at, nil
}
