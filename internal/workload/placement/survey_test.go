package placement

import (
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"incusd/internal/controller"
	"incusd/internal/controller/controllertest"
	"incusd/internal/state"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// respond plays a member that is "fit", "unfit", "silent" or "old".
func respond(role string, r *http.Request) (*http.Response, error) {
	body := `{"type":"sync","metadata":""}`
	switch {
	case role == "silent":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case r.URL.Path == CapacityEndpoint.Path:
		body = `{"type":"sync","metadata":{}}`
	case role == "old":
		body = `{"type":"error","error":"not found","error_code":404}`
	case role == "unfit":
		body = `{"type":"sync","metadata":"no LXC"}`
	}
	return &http.Response{Body: io.NopCloser(strings.NewReader(body))}, nil
}

func TestLaunchAsksOthersOnlyIfTheWinnerCannotRunTheInstance(t *testing.T) {
	for _, test := range []struct {
		m2, m3, want string
		// asked is how many members get the question.
		asked int
		took  time.Duration
	}{
		{"fit", "silent", "id-2", 1, 0},
		{"old", "fit", "id-2", 1, 0},
		{"unfit", "fit", "id-3", 2, 0},
		{"unfit", "old", "id-3", 2, 0},
		{"unfit", "unfit", "id-2", 2, 0},
		{"unfit", "silent", "id-2", 2, time.Second},
		{"silent", "fit", "id-3", 2, launchWait + time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			rows, members := controllertest.Cluster()
			members[0].Witness = true
			var mu sync.Mutex
			asked, roles := map[string]int{}, map[string]string{"id-2": test.m2, "id-3": test.m3}
			s := New(Config{
				Env: controller.Env{Store: rows.Store(t), Now: time.Now, Log: slog.New(slog.DiscardHandler)},
				Peer: func(m *state.Member) http.RoundTripper {
					return roundTrip(func(r *http.Request) (*http.Response, error) {
						if r.URL.Path == ObstacleEndpoint.Path {
							mu.Lock()
							asked[m.ID]++
							mu.Unlock()
						}
						return respond(roles[m.ID], r)
					})
				},
			})
			defer s.Close()
			name, begun := fmt.Sprint(test.m2, " and ", test.m3), time.Now()
			m, err := s.Reserve(t.Context(), Request{Project: "default", Prefer: "id-2", Instances: []*state.Instance{{}}})
			if err != nil || m.ID != test.want || time.Since(begun) != test.took {
				t.Errorf("%s: got %+v, %v after %s", name, m, err, time.Since(begun))
			}
			maps.DeleteFunc(asked, func(_ string, calls int) bool { return calls != 1 })
			if len(asked) != test.asked {
				t.Errorf("%s: the members that were asked once are %v", name, asked)
			}
		})
	}
}
