package images

import (
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

func (m *member) only(t *testing.T) *state.Image {
	t.Helper()
	all := m.Local().Images()
	if len(all) != 1 {
		t.Fatalf("there are %d images", len(all))
	}
	return all[0]
}

func TestRefreshPutsTheNewerBuildInThePlaceOfTheOld(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	first := s.publish(t, "20260101", "one")
	from := Source{ImageSource: state.ImageSource{Server: s.URL, Protocol: protocolStreams, Certificate: s.source("").Certificate, Alias: "tiny"}}
	if _, err := m.Download(t.Context(), from, Wanted{Project: "default", Aliases: []string{"mine"}, Properties: map[string]string{"note": "n"}}, nil, func(string) {}); err != nil {
		t.Fatal(err)
	}
	refresh := func(image string) (bool, error) {
		return m.Refresh(t.Context(), "default", image, nil, func(string) {})
	}
	if refreshed, err := refresh(first[:8]); err != nil || refreshed {
		t.Errorf("without a newer build: %v, %v", refreshed, err)
	}
	second := s.publish(t, "20260102", "two")
	s.act(func(w http.ResponseWriter, r *http.Request, _ []byte) bool {
		if isRoot(r) {
			w.WriteHeader(http.StatusForbidden)
		}
		return isRoot(r)
	})
	if _, err := refresh(first); !errors.Is(err, api.Unavailable) || !strings.HasPrefix(err.Error(), `Failed to update image "`+first+`" in project "default": Unable to fetch`) {
		t.Errorf("without the files: %v", err)
	}
	if found, err := m.unpack(first); err != nil || found["rootfs/motd"] != "one" {
		t.Errorf("the old image cannot be used any more: %q, %v", found, err)
	}
	s.act(nil)
	if refreshed, err := refresh(first); err != nil || !refreshed {
		t.Fatalf("with a newer build: %v, %v", refreshed, err)
	}
	if i := m.only(t); i.Fingerprint != second || i.Properties["serial"] != "20260102" || i.Properties["note"] != "n" || len(m.Local().AliasesOf(i)) != 1 {
		t.Errorf("it is %+v", i)
	}
	if _, err := refresh(first); !errors.Is(err, api.NotFound) {
		t.Errorf("the old one: %v", err)
	}
	uploaded := m.mustAdd("", tarOf(t, tiny()...))
	if _, err := refresh(uploaded); err == nil || !strings.HasSuffix(err.Error(), ": Image source not found") {
		t.Errorf("an upload: %v", err)
	}
}

func TestImagesAreKeptUpToDateByTheLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newImageServer(t), newCluster(t).member("id1")
		s.inMemory(m)
		first := s.publish(t, "20260101", "one")
		row, err := m.resolve("default", s.source("tiny"))
		if err != nil || !row.AutoUpdate || !row.Cached {
			t.Fatalf("it is %+v, %v", row, err)
		}
		var ahead atomic.Int64 // hours
		m.cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load()) * time.Hour) }
		go m.keepUpdated(t.Context())
		second := s.publish(t, "20260102", "two")
		time.Sleep(24 * time.Hour)
		if i := m.only(t); i.Fingerprint != first {
			t.Fatal("a follower has replaced it")
		}
		// An instance is made from what is here, without asking the server.
		s.requests()
		if row, err := m.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != first || s.requests() != "" {
			t.Errorf("an instance gets %+v, %v", row, err)
		}
		m.leads.Store(true)
		time.Sleep(upkeepInterval)
		synctest.Wait()
		if i := m.only(t); i.Fingerprint != second || !i.Cached || !i.AutoUpdate {
			t.Fatalf("it is %+v", i)
		}
		s.requests()
		ahead.Store(1000) // a wrong clock does not make it ask more often
		time.Sleep(5 * time.Hour)
		if asked := s.requests(); asked != "" {
			t.Errorf("within six hours the server was asked for %s", asked)
		}
		m.must(state.KindConfigSet, state.ConfigSet{Set: map[string]string{updateKey: "0"}})
		third := s.publish(t, "20260103", "three")
		time.Sleep(24 * time.Hour)
		if i := m.only(t); i.Fingerprint != second {
			t.Error("it was replaced although updates are switched off")
		}
		if row, err := m.resolve("default", s.source("tiny")); err != nil || row.Fingerprint != third {
			t.Errorf("without updates an instance gets %+v, %v", row, err)
		}
	})
}

