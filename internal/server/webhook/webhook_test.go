package webhook

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/config"
	"incusd/internal/controller"
)

// hooksWith returns a webhook with some options.
func hooksWith(options ...string) []config.Webhook {
	values := map[string]string{"logging.a.target.type": "webhook", "logging.a.target.address": "http://me:secret@localhost/secret"}
	for _, option := range options {
		key, value, _ := strings.Cut(option, "=")
		values["logging.a."+key] = value
	}
	return config.Webhooks(values)
}

func TestKeysSelectTheEvents(t *testing.T) {
	for options, want := range map[string]string{
		"":                  "web member warning info error",
		"target.type=slack": "warning",
		"target.type=ntfy types=lifecycle,logging logging.level=error lifecycle.types=instance": "web error",
		"types=lifecycle":                                          "web member warning",
		"types=logging logging.level=warn":                         "error",
		"lifecycle.types=warning,instance-started types=lifecycle": "web warning",
		"lifecycle.projects=shop types=lifecycle":                  "member warning",
	} {
		hook := &hooksWith(strings.Fields(options)...)[0]
		var got []string
		for _, e := range [][3]string{{"web", "instance-started", "default"}, {"member", "cluster-member-added"}, {"warning", "warning-created", "shop"}} {
			if selectsLifecycle(hook, e[1], e[2]) {
				got = append(got, e[0])
			}
		}
		for _, level := range []string{"debug", "info", "error"} {
			if selectsLog(hook, level) {
				got = append(got, level)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%q selects %v, want %s", options, got, want)
		}
	}
}

// A receiver answers in memory. Each request takes the next status; 0 never answers, -1 refuses the connection, and the last repeats.
type receiver struct {
	mu       sync.Mutex
	statuses []int
	heard    []string // the location of the event
	keys     map[string]bool
}

func (r *receiver) answer(statuses ...int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.statuses = statuses
}

func (r *receiver) dial(context.Context, string, string) (net.Conn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	status := r.statuses[0]
	r.statuses = r.statuses[min(1, len(r.statuses)-1):]
	if status < 0 {
		return nil, errors.New("connection refused")
	}
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		request, err := http.ReadRequest(bufio.NewReader(theirs))
		var e api.Event
		if err != nil || json.NewDecoder(request.Body).Decode(&e) != nil {
			return
		}
		r.mu.Lock()
		r.heard = append(r.heard, e.Location)
		r.keys[request.Header.Get("Idempotency-Key")] = true
		r.mu.Unlock()
		if status != 0 {
			fmt.Fprintf(theirs, "HTTP/1.1 %d X\r\nConnection: close\r\nLocation: /other\r\nContent-Length: 0\r\n\r\n", status)
		}
		_, _ = theirs.Read(make([]byte, 1))
	}()
	return ours, nil
}

// start returns a Sender with webhooks, and its log.
func start(t *testing.T, dial func(context.Context, string, string) (net.Conn, error), hooks []config.Webhook) (*Sender, *bytes.Buffer) {
	var s Sender
	var log bytes.Buffer
	var tasks sync.WaitGroup
	t.Cleanup(tasks.Wait)
	s.configure(t.Context(), Config{Env: controller.Env{Log: slog.New(slog.NewTextHandler(&log, nil))}, Dial: dial}, &tasks, hooks)
	return &s, &log
}

func TestDeliveryIsRetriedWhileThatMayHelp(t *testing.T) {
	for _, tt := range []struct {
		statuses []int
		requests int
		problem  string
	}{
		{[]int{204}, 1, ""},
		{[]int{-1, 0, 429, 200}, 3, ""},
		{[]int{503}, 4, "status 503"},
		{[]int{-1}, 0, "connection refused"},
		{[]int{0}, 4, "deadline exceeded"},
		{[]int{401, 200}, 1, "status 401"},
		{[]int{307, 200}, 1, "status 307"},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := &receiver{statuses: tt.statuses, keys: map[string]bool{}}
			s, log := start(t, r.dial, hooksWith())
			s.OfferLifecycle(api.Event{}, "warning-created", "")
			time.Sleep(time.Hour)
			synctest.Wait()
			counts, problem := s.Counts()[0], s.current()[0].problem()
			if len(r.heard) != tt.requests || len(r.keys) > 1 || counts.Delivered+counts.Dropped != 1 || (counts.Dropped == 1) != (tt.problem != "") {
				t.Errorf("%v: %d requests with the keys %v, %+v", tt.statuses, len(r.heard), r.keys, counts)
			}
			for _, text := range []string{problem, log.String()} {
				if !strings.Contains(text, tt.problem) || strings.Contains(text, "secret") {
					t.Errorf("%v: reported as %q", tt.statuses, text)
				}
			}
		})
	}
}

func TestFullQueueDropsTheOldestEventsAndDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &receiver{statuses: []int{0}, keys: map[string]bool{}}
		s, _ := start(t, r.dial, hooksWith())
		begun := time.Now()
		for n := range QueueLength + 6 {
			s.OfferLog(api.Event{Location: fmt.Sprint(n)}, "error")
			synctest.Wait()
		}
		if counts := s.Counts()[0]; time.Since(begun) > 0 || counts.Dropped != 5 || counts.Queued != QueueLength {
			t.Fatalf("after %v: %+v", time.Since(begun), counts)
		}
		r.answer(200)
		time.Sleep(time.Minute)
		synctest.Wait()
		if !slices.Equal(r.heard[:4], []string{"0", "0", "6", "7"}) || s.Counts()[0].Delivered != QueueLength+1 || s.current()[0].problem() == "" {
			t.Errorf("heard %v, %+v, problem %q", r.heard[:4], s.Counts(), s.current()[0].problem())
		}
		time.Sleep(problemTime)
		if problem := s.current()[0].problem(); problem != "" {
			t.Errorf("the problem lasts: %s", problem)
		}
	})
}

func TestReceiverIsVerifiedAndGetsTheCredentials(t *testing.T) {
	logins := make(chan string, 10)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		logins <- strings.Join([]string{r.Method, r.RequestURI, r.Header.Get("Content-Type"), user, password}, " ")
	}))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.StartTLS()
	defer server.Close()
	address := "target.address=https://me:p%40ss@" + server.Listener.Addr().String() + "/in?token=1"
	ca := "target.ca_cert=" + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, tt := range []struct {
		options []string
		want    string
	}{
		{[]string{address, ca}, "POST /in?token=1 application/json me p@ss"},
		{[]string{address, ca, "target.username=you", "target.password=word"}, "POST /in?token=1 application/json you word"},
		{[]string{address, "target.retry=0"}, "unknown authority"},
	} {
		sender := &target{cfg: Config{Dial: new(net.Dialer).DialContext}}
		sender.hook.Store(&hooksWith(tt.options...)[0])
		var got string
		if err := sender.deliver(t.Context(), api.Event{}); err != nil {
			got = err.Error()
		} else {
			got = <-logins
		}
		sender.closeConnection()
		if !strings.Contains(got, tt.want) {
			t.Errorf("got %q, want %q", got, tt.want)
		}
	}
}
