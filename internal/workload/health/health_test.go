package health

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/config/application"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func TestResolveTakesDefaultsFromTheImage(t *testing.T) {
	image := &application.Healthcheck{Test: []string{"CMD", "ping", "a b"}, Interval: 5 * time.Second, StartPeriod: time.Minute, Retries: 7}
	ofImage := Check{Command: []string{"ping", "a b"}, Interval: 5 * time.Second, Timeout: defaultTimeout, StartPeriod: time.Minute, Retries: 7}
	defaults := Check{Interval: defaultInterval, Timeout: defaultTimeout, Retries: defaultRetries}
	with := func(c Check, change func(*Check)) Check {
		change(&c)
		return c
	}
	for _, tt := range []struct {
		name   string
		config map[string]string
		image  *application.Healthcheck
		want   Check
	}{
		{"nothing", nil, nil, Check{}},
		{"no test", map[string]string{api.HealthcheckInterval: "5s", api.HealthcheckAction: "restart"}, nil, Check{}},
		{"two tests", map[string]string{api.HealthcheckTCP: "80", api.HealthcheckCommand: "true"}, nil,
			with(defaults, func(c *Check) { c.TCP, c.Command = "80", shell("true") })},
		{"the image's", nil, image, ofImage},
		{"the image's script", nil, &application.Healthcheck{Test: []string{"CMD-SHELL", "a || b"}},
			with(defaults, func(c *Check) { c.Command = shell("a || b") })},
		{"NONE", nil, &application.Healthcheck{Test: []string{"NONE"}}, Check{}},
		{"switched off", map[string]string{api.HealthcheckEnabled: "false", api.HealthcheckTCP: "80"}, image, Check{}},
		{"another test", map[string]string{api.HealthcheckTCP: "80"}, image, with(ofImage, func(c *Check) { c.TCP, c.Command = "80", nil })},
		{"other times", map[string]string{api.HealthcheckStartPeriod: "0s", api.HealthcheckRetries: "1", api.HealthcheckAction: "restart"}, image,
			with(ofImage, func(c *Check) { c.StartPeriod, c.Retries, c.Restart = 0, 1, true })},
		{"an image beyond the bounds", nil, &application.Healthcheck{Test: []string{"CMD", "x"}, Interval: 1, Timeout: 1 << 62, StartPeriod: -1, Retries: -1},
			Check{Command: []string{"x"}, Interval: time.Second, Timeout: 24 * time.Hour, Retries: 1}},
	} {
		if got := Resolve(tt.config, tt.image); !got.equal(tt.want) {
			t.Errorf("%s: got %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

func TestVerdictFollowsTheProbes(t *testing.T) {
	// The probes are 5 s apart: + passes, - fails, and p is skipped. Each letter of want begins the status after a probe.
	for _, tt := range []struct {
		name         string
		startPeriod  time.Duration
		probes, want string
	}{
		{"healthy at once", 0, "+", "h"},
		{"early probes count once per interval", 0, "-------", "sssssuu"},
		{"start period", 20 * time.Second, "--------", "sssssssu"},
		{"a success ends the start period", time.Hour, "-+---", "shhhu"},
		{"only consecutive failures count", 0, "+--+---+", "hhhhhhuh"},
		{"a pause changes nothing", 0, "+--ppp-p", "hhhhhhuu"},
		{"a pause does not use up the start period", 20 * time.Second, "pppp--------", "sssssssssssu"},
	} {
		check, now, got := Check{Interval: 10 * time.Second, StartPeriod: tt.startPeriod, Retries: 3}, epoch, ""
		v := newVerdict(check, now)
		for _, result := range tt.probes {
			now = now.Add(5 * time.Second)
			if result == 'p' {
				v = v.afterPause(5 * time.Second)
			} else {
				v = v.afterProbe(check, map[rune]string{'-': "refused"}[result], now)
			}
			got += v.Status[:1]
			if v.Paused != (result == 'p') {
				t.Errorf("%s: paused is %t after %c", tt.name, v.Paused, result)
			}
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestStartingContainerIsProbedEarly(t *testing.T) {
	check := Check{Interval: 30 * time.Second, Retries: 3}
	v := newVerdict(check, epoch)
	for after, want := range map[time.Duration]time.Duration{0: 1, 20: 5, 28: 2, 600: 30} {
		if got := v.delay(check, epoch.Add(after*time.Second)); got != want*time.Second {
			t.Errorf("after %d s: %v, want %d s", after, got, want)
		}
	}
	if got := v.afterProbe(check, "", epoch).delay(check, epoch); got != check.Interval {
		t.Errorf("a healthy container is probed after %v", got)
	}
}

func TestBackoffDoublesToItsLimitAndStartsAfreshWhenStable(t *testing.T) {
	var b backoff
	var delays []time.Duration
	now := epoch
	crashAfter := func(uptime time.Duration) time.Duration {
		b = b.afterStart().afterChange(true, now)
		now = now.Add(uptime)
		b = b.afterFailure("it exited", now)
		delay := b.due.Sub(now)
		now = b.due
		return delay / time.Second
	}
	for range 100 {
		delays = append(delays, crashAfter(stableTime-time.Second))
	}
	if want := []time.Duration{1, 2, 4, 8, 16, 32, 64, 128, 256, 300}; !slices.Equal(delays[:10], want) || delays[99] != 300 {
		t.Errorf("the delays are %d", delays)
	}
	if got := crashAfter(stableTime); got != 1 || b.count != 0 {
		t.Errorf("after a stable run: %d s, %+v", got, b)
	}
	if b = b.afterFailure("its start failed", now); b.count != 1 || b.due.Sub(now) != 2*time.Second {
		t.Errorf("after a failed start: %+v", b)
	}
	if b = b.afterStart().afterChange(false, now).at(now.Add(time.Hour)); b.count != 2 {
		t.Errorf("a container that never became healthy counts as stable: %+v", b)
	}
}

// fakeContainers connects every probe to one server, and runs commands by a function.
type fakeContainers struct {
	server string
	run    func(context.Context) (int, string, error)

	mu     sync.Mutex
	dialed []netip.AddrPort
	exempt bool
}

func (f *fakeContainers) Dial(ctx context.Context, _ string, to netip.AddrPort) (net.Conn, error) {
	f.mu.Lock()
	f.dialed = append(f.dialed, to)
	f.mu.Unlock()
	if to.Port() == 1 || to.Addr().Is4() && to.Port() == 6 {
		return nil, errors.New("refused at " + to.String())
	}
	return new(net.Dialer).DialContext(ctx, "tcp", f.server)
}

func (f *fakeContainers) Run(ctx context.Context, _ string, _ []string) (int, string, error) {
	return f.run(ctx)
}
func (f *fakeContainers) IsRunning(string) bool { return true }
func (f *fakeContainers) Reconcile(string)      {}

func (f *fakeContainers) IsExempt(string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.exempt
}

func (f *fakeContainers) setExempt(exempt bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.exempt = exempt
}

func TestProbeStaysInsideTheContainer(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/broken", http.StatusFound)
		case "/broken":
			w.WriteHeader(http.StatusServiceUnavailable)
		case "/hung":
			<-r.Context().Done()
		case "/endless":
			for r.Context().Err() == nil {
				_, _ = io.WriteString(w, strings.Repeat("x", 4096))
			}
		}
	})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()
	for _, tt := range []struct {
		check Check
		dials int
		want  string
	}{
		{Check{TCP: "80"}, 1, ""},
		{Check{TCP: "6"}, 2, ""}, // only on ::1
		{Check{TCP: "1", HTTP: "http://localhost/"}, 2, "refused at 127.0.0.1:1"},
		{Check{HTTP: "https://localhost/"}, 1, ""},
		{Check{HTTP: "http://localhost/moved"}, 1, ""},
		{Check{HTTP: "http://localhost/endless"}, 1, ""},
		{Check{HTTP: "http://[::1]:8080/broken"}, 1, "the HTTP status is 503"},
		{Check{HTTP: "http://localhost/hung", Timeout: 100 * time.Millisecond}, -1, "the probe timed out after 100ms"},
		{Check{TCP: "80", Command: shell("x")}, 1, "the command exited with code 2: a b [31m" + strings.Repeat("ä", 360)},
	} {
		f := &fakeContainers{server: plain.Listener.Addr().String(), run: func(context.Context) (int, string, error) {
			return 2, "a\nb\x1b[31m" + strings.Repeat("ä", 1000), nil
		}}
		if strings.HasPrefix(tt.check.HTTP, "https") {
			f.server = secure.Listener.Addr().String()
		}
		if tt.check.Timeout == 0 {
			tt.check.Timeout = time.Minute
		}
		if got := describe(probe(t.Context(), f, "c1", tt.check)); got != tt.want || tt.dials >= 0 && len(f.dialed) != tt.dials {
			t.Errorf("%+v: got %q, want %q; dialed %v", tt.check, got, tt.want, f.dialed)
		}
	}
}

type emptyStore struct{ controller.Store }

func (emptyStore) Local() *raftstore.View { return raftstore.UnloadedView(nil) }

func TestAwaitReturnsTheOutcomeOfTheCurrentRun(t *testing.T) {
	check := Check{Command: shell("x"), Interval: 10 * time.Second, Timeout: time.Second, Retries: 2}
	const never = time.Hour
	for _, tt := range []struct {
		name                       string
		check                      Check
		passesAt, exitsAt, pauseTo time.Duration
		want                       Outcome
		from, to                   time.Duration
	}{
		{"passes", check, 3 * time.Second, never, 0, Healthy, 3 * time.Second, 5 * time.Second},
		{"hangs", check, never, never, 0, Unhealthy, 20 * time.Second, 25 * time.Second},
		{"hangs after a pause", check, never, never, 5 * time.Minute, Unhealthy, 5 * time.Minute, 6 * time.Minute},
		{"exits", check, never, 7 * time.Second, 0, Exited, 7 * time.Second, 7 * time.Second},
		{"settles without a check", Check{}, never, never, 0, Healthy, time.Minute, time.Minute},
		{"exits without a check", Check{}, never, 7 * time.Second, 0, Exited, 7 * time.Second, 7 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			f := &fakeContainers{exempt: tt.pauseTo > 0, run: func(ctx context.Context) (int, string, error) {
				if time.Since(begun) < tt.passesAt {
					<-ctx.Done()
				}
				return 0, "", ctx.Err()
			}}
			time.AfterFunc(tt.pauseTo, func() { f.setExempt(false) })
			run, exit := context.WithTimeout(t.Context(), tt.exitsAt)
			defer exit()
			env := controller.Env{Store: emptyStore{}, Log: slog.New(slog.DiscardHandler)}
			m := New(Config{Env: env, Containers: f, Spawn: func(f func(context.Context)) { go f(run) }})
			m.Follow(run, "c1", tt.check)
			got, err := m.Await(t.Context(), "c1", time.Minute)
			if took := time.Since(begun); err != nil || got != tt.want || took < tt.from || took > tt.to {
				t.Errorf("%s: %s after %v: %v", tt.name, got, took, err)
			}
		})
	}
}