func TestImageThatIsReplacedStaysUntilTheInstanceHasIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t).member("id1")
		image := m.mustAdd("", tarOf(t, tiny()...))
		settle := func() {
			if err := m.reconcile(t.Context(), m.Local()); err != nil && !errors.Is(err, errPinned) {
				t.Fatal(err)
			}
		}
		if _, err := m.resolve("default", api.InstanceSource{Fingerprint: image}); err != nil {
			t.Fatal(err)
		}
		if err := m.Delete(t.Context(), "default", image, nil); err != nil {
			t.Fatal(err)
		}
		settle()
		if found, err := m.unpack(image); err != nil || found["rootfs/bin/sh"] != "shell" {
			t.Errorf("the instance gets %q, %v", found, err)
		}
		settle()
		m.requireEmpty()
	})
}

func TestExpiredPinIsDroppedWithItsImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t).member("id1")
		image := m.mustAdd("", tarOf(t, tiny()...))
		if _, err := m.resolve("default", api.InstanceSource{Fingerprint: image}); err != nil {
			t.Fatal(err)
		}
		if err := m.Delete(t.Context(), "default", image, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pinDuration)
		if err := m.reconcile(t.Context(), m.Local()); err != nil {
			t.Fatal(err)
		}
		m.requireEmpty()
		if left := m.pinned.IDs(); len(left) > 0 {
			t.Errorf("pins are left: %v", left)
		}
	})
}

func TestWrongClockDeletesNoImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, 3)
		m := c.member("id1")
		m.must(state.KindImageCreate, state.ImageCreate{Image: state.Image{Project: "default", Fingerprint: strings.Repeat("a", 64), Cached: true, UploadedAt: time.Now()}, MemberID: "id1"})
		ahead := map[string]time.Duration{}
		m.cfg.Peer = func(o *state.Member) http.RoundTripper {
			return answering(func(*http.Request) (*http.Response, error) {
				offset, ok := ahead[o.ID]
				if !ok {
					return nil, errors.New("it does not answer")
				}
				return &http.Response{Body: http.NoBody, Header: http.Header{"Date": {m.cfg.Now().Add(offset).UTC().Format(http.TimeFormat)}}}, nil
			})
		}
		m.cfg.Now = func() time.Time { return time.Now().Add(11 * 24 * time.Hour) }
		left := func() int {
			m.expire(t.Context(), m.Local())
			return len(m.Local().Images())
		}
		ahead["id2"] = -11 * 24 * time.Hour
		if left() != 1 {
			t.Error("a clock that the only other member has not, deletes an image")
		}
		ahead["id3"] = time.Second
		if left() != 0 {
			t.Error("the image stays although one of two other members has the same time")
		}
	})
}

type answering func(*http.Request) (*http.Response, error)

func (f answering) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func TestImageComesFromItsServerAgainIfNoMemberCanGiveIt(t *testing.T) {
	s, m := serveImages(t), newCluster(t).member("id1")
	s.publish(t, "20260101", "one")
	row, err := m.resolve("default", s.source("tiny"))
	if err != nil {
		t.Fatal(err)
	}
	if err := m.remove(row.Fingerprint); err != nil {
		t.Fatal(err)
	}
	if found, err := m.unpack(row.Fingerprint); err != nil || found["rootfs/motd"] != "one" {
		t.Errorf("it has %q, %v", found, err)
	}
}
