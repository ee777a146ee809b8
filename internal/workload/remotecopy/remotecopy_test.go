package remotecopy

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
)

const someID = "6c1d2f3e-0000-4000-8000-000000000001"

func TestOnlyTheCounterpartsGreetingIsAccepted(t *testing.T) {
	own := greeting{[]int{version}, roleTarget, api.InstanceContainer}
	for _, test := range []struct {
		message []byte
		want    error
	}{
		{greeting{[]int{version, version + 1}, roleSource, api.InstanceContainer}.encode(), nil},
		{greeting{[]int{version + 1}, roleSource, api.InstanceContainer}.encode(), api.NotImplemented},
		{greeting{[]int{version}, roleSource, api.VolumeCustom}.encode(), api.BadRequest},
		{own.encode(), api.BadRequest},
		{[]byte("\x08\x00\x10\x02\x68\x01"), api.NotImplemented}, // a header of Incus
		{[]byte("\x08\x00\x12\x02no"), api.NotImplemented},       // a failure of Incus
	} {
		s := &session{own: own, greeted: make(chan struct{})}
		if err := s.handleGreeting(test.message); !errors.Is(err, test.want) {
			t.Errorf("%q: got %v, want %v", test.message, err, test.want)
		}
	}
}

func TestMalformedOffersAreRefused(t *testing.T) {
	for name, damage := range map[string]func(*offer){
		"":                  func(*offer) {},
		"no instance":       func(o *offer) { o.Instance = nil },
		"path as ID":        func(o *offer) { o.SnapshotIDs[0] = "../x" },
		"path as name":      func(o *offer) { o.InstanceSnapshots[0].Name = "a/b" },
		"ID without a name": func(o *offer) { o.InstanceSnapshots = nil },
		"duplicate snapshot": func(o *offer) {
			o.SnapshotIDs, o.InstanceSnapshots = append(o.SnapshotIDs, someID), append(o.InstanceSnapshots, o.InstanceSnapshots[0])
		},
		"year 10000 in UTC": func(o *offer) {
			o.InstanceSnapshots[0].ExpiresAt = time.Date(9999, 12, 31, 23, 0, 0, 0, time.FixedZone("", -7200))
		},
	} {
		o := &offer{ID: someID, SnapshotIDs: []string{someID}, Instance: &api.Instance{}, InstanceSnapshots: []api.InstanceSnapshot{{Name: "s"}}}
		damage(o)
		if err := o.check(api.InstanceContainer); (err == nil) != (name == "") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDialerHidesItsSecretAndKeepsRestrictedClientsFromPrivateAddresses(t *testing.T) {
	for _, publicOnly := range []bool{false, true} {
		dialed := false
		d := &Dialer{url: &url.URL{Scheme: "https", Host: "10.0.0.1:8443"}, secrets: map[string]string{api.SocketControl: "hush"}, publicOnly: publicOnly}
		d.dial = func(context.Context, string, string) (net.Conn, error) {
			dialed = true
			return nil, errors.New("connection refused")
		}
		_, err := d.Open(t.Context(), api.SocketControl)
		if !errors.Is(err, api.AddressUnreach) || strings.Contains(err.Error(), "hush") || dialed == publicOnly || strings.Contains(err.Error(), "refused") == publicOnly {
			t.Errorf("publicOnly %t: dialed %t: %v", publicOnly, dialed, err)
		}
	}
}

func TestOnlyTheURLOfAnOperationIsDialed(t *testing.T) {
	for text, valid := range map[string]bool{
		"https://h:8443/1.0/operations/" + someID: true, "http://h/1.0/operations/" + someID: false, "https:///1.0/operations/" + someID: false,
		"https://h/1.0/operations/../events": false, someID: false,
	} {
		if _, err := websocketURL(text); (err == nil) != valid {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzControlMessages(f *testing.F) {
	own := greeting{[]int{version}, roleTarget, api.InstanceContainer}
	offered, _ := json.Marshal(message{Offer: &offer{ID: someID, SnapshotIDs: []string{someID}, Instance: &api.Instance{}, InstanceSnapshots: []api.InstanceSnapshot{{Name: "s"}}}})
	f.Add(own.encode())
	f.Add(offered)
	f.Add([]byte(`{"error":{"reason":"x","message":"\u001b[2J"}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		s := &session{own: own, greeted: make(chan struct{}), committed: make(chan struct{}), offers: make(chan *offer, 1)}
		_ = s.handleGreeting(data)
		err := s.handleMessage(data)
		if len(s.offers) > 0 {
			_, err = s.awaitOffer(t.Context())
		}
		if err != nil && strings.Contains(err.Error(), "\x1b") {
			t.Errorf("%q", err)
		}
	})
}

func TestCopyBeyondTheAllowanceOfItsProjectDoesNotConnect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		copies := New(Config{}).copies
		silent := Link{Open: func(ctx context.Context, _ string) (*websocket.Conn, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		projects := append(slices.Repeat([]string{"red"}, MaxCopies+1), "blue")
		results := wait.All(projects, func(project string) error {
			return Task{role: roleTarget, copies: copies, project: project}.Run(t.Context(), silent, nil)
		})
		refused := collect.Filter(results, func(err error) bool { return errors.Is(err, api.TooMany) })
		if len(refused) != 1 || !errors.Is(results[MaxCopies+1], api.Timeout) {
			t.Error(results)
		}
	})
}
