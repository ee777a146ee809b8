package document

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
)

// A server is a type like those that the commands read.
type server struct {
	Config       api.ConfigMap          `yaml:"config"`
	StoragePools []api.StoragePoolsPost `yaml:"storage_pools"`
	Profiles     []api.ProfilesPost     `yaml:"profiles"`
	Cluster      *api.ClusterPut        `yaml:"cluster"`
	Members      []string               `yaml:"members"`
	Limit        int                    `yaml:"limit"`
}

func TestErrorsIncludeTheLine(t *testing.T) {
	for text, want := range map[string]string{
		"limit: 1\n---\n# two\nlimit: 2\n": `line 4: a second YAML document begins here: use one file for each, or delete the line "---" above`,

		// Misplaced keys.
		"storage_pools:\n- name: p\n  driver: dir\n  source: /srv\n  size: 1GiB\n": `line 4: "source" belongs under "config"; line 5: "size" belongs under "config"`,
		"storage_pools:\n- name: p\n  config:\n    driver: dir\n":                  `line 4: "driver" belongs beside "config", and not under it`,
		"config:\n  a: 1\n  storage_pools:\n  - name: a\n":                         `line 3: "storage_pools" belongs at the top`,
		"server_name: a\ndriver: dir\n":                                            `line 1: "server_name" belongs under "cluster"; line 2: "driver" belongs to an entry of "storage_pools"`,
		"cluster:\n  core.https_address: a\n  config: {}\n":                        `line 2: "core.https_address" belongs under "config" at the top; line 3: "config" belongs at the top`,
		"profiles:\n- name: a\n  root: {path: /}\n  nictype: x\n  limits.cpu: 2\n": `line 3: "root" belongs under "devices"; line 4: "nictype" belongs to a device, under "devices"; line 5: "limits.cpu" belongs under "config"`,
		"clutser: {}\nnonsense: 1\n":                                               `line 1: unknown key "clutser" (did you mean "cluster"?); line 2: unknown key "nonsense"`,

		// Mismatched types.
		"config:\n  a: [x]\n":                                `line 2: "a" takes one value: quote a value that begins with [`,
		"config:\n  core:\n    https_address: x\n":           `line 2: "core" has nested keys: use a dotted key, such as "core.https_address: VALUE"`,
		"config:\n  a: 1\n  b: 2\n  a: 3\n":                  `line 4: "a" is duplicated, first in line 2: delete one of them`,
		"storage_pools:\n  name: p\n  driver: dir\n":         `line 2: "storage_pools" is a list: begin each entry with "- "`,
		"members: one\n":                                     `line 1: "members" is a list: write [one]`,
		"cluster:\n- enabled: true\n":                        `line 2: "cluster" is a mapping, not a list: remove the "- " before its keys`,
		"cluster:\n  enabled: perhaps\nlimit: many\n":        `line 2: "enabled" is true or false, and not "perhaps"; line 3: "limit" is a number, and not "many"`,
		"config:\n  a: “x”\n":                                `line 2: “x” is enclosed in typographic quotes, which would become part of the value: use " or none`,
		"config:\n  a = 1\n":                                 `line 2: "config" must be a mapping of "KEY: VALUE" lines, not "a = 1"`,
		"profiles:\n- name: a\n  devices:\n    type: disk\n": `line 4: "type" is directly under "devices": add a name of your choice, and nest the keys under it`,
		"server1.yaml\n":                                     `line 1: expected a mapping, found the text "server1.yaml"`,

		// Text.
		"cluster:\n  cluster_password: 123\u00a0\n": `line 2: "…" ends with the invisible character U+00A0: delete it`,
		"cluster:\n  cluster_password: “123”\n":     `line 2: … is enclosed in typographic quotes, which would become part of the value: use " or none`,
		"config:\n  a: \x1b[1m\n":                   `line 2 has the control character U+001B: delete it`,
	} {
		if _, err := Decode[server]([]byte(text)); err == nil || err.Error() != want {
			t.Errorf("%s\ngot  %v\nwant %s", text, err, want)
		}
	}
}

func TestSyntaxErrorsIncludeTheLinesAndNoValue(t *testing.T) {
	for text, want := range map[string]string{
		"config: [":                                    "line 1: invalid YAML (did not find expected node content)",
		"config:\n  a: [::]:8443\n":                    "line 2 or earlier: invalid YAML (did not find expected node content)",
		"config:\n  a: */5 * * * *\n  b: 1\n":          "line 2 or earlier: invalid YAML (did not find expected alphabetic or numeric character)",
		"config:\n  a: 1\n   b: 1\nlimit: 4\n":         "line 3 or earlier: invalid YAML (mapping values are not allowed in this context)",
		"config:\n  a: \"x\n  b: 1\nmembers: []\n":     "line 4 or earlier, back to line 2: invalid YAML (found unexpected end of stream)",
		"cluster:\n  cluster_password: *secret\n":      "line 2 or earlier: invalid YAML (unknown anchor)",
		"limit: 1\nconfig:\n  a: 1\n b: 1\n\n\nx: 4\n": "line 4 or earlier, back to line 3: invalid YAML (did not find expected key)",
	} {
		want += ": " + syntaxAdvice
		if _, err := Decode[server]([]byte(text)); err == nil || err.Error() != want {
			t.Errorf("%s\ngot  %v\nwant %s", text, err, want)
		}
	}
}

