package kit

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"incusd/api"
)

func TestEnvFilesParseAsPeopleSaveThem(t *testing.T) {
	wide := "\xff\xfe"
	for _, unit := range utf16.Encode([]rune("A=b c\r\n")) {
		wide += string([]byte{byte(unit), byte(unit >> 8)})
	}
	for text, want := range map[string]string{
		"A=b": "b", "\ufeffA=b\r\n": "b", wide: "b c", "# x\rA=b\r": "b", "\n  export  A = b \t\n\nB=\n": "b",
		"A=b # comment": "b", "A=b#c": "b#c", "A=#b": "#b", "A=b=/+ c": "b=/+ c", "A=b\nA=b": "b",
		`A='$b "c" \ # d' # e`: `$b "c" \ # d`, `A="it's \"\$\\"`: `it's "$\`, `A='it'\''s'`: "it's", `A=" b "`: " b ",
	} {
		got, err := parseEnv([]byte(text))
		if err != nil || !maps.Equal(got, map[string]string{"A": want}) {
			t.Errorf("%q: %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestErrorsNameTheLineAndQuoteNothing(t *testing.T) {
	for _, line := range []string{
		"secret", "secret==", "B: secret", "B='secret", "B=$secret", `B="$(secret)"`, "B=`secret`", `B=secret\n`, "B=secret\x1b",
		"B=secret\xff", "A=secret",
	} {
		_, err := parseEnv([]byte("A=b\n" + line))
		if err == nil || !strings.HasPrefix(err.Error(), "line 2: ") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%q: %v", line, err)
		}
	}
}

func TestShellLoadsAnyValueAsText(t *testing.T) {
	dir := t.TempDir()
	const value = "it's $(touch ran) `touch ran` \"\\ # ;é"
	path := filepath.Join(dir, "kit.txt")
	c := api.BackupConnection{URL: value, Password: value, Environment: map[string]string{"RESTIC_REST_PASSWORD": value}}
	if err := Create(path, "x\ntouch ran", c); err != nil {
		t.Fatal(err)
	}
	shell := exec.Command("sh", "-ec", "set -a; . ./kit.txt; printenv RESTIC_REPOSITORY RESTIC_PASSWORD RESTIC_REST_PASSWORD; ls -A")
	shell.Dir = dir
	if out, err := shell.CombinedOutput(); err != nil || string(out) != strings.Repeat(value+"\n", 3)+"kit.txt\n" {
		t.Errorf("%v: %s", err, out)
	}
	if info, err := os.Stat(path); err != nil || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if err := Create(path, "other", c); !os.IsExist(err) {
		t.Errorf("a second kit in the same file: %v", err)
	}
}

func FuzzKitKeepsWhatWasParsed(f *testing.F) {
	f.Add([]byte("RESTIC_REPOSITORY=/a b\nexport RESTIC_PASSWORD='it'\\''s' # c\r\nA=\"\\$\"\n"))
	f.Add([]byte("\xfe\xff\x00A\x00=\x00b"))
	f.Fuzz(func(t *testing.T, data []byte) {
		want, err := parse(data)
		if err != nil {
			return
		}
		text, err := Format("offsite", want)
		if err != nil {
			t.Fatal(err)
		}
		got, err := parse(text)
		if err != nil || got.URL != want.URL || got.Password != want.Password || !maps.Equal(got.Environment, want.Environment) {
			t.Errorf("%q became %q: %v", data, text, err)
		}
	})
}
