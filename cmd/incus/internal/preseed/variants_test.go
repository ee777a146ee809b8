package preseed

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/document"
)

const samplePreseed = `config:
  core.https_address: 192.0.2.1:8443
  user.note: Größe 💾
storage_pools:
- name: local
  driver: btrfs
  config:
    size: 10GiB
`

const sampleProfile = `config:
  limits.cpu: 2
  user.note: Größe 💾
  cloud-init.user-data: |
    #cloud-config
    packages: [git]
devices:
  root: {type: disk, path: /, pool: local}
`

func replacing(pairs ...string) func(string) string { return strings.NewReplacer(pairs...).Replace }

func between(before, after string) func(string) string {
	return func(text string) string { return before + text + after }
}

func inUTF16(order binary.AppendByteOrder, mark string) func(string) string {
	return func(text string) string {
		var data []byte
		for _, unit := range utf16.Encode([]rune(mark + strings.ReplaceAll(text, "\n", "\r\n"))) {
			data = order.AppendUint16(data, unit)
		}
		return string(data)
	}
}

// variants has the ways in which people save or paste a file. A variant without a refusal must give the result of the original.
var variants = []struct {
	name    string
	change  func(string) string
	refusal string
}{
	{"byte-order mark", between("\uFEFF", ""), ""},
	{"Windows line endings", replacing("\n", "\r\n"), ""},
	{"carriage returns", replacing("\n", "\r"), ""},
	{"UTF-16 of PowerShell", inUTF16(binary.LittleEndian, "\uFEFF"), ""},
	{"big-endian UTF-16", inUTF16(binary.BigEndian, "\uFEFF"), ""},
	{"no final line ending", strings.TrimSpace, ""},
	{"blank lines and comments", between("\n# Köln\n\n", "\n\n# end"), ""},
	{"document markers", between("%YAML 1.1\n---\n", "...\n---\n"), ""},
	{"Markdown fence", between("\n```yaml\n", "```\n\n"), ""},
	{"indented Markdown fence", func(text string) string { return strings.ReplaceAll("\n```\n"+text+"```", "\n", "\n    ") }, ""},
	{"trailing spaces", replacing("💾\n", "💾 \t\n", "config:\n", "config:  \n"), ""},

	{"UTF-16 without a mark", inUTF16(binary.LittleEndian, ""), "line 1: the text is not UTF-8: save the file again"},
	{"Windows code page", replacing("öß", "\xf6\xdf", "💾", "?"), "line 3: the text is not UTF-8: save the file again"},
	{"end mark of DOS", between("", "\x1a"), "line 9 has the control character U+001A: delete it"},
	{"unclosed Markdown fence", between("```yaml\n", ""), "line 1: invalid YAML"},
	{"mistake in a Markdown fence", between("\n```\nconfg: {}\n", "```"), `line 3: unknown key "confg"`},
	{"indentation with a tab", replacing("  user", "\tuser"), "line 3 or earlier, back to line 2: invalid YAML (found a tab"},
	{"indentation with no-break spaces", replacing("  user", "\u00a0\u00a0user"), "the invisible character U+00A0"},
	{"no-break space after a colon", replacing("note: ", "note:\u00a0"), "line 3 has the invisible character U+00A0"},
	{"no-break space before a value", replacing("note: ", "note: \u00a0"), `line 3: "\u00a0Größe 💾" begins with the invisible`},
	{"zero-width space after a value", replacing("💾", "💾\u200b"), `line 3: "Größe 💾\u200b" ends with the invisible character U+200B`},
	{"byte-order mark of a second file", replacing("user.note", "\uFEFFuser.note"), "line 3: \"\\ufeffuser.note\" begins with the"},
	{"surrogate pair in YAML", replacing("Größe 💾", `"Größe \ud83d\udcbe"`), "line 3 or earlier: invalid YAML (found invalid Unicode"},
}

func TestVariantsOfAPreseedAreReadAlikeOrRefused(t *testing.T) {
	checkVariants(t, samplePreseed, func(data []byte) (api.ConfigMap, any, error) {
		p, err := Parse(data)
		if err != nil {
			return nil, nil, err
		}
		p.Source = nil // the lines may differ
		return p.Config, p, nil
	})
}

func TestVariantsOfAProfileAreReadAlikeOrRefused(t *testing.T) {
	checkVariants(t, sampleProfile, func(data []byte) (api.ConfigMap, any, error) {
		p, err := document.Decode[api.ProfilePut](data)
		return p.Config, p, err
	})
}

func checkVariants(t *testing.T, sample string, read func([]byte) (config api.ConfigMap, object any, err error)) {
	config, want, err := read([]byte(sample))
	if err != nil || config["user.note"] != "Größe 💾" {
		t.Fatalf("the sample has the configuration %q: %v", config, err)
	}
	for _, v := range variants {
		_, got, err := read([]byte(v.change(sample)))
		switch {
		case v.refusal != "":
			if err == nil || !strings.Contains(err.Error(), v.refusal) {
				t.Errorf("%s: got %v, want %s", v.name, err, v.refusal)
			}
		case err != nil:
			t.Errorf("%s: %v", v.name, err)
		case !cmp.Equal(want, got):
			t.Errorf("%s: -want +got:\n%s", v.name, cmp.Diff(want, got))
		}
	}
}
