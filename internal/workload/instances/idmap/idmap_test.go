package idmap

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/internal/host/runtime"
	"incusd/internal/state"
)

func TestHostRangeComesFromSubuidAndSubgid(t *testing.T) {
	usual := Range{1_000_000, 1_000_000_000}
	for _, c := range []struct {
		users, groups string
		want          Range
	}{
		{"", "", usual},
		{"me:100000:65536\nroot:200000:70000\n", "root:200000:70000\n", Range{200_000, 70_000}},
		{"root:200000:70000\n", "root:300000:70000\n", usual},
		{"root:200000:1\nroot:0:70000\n", "root:200000:1\nroot:0:70000\n", usual},
	} {
		if got := rangeForRoot(c.users, c.groups); got != c.want {
			t.Errorf("%q: %v, expected %v", c.users, got, c.want)
		}
	}
}

func TestIsolatedRangesDoNotOverlap(t *testing.T) {
	host := Range{1_000_000, 300_000}
	taken := []Range{{1_065_536, 65_536}, {1_200_000, 10_000}}
	for _, c := range []struct {
		config map[string]string
		had    string
		want   uint64 // or an error
		err    string
	}{
		{nil, "", 1_131_072, ""},
		{nil, "0", 1_131_072, ""},
		{nil, "1134000", 1_134_000, ""},
		{nil, "1065536", 1_131_072, ""}, // another one has that, too
		{map[string]string{"security.idmap.size": "80000"}, "", 1_210_000, ""},
		{map[string]string{"security.idmap.size": "100000"}, "", 0, "Not enough uid/gid available for the container"},
		{map[string]string{"security.idmap.base": "5000000"}, "1134000", 5_000_000, ""},
		{map[string]string{"security.idmap.base": "0"}, "", 0, "security.idmap.base=0"},
		{map[string]string{"security.idmap.size": "0"}, "", 0, "at least one ID"},
	} {
		got, err := isolate(host, host.withoutFirst(), taken, c.config, c.had)
		if c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)) || c.err == "" && (err != nil || got.Base != c.want) {
			t.Errorf("%v, %q: %v %v, expected %d %s", c.config, c.had, got, err, c.want, c.err)
		}
	}
}

func TestIsolatedRangesLieAboveTheSharedOneIfTheHostAllowsThat(t *testing.T) {
	const all, root = "0 0 4294967295", "root:1000000:1000000000\n"
	above, inside := Range{1_001_000_000, 1_000_000_000}, Range{1_065_536, 999_934_464}
	for _, c := range []struct {
		delegations, namespace string
		want                   Range
	}{
		{"", all, above},
		{"me:100000:65536", all, above},
		{"me:1001000000:65536", all, Range{1_001_065_536, 1_000_000_000}},
		{root + "root:1001000000:1000000000", all, above},
		{root + "root:1500000000:70000", all, Range{1_500_000_000, 70_000}},
		{root, all, inside},
		{root + "root:100000:70000", all, inside},
		{"me:1001000000:2000000000", all, inside},
		{"", "0 1000000 1001000000", inside},
	} {
		if got := rangeForIsolation(c.delegations, c.delegations, c.namespace); got != c.want {
			t.Errorf("%q in %q: %v, expected %v", c.delegations, c.namespace, got, c.want)
		}
	}
	for previous, want := range map[string]uint64{"": above.Base, "1065536": 1_065_536, "1001131072": 1_001_131_072} {
		if got, err := isolate(Range{1_000_000, 1_000_000_000}, above, nil, nil, previous); err != nil || got.Base != want {
			t.Errorf("after %q: %v %v, expected %d", previous, got, err, want)
		}
	}
}

func TestRawMapOverridesTheRange(t *testing.T) {
	got, err := withRawMap(Range{1_000_000, 2000}, "uid 1000 1000\nboth 50-59 0-9\n")
	want := runtime.IDs{
		{Users: true, Inside: 0, Outside: 50, Size: 10}, {Users: true, Inside: 10, Outside: 1_000_010, Size: 990},
		{Users: true, Inside: 1000, Outside: 1000, Size: 1}, {Users: true, Inside: 1001, Outside: 1_001_001, Size: 999},
		{Groups: true, Inside: 0, Outside: 50, Size: 10}, {Groups: true, Inside: 10, Outside: 1_000_010, Size: 1990},
	}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Error(err, diff)
	}
	if diff := cmp.Diff(got, decode(Encode(got))); diff != "" {
		t.Error(diff)
	}
	for lines, text := range map[string]string{
		"both 1000 0\nuid 1001 0":   "overlap",
		"both 1000 0\nuid 1000 5":   "overlap",
		"uid 1000000 5":             "already",
		"uid 1-2 5":                 "Invalid ID map line: uid 1-2 5",
		"user 1 5":                  "Invalid ID map line: user 1 5",
		"gid 1000 1\nuid 1000 1 \n": "",
	} {
		if _, err := withRawMap(Range{1_000_000, 2000}, lines); (err != nil) != (text != "") || err != nil && !strings.Contains(err.Error(), text) {
			t.Errorf("%q: %v, expected %q", lines, err, text)
		}
	}
}

