package storage

import (
	"os"
	"path/filepath"
	"testing"
)

func TestEarlierStateOfAPoolIsARollbackUntilItIsForgotten(t *testing.T) {
	m, _ := newTestManager(t)
	p := createPool(t, m, Pool{ID: "a", Name: "a", Driver: "dir"})
	require := func(when string, want bool) {
		t.Helper()
		if got, err := m.IsRolledBack(t.Context(), p, "chain"); got != want || err != nil {
			t.Fatalf("%s: got %t, %v", when, got, err)
		}
	}
	require("without a round", false)
	must(t, m.MarkRound(t.Context(), p, "chain", 500))
	require("after a round", false)
	dir, err := m.drivers["dir"].RecordDir(t.Context(), p, false)
	must(t, err)
	inPool := filepath.Join(dir, roundMarkName("chain"))
	earlier, err := os.ReadFile(inPool)
	must(t, err)

	must(t, m.DeleteCheckpoints(t.Context(), p, "chain", 0))
	if _, err := os.Stat(inPool); !os.IsNotExist(err) {
		t.Errorf("the mark outlives its chain: %v", err)
	}
	must(t, m.MarkRound(t.Context(), p, "chain", 1))
	must(t, os.WriteFile(inPool, earlier, 0o600))
	require("with the mark of a former chain", true)
	must(t, os.Remove(inPool))
	require("without a mark", true)
	must(t, m.ForgetRound(p, "chain"))
	require("after ForgetRound", false)
}
