package resolve

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
)

const (
	address = "member.test:8443"
	// These are IP addresses, named for what happens there.
	first, second, silent, otherServer, closed, refusing = "192.0.2.1", "192.0.2.2", "192.0.2.0", "192.0.2.3", "192.0.2.4", "192.0.2.5"
	openTimeout                                          = 2 * time.Second
)

// A world is a resolver and the servers behind its answers.
type world struct {
	*Cache
	t *testing.T

	mu     sync.Mutex
	answer string // IP addresses; "" for an unknown name
	delay  time.Duration
	// acts has addresses that behave like another one.
	acts  map[string]string
	local []string
	conns atomic.Int64
}

func inWorld(t *testing.T, answer string, test func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, answer: answer, acts: map[string]string{}}
		w.Cache = NewCache(CacheConfig{Lookup: w.lookup, File: filepath.Join(t.TempDir(), "names.json"), Interfaces: w.interfaces})
		test(w)
		time.Sleep(queryTimeout)
		synctest.Wait()
		if n := w.conns.Load(); n != 0 {
			t.Errorf("%d connections are left open", n)
		}
	})
}

func (w *world) set(change func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	change()
}

func (w *world) lookup(ctx context.Context, name string) ([]netip.Addr, error) {
	w.mu.Lock()
	answer, delay := w.answer, w.delay
	w.mu.Unlock()
	if !wait.Sleep(ctx, delay) || answer == "" {
		return nil, &net.DNSError{Name: name, Err: "no answer"}
	}
	return collect.Map(strings.Fields(answer), netip.MustParseAddr), nil
}

func (w *world) interfaces() ([]net.Addr, error) {
	return collect.Map(w.local, func(ip string) net.Addr { return &net.IPNet{IP: net.ParseIP(ip), Mask: net.CIDRMask(120, 128)} }), nil
}

type conn struct {
	net.Conn
	ip string
	w  *world
}

func (c *conn) Close() error {
	c.w.conns.Add(-1)
	return nil
}

type refusal struct{ error }

func (refusal) Authenticated() bool { return true }

func (w *world) open(ctx context.Context, address string) (*conn, error) {
	ip, _, _ := net.SplitHostPort(address)
	var acts string
	w.set(func() { acts = w.acts[ip] })
	switch {
	case ip == silent || acts == silent:
		wait.Sleep(ctx, openTimeout)
		return nil, os.ErrDeadlineExceeded
	case ip == otherServer || acts == otherServer:
		return nil, errors.New("another certificate")
	case ip == closed || acts == closed:
		return nil, syscall.ECONNREFUSED
	case ip == refusing:
		return nil, refusal{errors.New("not a member")}
	case acts == "slow":
		time.Sleep(time.Second) // its handshake ends although it was canceled
	}
	w.conns.Add(1)
	return &conn{ip: ip, w: w}, nil
}

// reaches requires a connection to an IP address, within a time.
func (w *world) reaches(ip string, within time.Duration) {
	w.t.Helper()
	began := time.Now()
	c, err := Connect(w.t.Context(), w.Cache, address, w.open)
	if err != nil {
		w.t.Fatalf("connect: %v, want %s", err, ip)
	}
	c.Close()
	if took := time.Since(began); c.ip != ip || took > within {
		w.t.Fatalf("reached %s in %s, want %s within %s", c.ip, took, ip, within)
	}
}

func (w *world) resolves(want string) {
	w.t.Helper()
	began := time.Now()
	found, err := w.Lookup(w.t.Context(), Name(address))
	if got := fmt.Sprint(found); err != nil || got != "["+want+"]" || time.Since(began) > queryGrace {
		w.t.Fatalf("lookup: %s, %v after %s; want %s", got, err, time.Since(began), want)
	}
}

// faults are the ways in which a resolver fails.
func faults() map[string]func(*world) {
	return map[string]func(*world){
		"dead":           func(w *world) { w.delay = time.Hour },
		"slow":           func(w *world) { w.delay = 5 * time.Second },
		"unknown name":   func(w *world) { w.answer = "" },
		"silent address": func(w *world) { w.answer = silent },
		"another server": func(w *world) { w.answer = otherServer },
	}
}

