package state

import "testing"

func TestProbeChangesNothing(t *testing.T) {
	for name, w := range map[string]*world{"empty": newWorld(t), "cluster": three(t)} {
		before, requests := w.tables(), w.s.View().NextRequest()
		probe, err := NewProbe(start)
		if err != nil {
			t.Fatal(err)
		}
		if result := w.entry(probe)[0]; result.Err == nil || !IsProbeResult(result.Err) {
			t.Errorf("%s: the result is %+v", name, result)
		}
		w.happened()
		if w.tables() != before || w.s.View().NextRequest() != requests {
			t.Errorf("%s: the probe has changed the state", name)
		}
	}
}
