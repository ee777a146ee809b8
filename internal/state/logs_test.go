package state

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"

	"incusd/api"
)

// Members of different builds must agree on every page boundary and every eviction, so the checksum for format 2 must
// never change.
//
//test:norace
func TestLogsOfFormat2NeverChange(t *testing.T) {
	const want = "6f415990c583d579cbc7324d9d84a1fab323d171fb73bcdeaa005809008bc967"
	w := clusterAtVersion(t, 2)
	entry := func(i int, result string) api.AuditEntry {
		return api.AuditEntry{ID: fmt.Sprint(i), Number: uint64(max(0, i-50)), Result: result, Restricted: i%3 == 0,
			Object: strings.Repeat("o", i%250), Keys: strings.Fields(strings.Repeat(strings.Repeat("k", 200)+" ", i%30))}
	}
	for i := range 1200 {
		entries := []api.AuditEntry{entry(i, api.AuditStarted)}
		if i >= 40 && (i%5 != 0 || i > 1000) { // the late ones empty whole pages
			entries = append(entries, entry(i-40, api.AuditSuccess))
		}
		w.ask(fmt.Sprint(i%1100, strings.Repeat("r", 4000)), KindAuditRecord, AuditRecord{Entries: entries})
		if i == 1150 {
			if err := w.s.Restore(bytes.NewReader(persist(t, w.s.View()))); err != nil {
				t.Fatal(err)
			}
		}
	}
	sum := sha256.New()
	for line := range bytes.Lines(persist(t, w.s.View())) {
		for _, table := range []string{"request", "audit", "restricted-audit"} {
			if bytes.HasPrefix(line, []byte(`{"table":"`+table+`"`)) {
				sum.Write(line)
			}
		}
	}
	if got := fmt.Sprintf("%x", sum.Sum(nil)); got != want {
		t.Errorf("checksum %s, want %s", got, want)
	}
}