// restart replaces the cache by one that has only the file.
func (w *world) restart() {
	ctx, cancel := context.WithCancel(w.t.Context())
	go w.Run(ctx)
	synctest.Wait()
	cancel()
	w.Cache = NewCache(w.cfg)
	if err := w.Load(); err != nil {
		w.t.Fatal(err)
	}
}

func TestReachedMemberNeedsNoResolver(t *testing.T) {
	for name, fault := range faults() {
		t.Run(name, func(t *testing.T) {
			inWorld(t, first, func(w *world) {
				w.reaches(first, 0)
				w.set(func() { fault(w) })
				Follow(w.t.Context(), w.Cache, address, w.open)
				w.restart()
				w.reaches(first, 0)
				w.resolves(first)

				w.set(func() { w.acts[first] = closed })
				if _, err := Connect(w.t.Context(), w.Cache, address, w.open); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("a stopped member fails with %v", err)
				}
				w.set(func() { clear(w.acts) })
				w.reaches(first, 0)
			})
		})
	}
}

func TestSlowResolverDoesNotDelayAFailure(t *testing.T) {
	inWorld(t, first, func(w *world) {
		w.reaches(first, 0)
		w.set(func() { w.delay, w.answer, w.acts[first] = 5*time.Second, second, closed })
		began := time.Now()
		if _, err := Connect(w.t.Context(), w.Cache, address, w.open); err == nil || time.Since(began) > queryGrace {
			t.Errorf("%v after %s", err, time.Since(began))
		}
		time.Sleep(6 * time.Second)
		w.reaches(second, queryGrace)
	})
}

func TestNewAddressIsFollowed(t *testing.T) {
	for _, old := range []string{silent, otherServer, closed} {
		inWorld(t, first, func(w *world) {
			w.reaches(first, 0)
			w.set(func() { w.answer, w.acts[first] = second, old })
			w.reaches(second, attemptDelay)
			w.set(func() { w.answer = "" })
			w.reaches(second, 0)
		})
	}
}

func TestFollowLeavesAnAddressThatStillWorks(t *testing.T) {
	inWorld(t, first, func(w *world) {
		w.reaches(first, 0)
		w.set(func() { w.answer = second })
		Follow(w.t.Context(), w.Cache, address, w.open)
		w.reaches(second, 0)
	})
}

func TestBadAddressesOfANameAreSkipped(t *testing.T) {
	inWorld(t, strings.Join([]string{silent, first, second}, " "), func(w *world) {
		w.acts[first] = "slow"
		w.reaches(second, 2*attemptDelay)
		w.reaches(second, 0)
	})
	inWorld(t, silent+" "+first, func(w *world) {
		dial := w.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return w.open(ctx, address) })
		began := time.Now()
		c, err := dial(w.t.Context(), "tcp", address)
		if err != nil || time.Since(began) > attemptDelay {
			t.Fatalf("%v after %s", err, time.Since(began))
		}
		c.Close()
		if ip := w.Verified(address); ip.IsValid() {
			t.Errorf("a connection without a handshake has verified %s", ip)
		}
	})
}

func TestRefusalByTheMemberVerifiesItsAddress(t *testing.T) {
	inWorld(t, closed+" "+refusing, func(w *world) {
		if _, err := Connect(w.t.Context(), w.Cache, address, w.open); !errors.As(err, new(refusal)) || w.Verified(address).String() != refusing {
			t.Errorf("%v, verified %s", err, w.Verified(address))
		}
	})
}

func TestSuggestionIsTheLastCandidate(t *testing.T) {
	inWorld(t, first, func(w *world) {
		w.Suggest(address, netip.MustParseAddr(second))
		w.reaches(first, 0)
	})
	inWorld(t, "", func(w *world) {
		w.delay = time.Hour
		ctx, cancel := context.WithTimeout(w.t.Context(), time.Second)
		defer cancel()
		if _, err := Connect(ctx, w.Cache, address, w.open); !errors.As(err, new(*net.DNSError)) {
			t.Errorf("a name without an address fails with %v", err)
		}
		w.Suggest(address, netip.MustParseAddr(second))
		w.reaches(second, queryGrace)
	})
}

