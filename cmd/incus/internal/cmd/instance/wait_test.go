package instance_test

import (
	"net/http"
	"testing"
	"time"

	"incusd/api"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/instance"
)

// replyStates makes the daemon return the states of web1 in sequence. The last one repeats.
func replyStates(s *clitest.Shell, all ...*api.InstanceState) {
	s.Handle("GET /1.0/instances/web1", func(w http.ResponseWriter, _ *http.Request) {
		clienttest.Sync(w, api.InstanceFull{Instance: api.Instance{Name: "web1"}, State: all[0]})
		all = all[min(1, len(all)-1):]
	})
}

func TestWaitReturnsWhenTheConditionIsMet(t *testing.T) {
	with := func(family, scope string) *api.InstanceState {
		return &api.InstanceState{Status: "Running", Network: map[string]api.InstanceStateNetwork{"eth0": {Addresses: []api.InstanceStateAddress{{Family: family, Scope: scope}}}}}
	}
	stopped := &api.InstanceState{Status: "Stopped"}
	for condition, seen := range map[string][]*api.InstanceState{
		"status=running": {nil, stopped, with("inet6", "link")},
		"ip":             {stopped, with("inet6", "link"), with("inet6", "global")},
		"ipv4":           {with("inet6", "global"), with("inet", "link"), with("inet", "global")},
		"ipv6":           {with("inet", "global"), with("inet6", "link"), with("inet6", "global")},
	} {
		t.Run(condition, func(t *testing.T) {
			s := clitest.NewShell(t)
			replyStates(s, seen...)
			a := cli.New(s.System)
			isMet, err := instance.ParseCondition(condition)
			if err == nil {
				err = instance.WaitFor(t.Context(), a, "web1", time.Millisecond, isMet)
			}
			if err != nil {
				t.Fatal(err)
			}
			if got := len(s.Lines()); got != len(seen) {
				t.Errorf("it asked %d times, want %d", got, len(seen))
			}
		})
	}
}

func TestWaitReportsInvalidConditionsAndTimeouts(t *testing.T) {
	s := clitest.NewShell(t)
	s.MustFail(t, "Error: Unknown condition \"ipv5\"\nHint: use healthy, ip, ipv4, ipv6 or status=STATUS\n", "", "wait", "web1", "ipv5")
	s.MustFail(t, "Error: The agent condition is only valid for virtual-machines\n", "", "wait", "web1", "agent")
	s.MustFail(t, "Error: Unknown instance status \"runing\"\nHint: use one of Running, Stopped, Frozen, Error, Ready, Starting, Stopping, Freezing, Thawed\n",
		"", "wait", "web1", "status=runing")
	s.WantRequests(t)
	s.Refuse("GET /1.0/instances/nope", 404, "Instance not found", nil)
	s.MustFail(t, "Error: Instance not found\n", "", "wait", "nope", "ip")
	replyStates(s, &api.InstanceState{Status: "Stopped"})
	s.MustFail(t, "Error: Timeout for instance web1 for condition: ip\nHint: check its state: incus info web1\n", "", "wait", "web1", "ip", "--timeout", "1")
}
