package api

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
)

func TestEverySocketRestartsTheTimeoutForTheNext(t *testing.T) {
	names := []string{streamControl, "0", "1", "2"}
	const gap = connectTimeout - time.Second
	for count := range len(names) + 1 {
		synctest.Test(t, func(t *testing.T) {
			streams, _ := new(sockets).offer("owner", names...)
			for i, name := range names[:count] {
				time.AfterFunc(time.Duration(i+1)*gap, func() { close(streams[name].there) })
			}
			begun, want := time.Now(), time.Duration(count)*gap
			conns, err := connected(t.Context(), streams)
			ok := err == nil && len(conns) == 3
			if count < len(names) {
				ok, want = errors.Is(err, api.Timeout), want+connectTimeout
			}
			if !ok || time.Since(begun) != want {
				t.Errorf("%d sockets: got %v and %v after %s", count, conns, err, time.Since(begun))
			}
		})
	}
}
