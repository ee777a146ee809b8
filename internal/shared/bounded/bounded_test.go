package bounded

import (
	"errors"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"incusd/api"
)

type (
	wide   struct{ Padding [1000]byte }
	nested struct {
		A []nested
		B []wide
	}
	embedding struct{ nested }
)

func destinations() []any {
	return []any{
		new(any), new([]wide), new([]*wide), new([][]wide), new([]string), new(map[string]wide), new([]map[string]string), new(embedding),
		new(struct{ A *wide }), new(api.InstancesPost), new(api.ConfigMap),
	}
}

// allocated returns the bytes that f allocates, including its garbage.
func allocated(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.TotalAlloc - before.TotalAlloc)
}

// A slice leaves up to five times its size as garbage while it grows, which Cost does not count, and each mismatch of types an error.
// Under the race detector, sync.Pool drops decoders at random.
//
//test:norace
func FuzzCostBoundsTheAllocations(f *testing.F) {
	for _, item := range []string{`0,`, `{},`, `[0],`, `"a",`, `{"a":"b"},`, `"\"[",`, "\"\xff\xff\","} {
		f.Add(`[`, item, `0]`)
	}
	f.Add(`{`, `"#":{},`, `"":0}`)
	f.Add(`{"devices":{`, `"#":{"a":1},`, `"":{}}}`)
	f.Add(`{"\\":0,"b":[`, `{},`, `{}]}`)
	f.Add(strings.Repeat(`{"a":[`, 20)+`{"a":[{}],"b":[`, `{},`, `{}]}`+strings.Repeat(`]}`, 20))
	f.Fuzz(func(t *testing.T, head, item, tail string) {
		data := []byte(head)
		for n := 0; n < 2000 && len(data) < 32<<10; n++ {
			data = append(data, strings.ReplaceAll(item, "#", strconv.Itoa(n))...)
		}
		data = append(data, tail...)
		for _, into := range destinations() {
			cost := Cost(data, into)
			got := allocated(func() { _ = Unmarshal(data, into, Small) })
			if got > 3*min(cost, Small)+256<<10 {
				t.Errorf("%T: %d bytes were allocated at a cost of %d", into, got, cost)
			}
		}
	})
}

func TestLimitDependsOnTheDestination(t *testing.T) {
	data := []byte("[" + strings.Repeat("{},", 10_000) + "{}]")
	if err := Unmarshal(data, new([]struct{ A int }), Small); err != nil {
		t.Error(err)
	}
	var large []wide
	if err := Unmarshal(data, &large, Small); !errors.As(err, new(*LimitError)) || large != nil {
		t.Errorf("%d elements, %v", len(large), err)
	}
}

func TestPunctuationInStringsCostsNothing(t *testing.T) {
	if a, b := Cost([]byte(`["\"{[,:"]`), nil), Cost([]byte(`["abcdef"]`), nil); a != b {
		t.Errorf("the costs are %d and %d", a, b)
	}
}

func TestFirstDropsOnlyWhatFollowsAValue(t *testing.T) {
	for text, want := range map[string]string{
		`{}`: `{}`, `{}{}`: `{}`, `{"a":1} x`: `{"a":1}`, `{}é`: `{}`, `{"a":`: `{"a":`, `x`: `x`, ``: ``,
		`{"a":1,"a":2}x`: `{"a":1,"a":2}`, "\"\xff\"x": "\"\xff\"",
	} {
		if got := First([]byte(text)); string(got) != want {
			t.Errorf("%q gives %q", text, got)
		}
	}
}

func TestLongestString(t *testing.T) {
	for text, want := range map[string]int{`[12345]`: 0, `{"abc":"d"}`: 3, `["a",     "b\"c"]`: 4, `"ab\`: 3, `"`: 0} {
		if got := LongestString([]byte(text)); got != want {
			t.Errorf("%s gives %d", text, got)
		}
	}
}
