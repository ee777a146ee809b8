package schedule

import (
	"testing"
)

func TestKeepIsParsed(t *testing.T) {
	for text, want := range map[string]Keep{"": {}, "daily=7 weekly=4": {Daily: 7, Weekly: 4}, " last=1,yearly=2, ": {Last: 1, Yearly: 2}} {
		if got, err := ParseKeep(text); err != nil || got != want {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"7", "daily", "daily=0", "daily=-1", "daily=1 daily=2", "dayly=7", "daily=100001"} {
		if got, err := ParseKeep(text); err == nil || got != (Keep{}) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}

func FuzzParseKeep(f *testing.F) {
	f.Add("last=3 hourly=24,monthly=6")
	f.Fuzz(func(t *testing.T, text string) {
		keep, err := ParseKeep(text)
		if lowest := min(keep.Last, keep.Hourly, keep.Daily, keep.Weekly, keep.Monthly, keep.Yearly); lowest < 0 || err != nil && keep != (Keep{}) {
			t.Fatal(keep, err)
		}
	})
}
