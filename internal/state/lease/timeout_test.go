package lease

import (
	"testing"
	"time"
)

func periods(t Timeout) [4]time.Duration {
	return [4]time.Duration{t.RenewInterval(), t.Term(), t.Silence(), t.Wait()}
}

// Members before command version 4 have these periods built in.
func TestDefaultTimeoutHasTheReleasedPeriods(t *testing.T) {
	want := [4]time.Duration{2 * time.Second, 15 * time.Second, 5 * time.Second, 18 * time.Second}
	if got := periods(TimeoutOf(23)); got != want || TimeoutOf(23) != DefaultTimeout {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestPeriodsGrowWithTheTimeoutAndKeepTheirMargins(t *testing.T) {
	var before [4]time.Duration
	for seconds := int(MinTimeout); seconds <= int(MaxTimeout); seconds++ {
		timeout := TimeoutOf(seconds)
		p := periods(timeout)
		for i := range p {
			if p[i] < before[i] {
				t.Errorf("%d s has the periods %v, after %v", seconds, p, before)
			}
		}
		before = p
		margins := timeout.Wait() > timeout.Term()*11/10 && timeout.Silence() > 2*timeout.RenewInterval()
		if !timeout.Valid() || !margins || timeout.Silence()+timeout.Wait() != time.Duration(seconds)*time.Second {
			t.Errorf("%d s has the periods %v", seconds, p)
		}
	}
	for _, invalid := range []Timeout{-1, MinTimeout - 1, 23, MaxTimeout + 1} {
		if invalid.Valid() {
			t.Errorf("%d is valid", invalid)
		}
	}
}
