package metrics

import (
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

func TestContainerWithAStrangeInterfaceSpoilsNoOtherSeries(t *testing.T) {
	strange := Instance{Name: "c1", Project: "web"}
	for _, device := range []string{"\xff", `a"} 9`, "eth0", "eth0"} {
		strange.Values = append(strange.Values, runtime.Metric{Name: "network_receive_bytes_total", Labels: []string{"device", device}, Value: 1})
	}
	var text strings.Builder
	scrape := Scrape{View: &raftstore.View{View: state.New().View()}, Instances: []Instance{strange}, Restricted: true}
	if err := New(Config{ID: func() string { return "id1" }}).Write(t.Context(), &text, scrape); err == nil {
		t.Error("nothing is said to be missing")
	}
	for _, want := range []string{`{device="a\"} 9",name="c1"`, `{device="eth0",name="c1",project="web",type="container"} 1`, "\nincus_cluster_quorum 1", "# EOF"} {
		if strings.Count(text.String(), want) != 1 {
			t.Errorf("%s is not there once:\n%s", want, &text)
		}
	}
}

func TestPendingRebootIsAGauge(t *testing.T) {
	for reason, want := range map[string]string{"": "\nincus_reboot_required 0\n", "a new kernel": "\nincus_reboot_required 1\n"} {
		m := New(Config{
			ID: func() string { return "id1" }, Operations: func() int { return 0 },
			Report: func() api.MemberReport { return api.MemberReport{PendingReboot: reason} },
		})
		var text strings.Builder
		err := m.Write(t.Context(), &text, Scrape{View: &raftstore.View{View: state.New().View()}})
		if err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("%q is missing: %v\n%s", want, err, &text)
		}
	}
}
