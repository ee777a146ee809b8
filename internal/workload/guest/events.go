package guest

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/coder/websocket"
)

// An event reports a change of the container's configuration.
type event struct {
	Type      string    `json:"type"`
	Timestamp time.Time `json:"timestamp"`
	Metadata  any       `json:"metadata"`
}

type keyChange struct {
	Key   string `json:"key"`
	Old   string `json:"old_value"`
	Value string `json:"value"`
}

type deviceChange struct {
	Action string            `json:"action"`
	Name   string            `json:"name"`
	Config map[string]string `json:"config"`
}

// events streams changes to a container until it disconnects, over a WebSocket if it requests one.
func (s *Server) events(w http.ResponseWriter, r *http.Request, before caller) {
	types := strings.Split(cmp.Or(r.URL.Query().Get("type"), "config,device"), ",")
	ctx := r.Context()
	var send func([]byte) error
	if r.Header.Get("Upgrade") != "" {
		socket, err := websocket.Accept(w, r, nil)
		if err != nil {
			return // Accept has written the response
		}
		defer socket.CloseNow()
		ctx = socket.CloseRead(ctx)
		send = func(b []byte) error {
			ctx, cancel := context.WithTimeout(ctx, s.http.WriteTimeout)
			defer cancel()
			return socket.Write(ctx, websocket.MessageText, b)
		}
	} else {
		w.Header().Set("Content-Type", "application/json")
		control := http.NewResponseController(w)
		send = func(b []byte) error {
			if err := control.SetWriteDeadline(time.Now().Add(s.http.WriteTimeout)); err != nil {
				return err
			}
			_, err := w.Write(append(b, '\n'))
			return cmp.Or(err, control.Flush())
		}
		if control.Flush() != nil {
			return
		}
	}
	for {
		select {
		case <-before.view.WatchEntities():
		case <-ctx.Done():
			return
		}
		now, ok := s.find(before.row.ID)
		if !ok {
			return
		}
		for _, e := range changes(before, now) {
			b, err := json.Marshal(event{e.Type, s.cfg.Now(), e.Metadata})
			if slices.Contains(types, e.Type) && cmp.Or(err, send(b)) != nil {
				return
			}
		}
		before = now
	}
}

// changes returns the events for the differences between two configurations of an instance. Among the keys it reports
// only user.*.
func changes(before, now caller) (all []event) {
	for _, key := range keysOfBoth(before.config, now.config) {
		if old, value := before.config[key], now.config[key]; old != value && strings.HasPrefix(key, "user.") {
			all = append(all, event{Type: "config", Metadata: keyChange{key, old, value}})
		}
	}
	for _, name := range keysOfBoth(before.devices, now.devices) {
		old, had := before.devices[name]
		device, has := now.devices[name]
		switch {
		case !had:
			all = append(all, event{Type: "device", Metadata: deviceChange{"added", name, device}})
		case !has:
			all = append(all, event{Type: "device", Metadata: deviceChange{"removed", name, old}})
		case !maps.Equal(old, device):
			all = append(all, event{Type: "device", Metadata: deviceChange{"updated", name, device}})
		}
	}
	return all
}

// keysOfBoth returns the sorted union of the keys of two maps.
func keysOfBoth[V any](a, b map[string]V) []string {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(keys)
	return slices.Compact(keys)
}

func withKey(m map[string]string, key, value string) map[string]string {
	m = maps.Clone(m)
	m[key] = value
	return m
}
