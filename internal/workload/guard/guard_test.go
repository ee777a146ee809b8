package guard

import (
	"crypto/ed25519"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/state/lease"
)

// A fakeHost has one fence per link name. The link "gone" does not exist.
type fakeHost struct {
	booted time.Time
	fences map[string]*fakeFence
	// expiry has the end of each floating address whose lifetime was set; zero for a permanent one.
	expiry map[netip.Addr]time.Time
}

type fakeFence struct {
	deadline lease.Time
	broken   error
}

func (f *fakeFence) Deadline() (lease.Time, error) { return f.deadline, nil }
func (f *fakeFence) Close() error                  { return nil }

func (f *fakeFence) SetDeadline(deadline lease.Time) error {
	if f.broken == nil {
		f.deadline = deadline
	}
	return f.broken
}

func (h *fakeHost) Now() lease.Time      { return time.Since(h.booted) }
func (h *fakeHost) Check() error         { return nil }
func (h *fakeHost) Suspend(string) error { return nil }
func (h *fakeHost) Resume(string) error  { return nil }

func (h *fakeHost) Fence(link Link, deadline lease.Time) (Fence, error) {
	if link.Name == "gone" {
		return nil, syscall.ENODEV
	}
	if h.fences[link.Name] == nil {
		h.fences[link.Name] = &fakeFence{deadline: deadline}
	}
	return h.fences[link.Name], nil
}

func (h *fakeHost) Unfence(link Link) error {
	delete(h.fences, link.Name)
	return nil
}

func (h *fakeHost) SetLifetime(a netip.Addr, lifetime time.Duration, _ bool) error {
	if h.expiry[a] = (time.Time{}); lifetime > 0 {
		h.expiry[a] = time.Now().Add(lifetime.Truncate(time.Second))
	}
	return nil
}

// A fixture is the guard of the member "a", which has armed the lease of "db" with the holder "b".
type fixture struct {
	*Guard
	t        *testing.T
	host     *fakeHost
	key      []byte
	floating map[string][]netip.Addr
	timeout  lease.Timeout
}

var address = netip.MustParseAddr("192.0.2.1")

func withFixture(t *testing.T, run func(b *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		b := &fixture{t: t, host: &fakeHost{time.Now().Add(-time.Hour), map[string]*fakeFence{}, map[netip.Addr]time.Time{}}}
		b.Guard = New(Config{Dir: t.TempDir(), Host: b.host, Log: slog.New(slog.DiscardHandler)})
		b.key, _ = x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)))
		b.floating = map[string][]netip.Addr{"db": {address}}
		if s := b.update(arming("db")); s.Command.Verb != lease.Arm {
			t.Fatalf("arming: %+v", s)
		}
		run(b)
	})
}

func described(id string, row lease.Row) Instance {
	return Instance{ID: id, Row: &row, Links: []Link{{Name: id}}}
}

func arming(id string) Instance {
	i := described(id, lease.Row{Seq: 1, Owner: "a", Holder: "b"})
	i.Arm = true
	return i
}

func (b *fixture) update(i Instance) Status {
	b.t.Helper()
	report, err := b.Update(Update{Member: "a", Key: b.key, Floating: b.floating, Timeout: b.timeout, Instances: []Instance{i}})
	if err != nil {
		b.t.Fatal(err)
	}
	return report[i.ID]
}

// promise runs a round in which the holder promises everything.
func (b *fixture) promise() {
	r, byHolder := b.beginRound()
	b.applyAnswer(r, Renewal{Promise: byHolder["b"]}, Answer{Promised: byHolder["b"]})
}

func (b *fixture) onNetwork(id string) bool {
	f := b.host.fences[id]
	return f == nil || b.host.Now() < f.deadline
}

func TestStalledDiskDelaysArmingButNoRenewal(t *testing.T) {
	withFixture(t, func(b *fixture) {
		stall, write := make(chan struct{}), b.write
		b.write = func(r records) error {
			<-stall
			return write(r)
		}
		for end := time.Now().Add(2 * lease.DefaultTimeout.Term()); time.Now().Before(end); b.promise() {
			begun := time.Now()
			if s := b.update(arming("web")); s.Command.Verb != "" || s.Problem != "" {
				b.t.Fatalf("without a record: %+v", s)
			}
			if time.Since(begun) >= answerTimeout(lease.DefaultTimeout) || !b.onNetwork("db") {
				b.t.Fatalf("the update took %s, and db is on the network: %t", time.Since(begun), b.onNetwork("db"))
			}
		}
		close(stall)
		s := b.update(arming("web"))
		if saved, err := readRecords(b.cfg.Dir); s.Command.Verb != lease.Arm || saved.Leases["web"] != s.Record {
			b.t.Errorf("after the stall: %+v, and the file has %+v (%v)", s, saved, err)
		}
	})
}

