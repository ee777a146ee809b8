package instances

import (
	"testing"

	"incusd/api"
	"incusd/internal/state"
)

func TestMayStartOffline(t *testing.T) {
	for _, c := range []struct {
		phase   state.InstancePhase
		pending state.PendingOperation
		want    bool
	}{
		{state.InstanceCreated, state.PendingOperation{}, true},
		{state.InstanceCreated, state.PendingOperation{Kind: state.OperationRebuild, Final: true}, true},
		{state.InstanceCreated, state.PendingOperation{Kind: state.OperationRebuild}, false},
		{state.InstanceCreated, state.PendingOperation{Kind: "move", Final: true}, false},
		{state.InstanceCreating, state.PendingOperation{}, false},
		{state.InstanceDeleting, state.PendingOperation{}, false},
		{"moving", state.PendingOperation{}, false},
	} {
		if got := mayStartOffline(&state.Instance{Phase: c.phase, Pending: c.pending}); got != c.want {
			t.Errorf("phase %q with %+v: %v", c.phase, c.pending, got)
		}
	}
}

func TestOnlyThisHostsSocketIsLocal(t *testing.T) {
	for by, want := range map[*api.EventRequestor]bool{
		nil:                true,
		{Protocol: "unix"}: true,
		{Protocol: "unix", Standing: api.Standing{Via: "another member"}}: false,
		{Protocol: "tls", Standing: api.Standing{Admin: true}}:            false,
	} {
		if isLocal(by) != want {
			t.Errorf("%+v: want %v", by, want)
		}
	}
}
