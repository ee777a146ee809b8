package collect

import (
	"reflect"
	"strconv"
	"testing"
)

func TestResults(t *testing.T) {
	isEven := func(n int) bool { return n%2 == 0 }
	type config = map[string]string
	var created config
	Put(&created, "a", "1")
	Put(&created, "b", "2")
	var counts map[string]*int
	*Entry(&counts, "a")++
	*Entry(&counts, "a")++
	first, found := Find([]int{1, 2, 4}, isEven)
	_, foundInOdd := Find([]int{1, 3}, isEven)

	for name, c := range map[string]struct{ got, want any }{
		"Map":                {Map([]int{2, 1}, strconv.Itoa), []string{"2", "1"}},
		"Map of nothing":     {Map([]int{}, strconv.Itoa), []string(nil)},
		"MapValues":          {MapValues(map[string]int{"a": 1}, strconv.Itoa), config{"a": "1"}},
		"Filter":             {Filter([]int{4, 1, 2}, isEven), []int{4, 2}},
		"Filter, none kept":  {Filter([]int{1}, isEven), []int(nil)},
		"Find":               {[]any{first, found, foundInOdd}, []any{2, true, false}},
		"Union":              {Union([]int{2, 1}, 1, 3, 3), []int{2, 1, 3}},
		"Set":                {Set([]int{1, 1, 2}), map[int]bool{1: true, 2: true}},
		"Put":                {created, config{"a": "1", "b": "2"}},
		"Entry":              {counts, map[string]*int{"a": new(2)}},
		"Merge":              {Merge(config{"a": "1", "b": "1"}, config{"b": ""}), config{"a": "1", "b": ""}},
		"Merge of nothing":   {Merge(nil, nil), config{}},
		"Changes":            {Changes(config{"a": "1", "b": "1", "c": "1"}, config{"a": "1", "b": "2", "d": "2"}), config{"b": "2", "c": "", "d": "2"}},
		"Changes, empty key": {Changes(config{"a": ""}, config{"b": ""}), config{}},
	} {
		if !reflect.DeepEqual(c.got, c.want) {
			t.Errorf("%s: got %#v, want %#v", name, c.got, c.want)
		}
	}
}

func TestUnionLeavesItsArgumentAlone(t *testing.T) {
	list := []int{1, 2}
	Union(list[:1], 3)
	if list[1] != 2 {
		t.Errorf("the list is %v", list)
	}
}