func TestFullDiskPreventsArmingButNotDisarming(t *testing.T) {
	withFixture(t, func(b *fixture) {
		b.write = func(records) error { return syscall.ENOSPC }
		if s := b.update(arming("web")); s.Command.Verb != "" || !strings.Contains(s.Problem, "no space") {
			b.t.Errorf("arming: %+v", s)
		}
		b.update(described("db", lease.Row{Seq: 3, Owner: "a", Holder: "b"}))
		if time.Sleep(lease.DefaultTimeout.Term()); !b.onNetwork("db") {
			b.t.Error("the disarmed instance is fenced")
		}
	})
}

func TestLinkThatHasVanishedIsNoProblem(t *testing.T) {
	withFixture(t, func(b *fixture) {
		if s := b.update(arming("gone")); s.Command.Verb != lease.Arm {
			b.t.Errorf("%+v", s)
		}
	})
}

// An owner that was partitioned after it saw a claim describes the instance in every pass.
func TestFloatingAddressExpiresWithAClaimedLease(t *testing.T) {
	withFixture(t, func(b *fixture) {
		takeover := time.Now().Add(lease.DefaultTimeout.Wait())
		for ; time.Now().Before(takeover); time.Sleep(500 * time.Millisecond) {
			b.update(described("db", lease.Row{Seq: 3, Owner: "a", Holder: "b", Armed: true, Claimed: true}))
		}
		if expiry := b.host.expiry[address]; expiry.IsZero() || !expiry.Before(takeover) {
			b.t.Errorf("the address expires at %v, and the takeover is at %v", expiry, takeover)
		}
	})
}

func TestFloatingAddressLastsAsLongAsTheLease(t *testing.T) {
	withFixture(t, func(b *fixture) {
		time.Sleep(time.Second)
		end := time.Now().Add(lease.DefaultTimeout.Term())
		r, byHolder := b.beginRound()
		time.Sleep(10 * time.Millisecond)
		b.applyAnswer(r, Renewal{Promise: byHolder["b"]}, Answer{Promised: byHolder["b"]})
		if expiry := b.host.expiry[address]; expiry.Before(end) {
			b.t.Errorf("the address expires at %v, and the lease at %v", expiry, end)
		}
	})
}

func TestFloatingAddressBecomesPermanentOnlyIfItStaysOnTheHost(t *testing.T) {
	for _, stays := range []bool{true, false} {
		withFixture(t, func(b *fixture) {
			if b.floating = nil; stays {
				b.floating = map[string][]netip.Addr{"plain": {address}}
			}
			b.update(described("db", lease.Row{Seq: 3, Owner: "b", Holder: "a"}))
			if permanent := b.host.expiry[address].IsZero(); permanent != stays {
				b.t.Errorf("it stays: %t, and is permanent: %t", stays, permanent)
			}
		})
	}
}

// shorten lowers the timeout to the minimum, and describes the armed row of db.
func (b *fixture) shorten() Status {
	b.timeout = lease.MinTimeout
	i := described("db", lease.Row{Seq: 2, Owner: "a", Holder: "b", Armed: true})
	i.Shorten = true
	return b.update(i)
}

func TestShorterTimeoutIsProposedOnlyWhenTheHostObeysIt(t *testing.T) {
	for name, c := range map[string]struct {
		prepare  func(b *fixture)
		proposed bool
	}{
		"same guard":   {func(*fixture) {}, true},
		"new guard":    {func(b *fixture) { b.Guard = New(b.cfg) }, true},
		"full disk":    {func(b *fixture) { b.write = func(records) error { return syscall.ENOSPC } }, false},
		"broken fence": {func(b *fixture) { b.host.fences["db"].broken = syscall.EBADF }, false},
	} {
		withFixture(t, func(b *fixture) {
			c.prepare(b)
			s := b.shorten()
			if proposed := s.Command == (lease.Command{Verb: lease.Shorten, Seq: 2, Timeout: lease.MinTimeout}); proposed != c.proposed {
				b.t.Fatalf("%s: %+v", name, s)
			}
			if !b.onNetwork("db") {
				b.t.Errorf("%s: the change has closed the fence", name)
			}
			end := time.Now().Add(lease.MinTimeout.Term())
			time.Sleep(time.Until(end))
			if c.proposed && (b.onNetwork("db") || b.host.expiry[address].After(end.Add(time.Second))) {
				b.t.Errorf("%s: the fence or the floating address outlasts the shorter lease", name)
			}
		})
	}
}
