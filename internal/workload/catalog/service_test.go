package catalog

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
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

// A leaderlessStore answers no read.
type leaderlessStore struct{ controller.Store }

func (leaderlessStore) Read(ctx context.Context) (*raftstore.View, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestReportStopsWaitingForAnotherWhenItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{Env: controller.Env{Store: leaderlessStore{}}})
		go s.reportUnknown(t.Context())
		synctest.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if begun := time.Now(); s.reportUnknown(ctx) || time.Since(begun) != time.Second {
			t.Errorf("the report has succeeded, or taken %v", time.Since(begun))
		}
	})
}