func (w *world) listensOn(ip string) {
	w.t.Helper()
	var got string
	listen := w.Listener(func(_, address string) (net.Listener, error) {
		got = address
		return nil, nil
	})
	if _, err := listen("tcp", address); err != nil || got != ip+":8443" {
		w.t.Fatalf("listens on %q (%v), want %s", got, err, ip)
	}
}

func TestOwnNameKeepsAnAddressOfThisHost(t *testing.T) {
	for name, fault := range faults() {
		t.Run(name, func(t *testing.T) {
			inWorld(t, first, func(w *world) {
				w.local = []string{first, second}
				w.cfg.IsOwn = func(string) bool { return true }
				w.listensOn(first)
				w.set(func() { fault(w) })
				w.restart()
				w.listensOn(first)
				w.resolves(first)

				time.Sleep(queryTimeout + time.Second)
				w.set(func() { w.delay, w.answer = 0, silent+" "+second })
				w.listensOn(second)
				w.set(func() { w.local, w.answer = nil, otherServer }) // the host has moved behind NAT
				w.resolves(otherServer)
			})
		})
	}
}

func TestUnusedNamesAreForgotten(t *testing.T) {
	inWorld(t, first, func(w *world) {
		w.reaches(first, 0)
		time.Sleep(unusedTimeout + time.Second)
		_, _ = w.Lookup(w.t.Context(), "other.test")
		w.restart()
		if w.Verified(address).IsValid() || !w.get("other.test").resolved() {
			t.Errorf("saved: %v", w.prune())
		}
	})
}

func FuzzDamagedFileLeavesTheResolverInUse(f *testing.F) {
	for _, seed := range []string{"", "null", `{"member.test":null}`, `{"member.test":{"verified":"192.0.2.3","answer":[""]}}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		inWorld(t, first, func(w *world) {
			if err := os.WriteFile(w.cfg.File, data, 0o600); err != nil {
				t.Fatal(err)
			}
			_ = w.Load()
			if slices.Contains(w.get(Name(address)).candidates(), netip.Addr{}) {
				t.Error("an invalid address is a candidate")
			}
			c, err := Connect(w.t.Context(), w.Cache, address, w.open)
			if err == nil {
				c.Close()
			} else if !errors.As(err, new(refusal)) {
				t.Error(err)
			}
		})
	})
}

func TestLoopbackAddressOfTheOwnNameYieldsToAnother(t *testing.T) {
	for _, tt := range []struct{ name, before, after, want string }{
		{"/etc/hosts is corrected behind NAT", "127.0.1.1", "203.0.113.7", "203.0.113.7"},
		{"a name server answers with loopback", first, "127.0.0.1", first},
	} {
		inWorld(t, tt.before, func(w *world) {
			w.local = []string{first}
			w.cfg.IsOwn = func(string) bool { return true }
			if _, err := w.Lookup(w.t.Context(), "member.test"); err != nil {
				w.t.Fatal(err)
			}
			w.set(func() { w.answer = tt.after })
			time.Sleep(time.Minute) // virtual
			if found, err := w.Lookup(w.t.Context(), "member.test"); err != nil || len(found) != 1 || found[0].String() != tt.want {
				w.t.Errorf("%s: %v, %v", tt.name, found, err)
			}
		})
	}
}

func TestCorrectedRecordCountsAtOnceIfTheResolverIsSlow(t *testing.T) {
	inWorld(t, closed, func(w *world) {
		w.set(func() { w.delay = 150 * time.Millisecond })
		if _, err := Connect(w.t.Context(), w.Cache, address, w.open); err == nil {
			w.t.Fatal("the wrong address has answered")
		}
		w.set(func() { w.answer = first })
		time.Sleep(time.Minute) // virtual
		conn, err := Connect(w.t.Context(), w.Cache, address, w.open)
		if err != nil {
			w.t.Fatal(err)
		}
		conn.Close()
	})
}
