package yamltext

import (
	"reflect"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"
)

type sample struct {
	Text   string              `yaml:"text"`
	Map    map[string]string   `yaml:"map"`
	List   []string            `yaml:"list"`
	Nested []map[string]string `yaml:"nested"`
	Any    any                 `yaml:"any"`
}

func FuzzRoundTrip(f *testing.F) {
	for _, text := range []string{
		"", "\tx\ny", "\n\tx", " x\ny", "\n", "a\n\n", "a\n\tb\n", "a \nb", "<<", "null", "~", "2020-01-01", "2020-01-01T00:00:00Z", "1:30", "0o17",
		"a: b", "a,b", "- a", "---\n...\n", "# a", "a\u2028 b\n", "\u0085", "\r\n", "\xff\n", "\x00", "\ufeffa", "\u00a0a", "!!str", "*a", "? a",
	} {
		f.Add(text, "value")
		f.Add("key", text)
	}
	f.Fuzz(checkRoundTrip)
}

func checkRoundTrip(t *testing.T, key, value string) {
	want := sample{value, map[string]string{key: value}, []string{value, key}, []map[string]string{{key: value}}, value}
	text, err := Marshal(want)
	if err != nil {
		t.Fatalf("%q: %q: %v", key, value, err)
	}
	var got sample
	if err := yaml.Unmarshal(text, &got); err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%q: %q is written as\n%s\nand read as %q, %v", key, value, text, got, err)
	}
}

func TestAllShortTextsOfSpecialCharactersReadBack(t *testing.T) {
	var extend func(text string, left int)
	extend = func(text string, left int) {
		checkRoundTrip(t, text, text)
		for _, r := range "a\t\n\r #:-?'<\u0085\u2028\ufeff" {
			if left > 0 {
				extend(text+string(r), left-1)
			}
		}
	}
	extend("", 3)
}

func TestOrdinaryValuesKeepTheirStyle(t *testing.T) {
	text, err := Marshal(map[string]any{
		"address": "10.0.0.1:8443", "empty": map[string]string{}, "list": []any{"a,b", 1, nil}, "number": "1",
		"script": "#!/bin/sh\n\ttrue\n", "time": time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC), "word": "@daily",
	})
	const want = `address: 10.0.0.1:8443
empty: {}
list:
  - a,b
  - 1
  - null
number: "1"
script: |
  #!/bin/sh
  	true
time: 2026-01-02T03:04:05Z
word: '@daily'
`
	if err != nil || string(text) != want {
		t.Errorf("got\n%s%v", text, err)
	}
}

func TestANodeKeepsItsComments(t *testing.T) {
	var root yaml.Node
	if err := yaml.Unmarshal([]byte("# note\na: b\n"), &root); err != nil {
		t.Fatal(err)
	}
	root.Content[0].Content[1].Value = "\tx\ny"
	if text, err := Marshal(&root); err != nil || string(text) != "# note\na: \"\\tx\\ny\"\n" {
		t.Errorf("got %q, %v", text, err)
	}
}
