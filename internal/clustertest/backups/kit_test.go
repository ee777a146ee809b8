package backups_test

import (
	"errors"
	"strconv"
	"strings"
	"sync"
	"testing"

	"incusd/api"
	"incusd/internal/clustertest/fixture"
)

func (c *cluster) confirmKit() error {
	kit, err := c.api.RecoveryKit(c.Context(), "offsite")
	if err != nil {
		return err
	}
	return c.api.ConfirmRecoveryKit(c.Context(), "offsite", kit)
}

func TestKitIsNotConfirmedAcrossAChangeOfTheConnection(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for round := range 30 {
			kit, err := c.api.RecoveryKit(c.Context(), "offsite")
			c.must(err)
			var confirmations sync.WaitGroup
			for range 8 {
				confirmations.Go(func() {
					if err := c.api.ConfirmRecoveryKit(c.Context(), "offsite", kit); err != nil && !errors.Is(err, api.BadRequest) {
						t.Error(err)
					}
				})
			}
			keys := api.BackupConnection{Environment: map[string]string{"RESTIC_REST_PASSWORD": strconv.Itoa(round)}}
			c.must(c.api.ConnectBackupRepository(c.Context(), "offsite", keys))
			confirmations.Wait()
			r, _, err := c.api.BackupRepository(c.Context(), "offsite")
			c.must(err)
			if r.KitConfirmed {
				t.Fatalf("round %d: the kit with the former credentials is confirmed", round)
			}
		}
	})
}

func TestOnlyTheCurrentKitIsConfirmed(t *testing.T) {
	fixture.Virtual(t, func(t *testing.T) {
		c := newCluster(t, 1)
		isConfirmed := func() bool {
			r, _, err := c.api.BackupRepository(c.Context(), "offsite")
			c.must(err)
			return r.KitConfirmed
		}
		text, err := c.api.RecoveryKit(c.Context(), "offsite")
		c.must(err)
		kit := string(text)
		for _, wrong := range []string{
			"", "not a kit", kit + "AWS_ACCESS_KEY_ID=other\n",
			strings.Replace(kit, "RESTIC_PASSWORD='", "RESTIC_PASSWORD='x", 1),
			strings.Replace(kit, "RESTIC_REPOSITORY='", "RESTIC_REPOSITORY='/x", 1),
		} {
			if err := c.api.ConfirmRecoveryKit(c.Context(), "offsite", []byte(wrong)); !errors.Is(err, api.BadRequest) || isConfirmed() {
				t.Errorf("%q: %v", wrong, err)
			}
		}
		if err := c.api.SetBackupRepositoryState(c.Context(), "offsite", api.RepositoryConfirm); err == nil || isConfirmed() {
			t.Errorf("a confirmation without a kit: %v", err)
		}
		c.must(c.api.ConfirmRecoveryKit(c.Context(), "offsite", []byte("\uFEFF"+strings.ReplaceAll(kit, "\n", "\r\n"))))
		if !isConfirmed() {
			t.Error("the kit is not confirmed")
		}
	})
}
