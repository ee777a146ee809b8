package recoverykit

import (
	"maps"
	"strings"
	"testing"
	"unicode/utf16"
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

func FuzzKitKeepsWhatWasParsed(f *testing.F) {
	f.Add([]byte("RESTIC_REPOSITORY=/a b\nexport RESTIC_PASSWORD='it'\\''s' # c\r\nA=\"\\$\"\n"))
	f.Add([]byte("\xfe\xff\x00A\x00=\x00b"))
	f.Fuzz(func(t *testing.T, data []byte) {
		want, err := Parse(data)
		if err != nil {
			return
		}
		text, err := Format("offsite", want)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Parse(text)
		if err != nil || got.URL != want.URL || got.Password != want.Password || !maps.Equal(got.Environment, want.Environment) {
			t.Errorf("%q became %q: %v", data, text, err)
		}
	})
}