// The tests of package preseed have the encodings, and the traces of pasting.
func TestJSONAndQuotedNumbersAreAccepted(t *testing.T) {
	want := server{Config: api.ConfigMap{"user.a": "Größe 💾", "user.b": "1"}, Limit: 3}
	for _, text := range []string{
		"config:\n  user.a: Größe 💾\n  user.b: \"1\"\nlimit: \"3\"\n",
		`{"config": {"user.a": "Gr\u00f6\u00dfe 💾", "user.b": 1}, "limit": 3}`,
	} {
		if got, err := Decode[server]([]byte(text)); err != nil || !cmp.Equal(want, got) {
			t.Errorf("%s: got %v, %v", text, got, err)
		}
	}
}

func TestValuesStayAsWritten(t *testing.T) {
	for text, want := range map[string]string{
		"yes": "yes", "on": "on", "True": "True", "~": "", "null": "", "": "", `"0700"`: "0700", "012345": "012345", "0o17": "0o17", "0x1F": "0x1F",
		"08": "08", "1_000": "1_000", "1e3": "1e3", "1.10": "1.10", "3.0": "3.0", "0.00001": "0.00001", "+49301": "+49301", ".inf": ".inf",
		"12:30": "12:30", "10GiB": "10GiB", "123456789012345678901": "123456789012345678901", "2026-12-22": "2026-12-22", "“typed”": "“typed”",
	} {
		got, err := Decode[server]([]byte("config:\n  user.a: " + text + "\n"))
		if err != nil || got.Config["user.a"] != want {
			t.Errorf("%s: got %q, %v; want %q", text, got.Config["user.a"], err, want)
		}
	}
}

func TestAliasesAreFollowed(t *testing.T) {
	got, err := Decode[server]([]byte("config: &all {a: 1}\nprofiles:\n- {name: p, config: {<<: *all, b: 2}}\n- {name: q, config: *all}\n"))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(api.ConfigMap{"a": "1", "b": "2"}, got.Profiles[0].Config); diff != "" {
		t.Error(diff)
	}
	for _, wrong := range []string{"profiles: &a [*a]", "config: &a {<<: *a}", "config: &a {<<: [*a, *a]}",
		"cluster: &c {enabled: true}\nprofiles: [{<<: *c}]"} {
		if _, err := Decode[server]([]byte(wrong)); err == nil {
			t.Errorf("%s was accepted", wrong)
		}
	}
}

func TestErrorsAboutLargeDocumentsAreShort(t *testing.T) {
	long := strings.Repeat("k", 100_000)
	for want, text := range map[string]string{
		"first in line 1: delete one of them; and more errors": strings.Repeat("limit: 1\n", 2000),
		`line 1: unknown key "k"`:                              "{" + strings.Repeat("k,", 10_000) + "}",
		`line 1: unknown key "kkk`:                             "? " + long,
		"line 2 or earlier: invalid YAML":                      long + "\na: 1",
		"aliases repeat too much":                              "members: [&a " + long + strings.Repeat(", *a", 100) + "]",
		"more than 300000 lines":                               strings.Repeat("\n", 300_001),
	} {
		if _, err := Decode[server]([]byte(text)); err == nil || !strings.Contains(err.Error(), want) || len(err.Error()) > 1000 {
			t.Errorf("got %.1000v, want %q", err, want)
		}
	}
}

func TestLineLocatesValues(t *testing.T) {
	_, doc, err := Read[server]([]byte("# a file\nstorage_pools:\n- name: a\n- driver: dir\n  name: b\n"))
	if err != nil {
		t.Fatal(err)
	}
	for want, path := range map[int][]any{2: {"storage_pools"}, 3: {"storage_pools", 0, "driver"}, 5: {"storage_pools", 1, "name"}} {
		if got := doc.Line(path...); got != want {
			t.Errorf("%v is in line %d, got %d", path, want, got)
		}
	}
}

func TestEmptyDocumentsAreDetected(t *testing.T) {
	for text, want := range map[string]bool{"": true, "# nothing\n": true, "---\n": true, "{}": false} {
		if _, doc, err := Read[server]([]byte(text)); err != nil || doc.Empty() != want {
			t.Errorf("%q: %v, %v", text, doc, err)
		}
	}
}

func TestUnquotedTemplateGetsTheAdviceToQuoteIt(t *testing.T) {
	for _, value := range []string{"{{ creation_date }}", "{{ creation_date|date:'2006-01-02' }}", "{{ a }}-b", "{% if a %}b{% endif %}"} {
		_, err := Decode[api.ProfilePut]([]byte("config:\n  snapshots.pattern: " + value + "\n"))
		if err == nil || !strings.HasPrefix(err.Error(), "line 2") || !strings.Contains(err.Error(), " quote ") {
			t.Errorf("%s: got %v", value, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("config: {a: 1}\ncluster: {enabled: true, server_name: a}"))
	f.Add([]byte("a: &a [*a]\nb: [::]:1\n\tc"))
	f.Add([]byte("\xff\xfea\x00:\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := Decode[server](data); err != nil && err.Error() == "" {
			t.Error("a refusal says nothing")
		}
	})
}

func TestJSONMayEscapeEmojiAsSurrogatePairs(t *testing.T) {
	got, err := Decode[map[string]string]([]byte(`{"a": "\ud83d\udcbe \u00e9\n", "b": "\\ud83d\\udcbe"}`))
	if err != nil || got["a"] != "💾 é\n" || got["b"] != `\ud83d\udcbe` {
		t.Errorf("got %q, %v", got, err)
	}
}
