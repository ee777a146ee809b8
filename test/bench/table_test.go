package main

import (
	"strings"
	"testing"
	"time"
)

func TestPercentileIsTheNearestRank(t *testing.T) {
	samples := make([]time.Duration, 200)
	for i := range samples {
		samples[i] = time.Duration(i + 1)
	}
	for _, c := range []struct {
		samples []time.Duration
		p       int
		want    time.Duration
	}{
		{nil, 50, 0},
		{samples[:1], 99, 1},
		{samples[:2], 50, 1},
		{samples[:100], 99, 99},
		{samples, 50, 100},
		{samples, 99, 198},
		{samples, 100, 200},
	} {
		if got := percentile(c.samples, c.p); got != c.want {
			t.Errorf("percentile(%d samples, %d) = %d, want %d", len(c.samples), c.p, got, c.want)
		}
	}
}

func TestTableShowsRatiosOfAccumulatedSamples(t *testing.T) {
	const ms, rate = time.Millisecond, "token, leader, concurrent"
	ours, incus, absent := newColumn("ours"), newColumn("Incus"), newColumn("etcd")
	ours.durations("start, dir", 90*ms)
	ours.durations("start, dir", 10*ms, 20*ms)
	incus.durations("start, dir", 80*ms)
	ours.rate(rate, loadResult{took: time.Second, latencies: []time.Duration{ms}})
	ours.rate(rate, loadResult{took: time.Second, latencies: []time.Duration{ms, ms, ms}})
	incus.rate(rate, loadResult{took: time.Second, latencies: []time.Duration{ms}})
	ours.bytes("resident memory, idle", 2<<20, 1<<20)
	absent.note("not installed")

	var out strings.Builder
	printTable(&out, ours, []*column{incus, absent})
	got := strings.Join(strings.Fields(out.String()), " ")
	for _, want := range []string{"OURS INCUS RATIO DETAILS", "20 ms 80 ms 0.25 ", "2/s 1/s 2 ", "2.0 MiB - - min 1.0 MiB", "etcd: not installed"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in:\n%s", want, &out)
		}
	}
}
