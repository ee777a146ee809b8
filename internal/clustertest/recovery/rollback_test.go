package recovery_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/clustertest"
	"incusd/internal/clustertest/fixture"
)

// An old image of one member takes back what was acknowledged. Whoever had it finds out, and follows
// the others without a human.
func TestMemberFollowsAClusterThatHasForgotten(t *testing.T) { fixture.Virtual(t, followForgetful) }

func followForgetful(t *testing.T) {
	c := clustertest.New(t, 3)
	one, two, three := c.Servers()[0], c.Servers()[1], c.Servers()[2]
	c.Eventually("three voters", func() error { return unless(len(one.Voters()) == 3, "not yet") })
	two.Stop()
	night := filepath.Join(t.TempDir(), "night")
	if err := os.CopyFS(night, os.DirFS(filepath.Join(two.Dir(), "database"))); err != nil {
		t.Fatal(err)
	}
	two.MustStart()
	c.Eventually("two is back", func() error {
		m, _ := one.View().MemberByName(two.Host)
		return unless(!m.Stopping && len(one.Voters()) == 3, "not yet")
	})
	three.Kill()
	set := func(s *clustertest.Server, key string) {
		t.Helper()
		c.Eventually("a change", func() error {
			return s.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: map[string]string{key: "yes"}}, nil)
		})
	}
	set(one, "user.paid")
	one.Kill()
	two.Kill()
	fixture.Must(t, errors.Join(os.RemoveAll(filepath.Join(two.Dir(), "database")),
		os.CopyFS(filepath.Join(two.Dir(), "database"), os.DirFS(night))))
	two.MustStart()
	three.MustStart()
	set(two, "user.b")
	one.MustStart()
	c.Eventually("one follows", func() error {
		ctx, cancel := context.WithTimeout(c.Context(), time.Second)
		defer cancel()
		var got api.Server
		if err := one.Do(ctx, "GET", "/1.0", nil, &got); err != nil {
			return err
		}
		return unless(got.Config["user.paid"] == "" && got.Config["user.b"] == "yes", "it has another truth")
	})
	c.RequireConverged()
}

func unless(ok bool, what string) error {
	if ok {
		return nil
	}
	return errors.New(what)
}

// Only a part of a member's files is older than the rest.
func TestOlderCopyOfTheReplicaIsRefused(t *testing.T) {
	c := clustertest.New(t, 1)
	one := c.Servers()[0]
	one.Stop()
	night, global := filepath.Join(t.TempDir(), "night"), filepath.Join(one.Dir(), "database", "global")
	if err := os.CopyFS(night, os.DirFS(global)); err != nil {
		t.Fatal(err)
	}
	one.MustStart()
	if err := one.Do(c.Context(), "PATCH", "/1.0", api.ServerPut{Config: map[string]string{"user.x": "1"}}, nil); err != nil {
		t.Fatal(err)
	}
	one.Stop()
	if err := errors.Join(os.RemoveAll(global), os.CopyFS(global, os.DirFS(night))); err != nil {
		t.Fatal(err)
	}
	if err := one.Start(); !errors.Is(err, api.StoreDamaged) || !strings.Contains(err.Error(), "it was replaced by an older copy") {
		t.Errorf("it started: %v", err)
	}
}
