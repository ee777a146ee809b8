package runtime

import "testing"

func TestLineEditorSendsFinishedLines(t *testing.T) {
	for keys, want := range map[string]string{
		"one\rtwo": "one\n", "one\r\n\ntwo\n": "one\n\ntwo\n", "\x7fnä\x7fo\r": "no\n", "wrong\x03right\x04\r": "right\n",
	} {
		if input, _ := new(lineEditor).edit([]byte(keys)); string(input) != want {
			t.Errorf("%q gives %q, want %q", keys, input, want)
		}
	}
}

func FuzzLineEditorIgnoresHowKeysAreSplit(f *testing.F) {
	f.Add("one\r", "\ntä\x7f\r")
	f.Fuzz(func(t *testing.T, first, second string) {
		want, _ := new(lineEditor).edit([]byte(first + second))
		var e lineEditor
		one, _ := e.edit([]byte(first))
		two, _ := e.edit([]byte(second))
		if got := string(one) + string(two); got != string(want) || len(e.line) >= maxLine {
			t.Errorf("got %q, want %q; %d bytes are left", got, want, len(e.line))
		}
	})
}
