package document

import (
	"maps"
	"strings"
	"testing"
)

func TestEnvironmentReadsOrdinaryFiles(t *testing.T) {
	for text, want := range map[string]string{
		"\uFEFF# comment\r\n\r\n  A=b c \r\n": "b c",
		"export A = b=c # comment":            "b=c",
		"A=b#c $D":                            "b#c $D",
		"A=#b":                                "#b",
		"A= # comment":                        "",
		"A=first\nA=last":                     "last",
		`A="b # \"c\"\n\\n\d" # comment`:      "b # \"c\"\n\\n\\d",
		`A=' b\n"c"\'`:                        ` b\n"c"\`,
		"A=\"b\r\n# c\"\r\n":                  "b\n# c",
		`A={"b": 'c'}`:                        `{"b": 'c'}`,
	} {
		if got, err := Environment([]byte(text)); err != nil || !maps.Equal(got, map[string]string{"A": want}) {
			t.Errorf("%q: got %q, %v; want A=%q", text, got, err, want)
		}
	}
}

func TestEnvironmentNamesTheLineButNotItsValue(t *testing.T) {
	for text, want := range map[string]string{
		"A='\n'\nhunter2":      "line 3 is neither",
		"\n=hunter2":           "line 2 is neither",
		"A B=hunter2":          "line 1 is neither",
		"A: hunter2":           "line 1 is neither",
		"#\nA=\"hunter2\nB=c":  "line 2: the value lacks its closing quote",
		"A='it's hunter2'":     "line 1: text follows",
		"A=“hunter2”":          "line 1: the value is in typographic quotes",
		"A=b\nKEY=hunter2\xe4": "line 2: the text is not UTF-8",
	} {
		if _, err := Environment([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func FuzzEnvironment(f *testing.F) {
	f.Add([]byte("# c\nexport A=\"b\\n\" # c\nB='\n'\nC=d"))
	f.Fuzz(func(t *testing.T, data []byte) {
		variables, _ := Environment(data)
		for name := range variables {
			if name == "" || strings.ContainsAny(name, "= \t\n") {
				t.Errorf("accepted the name %q", name)
			}
		}
	})
}
