package images

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

// join adds an active member.
func (c *cluster) join(n int) {
	c.t.Helper()
	id, name := fmt.Sprintf("id%d", n), fmt.Sprintf("node%d", n)
	c.must(state.KindTokenIssue, state.TokenIssue{Token: state.Token{
		Hash: id, Secret: "s", Name: name, Operation: id, Issuer: "id1", Fingerprint: "f", Addresses: []string{"a"}, CreatedAt: time.Now(), ExpiresAt: time.Now().Add(time.Hour),
	}})
	c.must(state.KindTokenClaim, state.TokenClaim{Hash: id, Name: name, Fingerprint: "fp" + id, Certificate: "cert" + id, Proved: true})
	c.must(state.KindMemberAdmit, state.MemberAdmit{ID: id, Fingerprint: "fp" + id, Name: name, Address: name + ":1", Architecture: "x86_64", CommandVersion: state.CommandVersion})
	c.must(state.KindMemberActivate, state.MemberActivate{ID: id})
}

func newClusterOf(t *testing.T, n int) *cluster {
	c := newCluster(t)
	c.must(state.KindClusterEnable, state.ClusterEnable{MemberID: "id1", Name: "node1", Address: "node1:1", Certificate: "cert", Key: "key"})
	for i := 2; i <= n; i++ {
		c.join(i)
	}
	return c
}

func TestEnoughMembersCopyAnImage(t *testing.T) {
	c := newClusterOf(t, 5)
	m := c.member("id1")
	choosing := func(image string) (ids []string) {
		for i := range 5 {
			id := fmt.Sprintf("id%d", i+1)
			if slices.Contains(missingCopies(m.Local(), id), image) {
				ids = append(ids, id)
			}
		}
		return ids
	}
	chosen := map[string]bool{}
	for _, digit := range strings.Split("0123456789abcdef", "") {
		image := strings.Repeat(digit, 64)
		c.must(state.KindImageCreate, state.ImageCreate{Image: state.Image{Project: "default", Fingerprint: image}, MemberID: "id1"})
		ids := choosing(image)
		if len(ids) != 2 || slices.Contains(ids, "id1") {
			t.Errorf("%s is copied by %q", digit, ids)
		}
		for _, id := range ids {
			chosen[id] = true
		}
	}
	if len(chosen) != 4 {
		t.Errorf("all images go to %v", slices.Sorted(maps.Keys(chosen)))
	}
	image := strings.Repeat("a", 64)
	first := choosing(image)
	c.must(state.KindImageFiles, state.ImageFiles{MemberID: first[0], Has: []string{image}})
	if ids := choosing(image); !slices.Equal(ids, first[1:]) {
		t.Errorf("after one copy the others are %q, want %q", ids, first[1:])
	}
	c.must(state.KindMemberLiveness, state.MemberLiveness{Changes: []state.LivenessChange{{ID: first[1], Offline: true, Since: time.Now()}}})
	if ids := choosing(image); len(ids) != 1 || ids[0] == first[1] {
		t.Errorf("in place of %s, which is offline, it is copied by %q", first[1], ids)
	}
	for value, want := range map[string]int{"1": 0, "-1": 2} { // two have it, and one of the others is offline
		c.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{copiesKey: value}})
		if ids := choosing(image); len(ids) != want {
			t.Errorf("with %s it is copied by %q", value, ids)
		}
	}
}

func TestMemberCopiesWhatOthersHave(t *testing.T) {
	c := newCluster(t)
	one := c.member("id1")
	address, transport := one.serving()
	c.must(state.KindClusterEnable, state.ClusterEnable{MemberID: "id1", Name: "node1", Address: address, Certificate: "cert", Key: "key"})
	c.join(2)
	two := c.member("id2")
	two.cfg.Peer = func(*state.Member) http.RoundTripper { return transport }
	fingerprint := one.mustAdd("", tarOf(t, tiny()...))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	ended := make(chan struct{})
	go func() { defer close(ended); two.Run(ctx) }()
	for view := one.Local(); len(view.ImageHolders(fingerprint)) != 2 && ctx.Err() == nil; view = one.Local() {
		select {
		case <-view.WatchEntities():
		case <-ctx.Done():
			t.Error("it was not copied")
		}
	}
	cancel()
	<-ended
}

func TestImagesThatNobodyUsesExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t).member("id1")
		const day = 24 * time.Hour
		for digit, i := range map[string]state.Image{
			"a": {Cached: true, UploadedAt: time.Now()},
			"b": {UploadedAt: time.Now()}, // somebody asked for it
			"c": {Cached: true, UploadedAt: time.Now(), LastUsedAt: time.Now().Add(5 * day)},
		} {
			i.Project, i.Fingerprint = api.DefaultProject, strings.Repeat(digit, 64)
			m.must(state.KindImageCreate, state.ImageCreate{Image: i, MemberID: "id1"})
		}
		left := func() (digits string) {
			m.expire(t.Context(), m.Local())
			for _, i := range m.Local().Images() {
				digits += i.Fingerprint[:1]
			}
			return digits
		}
		for _, step := range []struct {
			pause time.Duration
			want  string
		}{{9 * day, "abc"}, {2 * day, "bc"}, {5 * day, "b"}, {100 * day, "b"}} {
			time.Sleep(step.pause)
			if got := left(); got != step.want {
				t.Errorf("after %v more there are %q, want %q", step.pause, got, step.want)
			}
		}
	})
}

func TestUseOfAnImageIsNoted(t *testing.T) {
	m := newCluster(t).member("id1")
	source := api.InstanceSource{Fingerprint: m.mustAdd("", tarOf(t, tiny()...))}
	for range 2 {
		if _, err := m.resolve(api.DefaultProject, source); err != nil {
			t.Fatal(err)
		}
	}
	index := m.index
	if _, err := m.resolve(api.DefaultProject, source); err != nil || m.index != index {
		t.Errorf("each use is written to the log: %v", err)
	}
	if i, err := Find(m.Local(), api.DefaultProject, source.Fingerprint); err != nil || i.LastUsedAt.IsZero() {
		t.Errorf("it was used at %v, %v", i.LastUsedAt, err)
	}
}

func TestReplicationFollowsTheSettingAndBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newClusterOf(t, 2).member("id2")
		var attempts atomic.Int32
		m.cfg.Peer = func(*state.Member) http.RoundTripper { attempts.Add(1); return unreachable{} }
		expect := func(when string, want int32) {
			t.Helper()
			synctest.Wait()
			if got := attempts.Swap(0); got != want {
				t.Errorf("%s: %d attempts, want %d", when, got, want)
			}
		}
		create := func(digit string) {
			m.must(state.KindImageCreate, state.ImageCreate{Image: state.Image{Project: "default", Fingerprint: strings.Repeat(digit, 64)}, MemberID: "id1"})
		}
		m.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{copiesKey: "1"}})
		create("a")
		go m.upkeep(t.Context())
		expect("one replica wanted", 0)
		m.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{copiesKey: "2"}})
		expect("two replicas wanted", 1)
		create("b")
		expect("a second image", 1)
		time.Sleep(retryInterval)
		expect("first retry", 2)
		time.Sleep(retryInterval)
		expect("within the doubled delay", 0)
	})
}
