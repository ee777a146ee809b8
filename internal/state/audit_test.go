package state

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"incusd/api"
)

func (w *world) audit(entries ...api.AuditEntry) {
	w.must(KindAuditRecord, AuditRecord{Entries: entries})
}

func TestAuditEntryIsWrittenOnlyWithItsChange(t *testing.T) {
	w := newCluster(t)
	for id, expect := range map[string]string{"made": "", "refused": "another state"} {
		cmd, err := NewCommand(KindConfigSet, id, start, nil, ConfigSet{Set: map[string]string{"user.a": "1"}, Expect: expect})
		if err != nil {
			t.Fatal(err)
		}
		cmd.Audit = &api.AuditEntry{ID: id, Result: api.AuditSuccess}
		w.entry(cmd, cmd)
		if Fit(&cmd, clusterAtVersion(t, 1).s.View()); cmd.Audit != nil {
			t.Error("a member of the released build would get an entry")
		}
	}
	if got := w.s.View().AuditAfter(0); len(got) != 1 || got[0].ID != "made" || got[0].Number != 1 || !got[0].Time.Equal(start) {
		t.Errorf("the log has %+v", got)
	}
}

func TestAuditUpdatesMayArriveInAnyOrder(t *testing.T) {
	for order, want := range map[string]string{
		"started success": "2 success", "success started": "1 success", "success success": "1 success",
		"unknown success": "2 success", "success unknown": "1 success", "started success failure": "3 failure",
	} {
		w := newCluster(t)
		for result := range strings.FieldsSeq(order) {
			w.audit(api.AuditEntry{ID: "a", Result: result})
		}
		if got := w.s.View().AuditAfter(0); len(got) != 1 || fmt.Sprint(got[0].Number, " ", got[0].Result) != want {
			t.Errorf("%s: %d entries, the first is %+v", order, len(got), got[0])
		}
	}
}

//test:norace
func TestAuditLogIsBoundedPerClientClass(t *testing.T) {
	w := newCluster(t)
	w.audit(api.AuditEntry{ID: "first"})
	keys := slices.Repeat([]string{strings.Repeat("ü", 150)}, MaxAuditKeys+3)
	flood := func(restricted bool) []*api.AuditEntry {
		for n := range 260 {
			w.audit(api.AuditEntry{ID: fmt.Sprint(restricted, n), Restricted: restricted, Keys: keys})
		}
		return w.s.View().AuditAfter(0)
	}
	if all := flood(true); all[0].ID != "first" || len(all) > 130 || all[1].MoreKeys != 3 {
		t.Errorf("%d entries, from %s", len(all), all[0].ID)
	}
	if all := flood(false); all[0].ID == "first" {
		t.Error("the oldest entry has stayed")
	}
	data, again := persist(t, w.s.View()), New()
	if len(data) > (MaxAudit+MaxRestrictedAudit)*21/20 {
		t.Errorf("a snapshot has %d bytes", len(data))
	}
	if err := again.Restore(bytes.NewReader(data)); err != nil || !again.View().counts.equal(w.s.View().counts) {
		t.Errorf("restored: %v, %+v", err, again.View().counts)
	}
	if newest := again.View().AuditAfter(510); len(newest) != 11 || newest[10].Number != again.View().LastAudit() {
		t.Errorf("%d of 521 entries follow number 510", len(newest))
	}
}

func TestRestrictedClientEvictsOnlyItsOwnAuditEntries(t *testing.T) {
	w := newCluster(t)
	keys := slices.Repeat([]string{strings.Repeat("k", 200)}, MaxAuditKeys)
	for n := range 400 {
		if n%40 == 0 {
			w.audit(api.AuditEntry{ID: fmt.Sprint("quiet", n), Restricted: true, Fingerprint: "quiet"})
		}
		w.audit(api.AuditEntry{ID: fmt.Sprint(n), Restricted: true, Fingerprint: "loud", Project: fmt.Sprint(n), Keys: keys})
	}
	counts, size := map[string]int{}, 0
	for _, e := range w.s.View().AuditAfter(0) {
		counts[e.Fingerprint]++
		size += auditSize(e)
	}
	if counts["quiet"] != 10 || counts["loud"] == 400 || size > MaxRestrictedAudit || size != w.s.View().counts.restrictedAudit {
		t.Errorf("the log has %v in %d bytes", counts, size)
	}
	if err := New().Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
		t.Error(err)
	}
}

func TestRequestsThatEndMuchLaterAreInTheAuditLogOnce(t *testing.T) {
	w := newCluster(t)
	const requests = 10*auditPageLength + 1
	var earlier *View
	for _, result := range []string{api.AuditStarted, api.AuditSuccess} {
		earlier = w.s.View()
		for n := range requests {
			w.audit(api.AuditEntry{ID: fmt.Sprint(n), Number: uint64(n), Result: result})
		}
	}
	for result, view := range map[string]*View{api.AuditStarted: earlier, api.AuditSuccess: w.s.View()} {
		all, size := view.AuditAfter(0), 0
		for n, e := range all {
			if size += auditSize(e); e.ID != fmt.Sprint(n) || e.Result != result {
				t.Fatalf("entry %d is %+v, want %s", n, e, result)
			}
		}
		if len(all) != requests || size != view.counts.audit {
			t.Errorf("%d entries of %d bytes count for %d", len(all), size, view.counts.audit)
		}
	}
}

func TestUnknownResultEndsAnEntryOnlyInTheNewFormat(t *testing.T) {
	for version, want := range map[int]string{MinCommandVersion: api.AuditStarted, CommandVersion: api.AuditUnknown} {
		w := clusterAtVersion(t, version)
		for _, result := range []string{api.AuditStarted, api.AuditUnknown, api.AuditStarted} {
			w.audit(api.AuditEntry{ID: "a", Result: result})
		}
		if got := w.s.View().AuditAfter(0)[0].Result; got != want {
			t.Errorf("version %d has the result %s", version, got)
		}
	}
}

func TestLastReleaseGetsNoNewFieldOfAnAuditEntry(t *testing.T) {
	view := clusterAtVersion(t, MinCommandVersion).s.View()
	for _, e := range []api.AuditEntry{{StartedAt: start}, {Executor: "id1"}, {InstanceID: "i1"}, {Former: map[string]string{"a": "1"}}} {
		for entry, wantsRefusal := range map[*api.AuditEntry]bool{&e: true, new(view.FitAudit(e)): false} {
			cmd, err := NewCommand(KindAuditRecord, "", start, nil, AuditRecord{Entries: []api.AuditEntry{*entry}})
			if err != nil {
				t.Fatal(err)
			}
			if err := Check(&cmd, view); (err != nil) != wantsRefusal {
				t.Errorf("%+v: %v", entry, err)
			}
		}
		cmd := Command{Audit: &e}
		if Fit(&cmd, view); !reflect.DeepEqual(*cmd.Audit, api.AuditEntry{}) {
			t.Errorf("a command carries %+v", cmd.Audit)
		}
	}
}

func TestFormerValuesOfAnAuditEntryAreBounded(t *testing.T) {
	e := api.AuditEntry{Former: map[string]string{"unlisted": "1"}}
	for n := range 2 * MaxAuditKeys {
		e.Keys = append(e.Keys, fmt.Sprint("key", n))
		e.Former[e.Keys[n]] = strings.Repeat("v", 1000)
	}
	got := TruncateAudit(e)
	if len(got.Former) != 7 || len(got.Former["key0"]) != maxKeyText || !reflect.DeepEqual(TruncateAudit(got), got) {
		t.Errorf("the entry has %q", got.Former)
	}
}
