package keys

import (
	"slices"
	"testing"
)

func TestFindPrefersNamesToPrefixesAndLaterRowsToEarlierOnes(t *testing.T) {
	table := Table{
		New("initial.uid", String, "", "replaced"),
		New("initial.uid", String, "", "exact"),
		New("initial.*", String, "", "prefix"),
	}
	for name, want := range map[string]string{"initial.uid": "exact", "initial.x": "prefix", "initial.a.b": "prefix", "initial.": "", "initial": ""} {
		if k, ok := table.Find(name); k.Doc != want || ok != (want != "") {
			t.Errorf("%s: found %q, %t, want %q", name, k.Doc, ok, want)
		}
	}
	var docs []string
	for _, k := range table.Sorted() {
		docs = append(docs, k.Doc)
	}
	if !slices.Equal(docs, []string{"prefix", "exact"}) || table[0].Doc != "replaced" {
		t.Errorf("Sorted has %q, and left %q first in the table", docs, table[0].Doc)
	}
}

func TestEachKindOfObjectHasItsErrorTexts(t *testing.T) {
	for _, c := range []struct {
		t       Type
		value   string
		wording Wording
		want    string
	}{
		{Bool, "x", ForInstance, `Invalid value for a boolean "x"`},
		{Bool, "x", ForServer, "invalid boolean"},
		{Bool, "x", ForStorage, `"x" is not a boolean`},
		{Bool, "x", ForNetwork, `"x" is not a boolean`},
		{Count, "-1", ForInstance, `Invalid value for an integer "-1": must be at least 0`},
		{Count, "-1", ForStorage, `"-1" is not a whole number`},
		{Between(1, 2), "x", ForInstance, `Invalid value for an integer "x"`},
		{Between(1, 2), "3", ForInstance, `Invalid value for a limit "3". Must be between 1 and 2`},
		{Between(1, 2), "x", ForServer, "invalid integer"},
		{Between(1, 2), "0", ForServer, "Value must be between 1 and 2"},
		{Between(1, 2), "x", ForNetwork, `"x" is not a number from 1 to 2`},
		{Integer, "x", ForNetwork, `Invalid value for an integer "x"`},
		{OneOf("a", "b"), "x", ForInstance, `Invalid value "x" (not one of [a b])`},
		{OneOf("a", "b"), "x", ForServer, "Value must be one of a, b"},
		{OneOf("a", "b"), "x", ForStorage, `"x" is not one of a, b`},
		{List("", OneOf("a", "b")), "a,x", ForNetwork, `"x" is not supported; use a, b`},
		{StrictList("", String), "a,", ForInstance, `Invalid value "a,": the list has an empty element`},
		{Either(Bool, Count), "x", ForInstance, `"x" isn't a valid value`},
	} {
		if _, err := c.t.Check(c.value, c.wording); err == nil || err.Error() != c.want {
			t.Errorf("got %v, want %s", err, c.want)
		}
		if _, err := c.t.Check("", c.wording); err != nil {
			t.Errorf("the empty value: %v", err)
		}
	}
}

func TestListHasTheCanonicalFormsOfItsElements(t *testing.T) {
	if got, err := List("", Bool).Parse("Yes, ,0,"); got != "true,false" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
