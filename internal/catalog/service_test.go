package catalog

import (
	"context"
	"errors"
	"testing"

	"incusd/api"
)

func TestRequestsStopWaitingForAnotherWhenTheirContextEnds(t *testing.T) {
	s := New(Config{})
	unlock, err := s.lockAdmin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, scanErr := s.Scan(ctx, api.RecoverPost{})
	_, importErr := s.Import(ctx, api.RecoverPost{}, nil)
	for _, err := range []error{scanErr, importErr, s.Discard(ctx, "container/1")} {
		if !errors.Is(err, api.InUse) {
			t.Errorf("got %v, want a conflict", err)
		}
	}
}