func TestClientsCannotChangeOrRemoveTheMap(t *testing.T) {
	before := &state.Instance{Config: map[string]string{"volatile.idmap.base": "0", "volatile.last_state.idmap": "[]"}}
	next := &state.Instance{Config: map[string]string{"volatile.idmap.base": "5", "volatile.last_state.idmap": "[]", "volatile.idmap.next": "[1]", "user.a": "b"}}
	if err := Keep(before, next); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"volatile.idmap.base": "0", "volatile.last_state.idmap": "[]", "user.a": "b"}, next.Config); diff != "" {
		t.Error(diff)
	}
	delete(next.Config, "volatile.idmap.base")
	if err := Keep(before, next); !errors.Is(err, api.BadRequest) || api.AsError(err).Error() != "Volatile idmap keys can't be deleted by the user" {
		t.Error(err)
	}
}

func TestOnlyIsolatedMapsAreTaken(t *testing.T) {
	host, own, former := Range{1_000_000, 1_000_000_000}, Range{1_065_536, 65_536}, Range{1_131_072, 65_536}
	encoded := func(r Range, raw string) string {
		ids, err := withRawMap(r, raw)
		if err != nil {
			t.Fatal(err)
		}
		return Encode(ids)
	}
	for name, c := range map[string]struct {
		running             bool
		base, current, next string
		want                []Range
	}{
		"shared":                       {true, "0", encoded(host, ""), encoded(host, ""), nil},
		"isolated while running":       {true, "1065536", encoded(host, ""), encoded(own, ""), []Range{own}},
		"the same with raw.idmap":      {true, "1065536", encoded(host, "both 1000 0\nboth 50 70"), encoded(own, ""), []Range{own}},
		"the host's range has changed": {true, "1065536", encoded(Range{500_000, host.Size}, ""), encoded(own, ""), []Range{own}},
		"shared from the next start":   {true, "0", encoded(former, ""), encoded(host, ""), []Range{former}},
		"another range at next start":  {true, "1065536", encoded(former, ""), encoded(own, ""), []Range{own, former}},
		"stopped":                      {false, "1065536", encoded(former, ""), encoded(own, ""), []Range{own}},
		"privileged":                   {true, "1065536", "[]", "[]", nil},
	} {
		i := &state.Instance{Running: c.running, Config: map[string]string{
			"volatile.idmap.base": c.base, "volatile.idmap.current": c.current, "volatile.idmap.next": c.next,
		}}
		if diff := cmp.Diff(c.want, slices.Compact(isolatedRanges(host, i))); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
}

func TestOnlyAContainerWithARangeFallsBackToTheSharedOne(t *testing.T) {
	host, pool := Range{1_000_000, 1_000_000_000}, Range{1_500_000_000, 70_000}
	taken := []Range{{1_500_000_000, 65_536}, {1_065_536, 65_536}}
	for previous, want := range map[string]uint64{"": 0, "0": 0, "1065536": 1_131_072, "1500000000": 1_131_072} {
		got, err := isolate(host, pool, taken, nil, previous)
		if (err != nil) != (want == 0) || err == nil && got.Base != want {
			t.Errorf("after %q: %v %v, expected %d", previous, got, err, want)
		}
	}
}

func TestRawLinesIncludeHostIDsAboveTheSharedRange(t *testing.T) {
	shared, pool := Range{1_000_000, 1_000_000_000}, Range{1_001_000_000, 1_000_000_000}
	for _, own := range []Range{shared, {1_065_536, 65_536}, {1_001_065_536, 65_536}} {
		ids, err := withRawMap(own, "uid 1500000000 1000")
		if got := rawLines(shared, pool, ids); err != nil || got != "uid 1500000000-1500000000 1000-1000\n" {
			t.Errorf("with the range %v: %q %v", own, got, err)
		}
	}
}

func TestOnlyALoneLineForRootLacksADelegation(t *testing.T) {
	const root = "root:1000000:1000000000\n"
	for lines, want := range map[string]bool{"": false, root: true, root + "root:1001000000:70000": false, root + "me:1001000000:2000000000": false} {
		if got, ok := missingDelegation(lines, lines, "0 0 4294967295"); ok != want || ok && got != (Range{1_001_000_000, 1_000_000_000}) {
			t.Errorf("%q: %v %t", lines, got, ok)
		}
	}
}
