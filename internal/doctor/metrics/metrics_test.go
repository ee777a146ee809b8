package metrics

import (
	"strings"
	"testing"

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
