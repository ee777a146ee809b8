package instances

import (
	"testing"
	"time"

	"incusd/api"
	"incusd/internal/state"
)

func TestPlannedWorkKillsOnlyWhenItIsToldTo(t *testing.T) {
	const key = state.ShutdownTimeoutKey
	waits := stopRule{timeout: 10 * time.Minute}
	for _, c := range []struct {
		order      stopOrder
		configured string
		want       stopRule
	}{
		{stopOrder{cause: causeEvacuation}, "", waits},
		{stopOrder{cause: causeEvacuation, action: "stop"}, "", waits},
		{stopOrder{cause: causeMove}, "", waits},
		{stopOrder{cause: causeSwitchover}, "", waits},
		{stopOrder{cause: causeUpdate}, "-1", waits},
		{stopOrder{cause: causeMove}, "30", stopRule{30 * time.Second, key}},
		{stopOrder{cause: causeMove}, "0", stopRule{0, key}},
		{stopOrder{cause: causeMove}, "99999999999", stopRule{api.MaxKillAfter * time.Second, key}},
		{stopOrder{cause: causeMove, killAfter: new(90)}, "30", stopRule{90 * time.Second, "--kill-after"}},
		{stopOrder{cause: causeEvacuation, action: "force-stop"}, "30", stopRule{0, "force-stop"}},
		{stopOrder{cause: causeHostShutdown}, "", stopRule{30 * time.Second, key}},
		{stopOrder{cause: causeRollback}, "", stopRule{30 * time.Second, key}},
		{stopOrder{cause: causeUnhealthy}, "200", stopRule{200 * time.Second, key}},
	} {
		if got := c.order.rule(map[string]string{key: c.configured}); got != c.want {
			t.Errorf("%+v with the timeout %q: got %+v, want %+v", c.order, c.configured, got, c.want)
		}
	}
}
