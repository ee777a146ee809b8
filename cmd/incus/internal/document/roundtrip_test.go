package document

import (
	"reflect"
	"testing"
	"unicode/utf8"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

// This is incus config show | incus config edit.
func FuzzShownObjectsReadBack(f *testing.F) {
	for _, text := range []string{"\tx\ny", "\n\tx", "<<", "null", "2020-01-01", "1.10", "\u00a0a", "a\u200b", "“a”", "„a“", "a\n```", "a\x7f", "a\n\n"} {
		f.Add(text, "value")
		f.Add("key", text)
	}
	f.Fuzz(func(t *testing.T, name, value string) {
		if !utf8.ValidString(name) || !utf8.ValidString(value) {
			return // the API is JSON
		}
		want := api.ProfilePut{
			Description: value, Config: api.ConfigMap{"user." + name: value, "raw.lxc": value},
			Devices: map[string]api.ConfigMap{name: {"source": value}},
		}
		text, err := yamltext.Marshal(want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := Decode[api.ProfilePut](text); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q is written as\n%s\nand read as %q, %v", want, text, got, err)
		}
	})
}
