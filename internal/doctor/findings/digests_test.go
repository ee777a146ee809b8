package findings

import (
	"slices"
	"strings"
	"testing"
)

// withStates gives each member a digest: a letter for the content of its table "instance", or "-" for none. A letter in upper case
// means another build, and "x" a member that is down.
func (e *Evidence) withStates(states string) {
	for i, content := range strings.Fields(states) {
		m := &e.Members[i]
		switch content {
		case "x":
			m.Report = nil
		case "-":
		default:
			m.Digest = map[string]string{"member": "same", "instance": content}
			if content != strings.ToLower(content) {
				m.Report.Build = "0.7.0"
			}
		}
	}
	e.wrote()
}

func TestOnlyAMajorityOfOneBuildNamesTheMemberThatDiffers(t *testing.T) {
	for _, tt := range []struct{ states, want, says, uncompared string }{
		{"a a a", "", "", ""},
		{"a", "", "", ""},
		{"a x x", "", "", ""},
		{"a a -", "", "", "m3"},
		{"a a B", "", "", "m3"},
		{"a a B B", "", "", ""},
		{"a b a", "m2", "differs from that of m1 and m3 at the same log index (tables: instance) move the protected containers off m2; there, stop", ""},
		{"b a a", "m1", `transfer-leader m2"; move the protected containers off m1`, ""},
		{"a b a c a", "m2, m4", `"incus cluster replace m4"`, ""},
		{"a a b C C", "m3", "", ""},
		{"a b", "m1 m2", "no majority", ""},
		{"a b c", "m1 m2 m3", "no majority", ""},
		{"a a b b", "m1 m2 m3 m4", "no majority", ""},
		{"a a b x -", "m1 m2 m3", "no majority", "m5"},
	} {
		e := healthy(len(strings.Fields(tt.states)))
		e.withStates(tt.states)
		d := newDiagnosis(*e)
		d.states()
		var named, texts, uncompared []string
		for _, f := range d.findings {
			named, texts = append(named, strings.Join(f.Members, " ")), append(texts, f.Cause, f.NextStep)
		}
		for _, note := range uncomparedStates(*e) {
			uncompared = append(uncompared, note.Members...)
		}
		if strings.Join(named, ", ") != tt.want || !strings.Contains(strings.Join(texts, " "), tt.says) ||
			!slices.Equal(uncompared, strings.Fields(tt.uncompared)) {
			t.Errorf("%s: named %q, not compared %q: %q", tt.states, named, uncompared, texts)
		}
	}
}
