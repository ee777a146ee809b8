// Package wait provides a delay that a context cancels.
package wait

import (
	"context"
	"time"
)

// Sleep waits for d, and reports whether that has passed before ctx ended.
func Sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
