package evacuation

import (
	"strings"
	"testing"
)

func TestActionFollowsTheModeThenTheKeyThenTheDevices(t *testing.T) {
	type device = map[string]string
	hostPath := device{"type": "disk", "source": "/srv", "path": "/srv"}
	for _, tt := range []struct {
		mode, key string
		device    device
		kind      string
		explicit  bool
		reason    string
	}{
		{"", "", device{"type": "none"}, "migrate", false, ""},
		{"auto", "auto", device{"type": "disk", "pool": "local", "source": "data", "path": "/srv"}, "migrate", false, ""},
		{"", "", device{"type": "disk", "source": "tmpfs:", "path": "/tmp"}, "migrate", false, ""},
		{"", "", device{"type": "nic", "network": "br0"}, "migrate", false, ""},
		{"", "", hostPath, "stop", false, `device "d" mounts the host path "/srv"`},
		{"", "", device{"type": "nic", "nictype": "macvlan", "parent": "eno1"}, "stop", false, "is not on a managed network"},
		{"", "", device{"type": "proxy"}, "stop", false, "of type proxy depends on its host"},
		{"", "migrate", hostPath, "migrate", true, ""},
		{"auto", "live-migrate", hostPath, "migrate", true, ""},
		{"refresh-migrate", "stop", hostPath, "migrate", true, ""},
		{"", "stateful-stop", device{"type": "none"}, "stop", true, "cluster.evacuate is stateful-stop"},
		{"auto", "force-stop", device{"type": "none"}, "force-stop", true, "cluster.evacuate is force-stop"},
		{"stop", "migrate", device{"type": "none"}, "stop", true, "the requested action is stop"},
	} {
		a := actionFor(tt.mode, map[string]string{"cluster.evacuate": tt.key}, map[string]device{"d": tt.device})
		if a.kind != tt.kind || a.explicit != tt.explicit || !strings.Contains(a.reason, tt.reason) {
			t.Errorf("mode %q, key %q, device %v: %+v", tt.mode, tt.key, tt.device, a)
		}
	}
}
