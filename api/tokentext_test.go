package api

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

var pastedToken = &ClusterMemberJoinToken{
	ServerName: "server2", Fingerprint: strings.Repeat("57", 32), Addresses: []string{"192.0.2.101:8443"}, Secret: strings.Repeat("fd", 32),
}

func TestTokenSurvivesMailAndTerminals(t *testing.T) {
	text := pastedToken.String()
	wrapped := func(separator string) string {
		var lines []string
		for line := range slices.Chunk([]byte(text), 70) {
			lines = append(lines, string(line))
		}
		return strings.Join(lines, separator)
	}
	if !strings.HasSuffix(text, "=") {
		t.Fatal("the token has no padding")
	}
	for _, pasted := range []string{
		`"` + text + `"`, "'" + text + "'", "“" + text + "”", "« " + text + " »", "`" + text + "`", "<" + text + ">", text + ".",
		"```\n" + text + "\n```", "Member server2 join token:\n" + text, strings.TrimRight(text, "="), "\uFEFF" + text,
		wrapped("\r\n"), wrapped("\u00A0"), wrapped("\u200B"), wrapped("\u00AD\n"), wrapped(" \\\n  "), wrapped("=\r\n"), "> " + wrapped("\n> "),
	} {
		if got, err := ParseJoinToken(pasted); err != nil || !reflect.DeepEqual(got, pastedToken) || IsTokenTruncated(pasted) {
			t.Errorf("%q: got %+v, %v", pasted, got, err)
		}
	}
}

func TestEveryCutOfATokenIsNamed(t *testing.T) {
	text := BareToken(pastedToken.String())
	for n := 1; n < len(text); n++ {
		if _, err := ParseJoinToken(text[:n]); !IsTokenTruncated(text[:n]) || err == nil || !strings.Contains(err.Error(), "it is cut off after") {
			t.Errorf("the first %d characters: %v", n, err)
		}
		if _, err := ParseJoinToken(text[n:]); n < len(text)-8 && (err == nil || !strings.Contains(err.Error(), "its beginning is cut off")) {
			t.Errorf("without the first %d characters: %v", n, err)
		}
	}
	for _, other := range []string{"", " ", "yes", "y", "no", "192.0.2.1", "server2"} {
		if IsTokenTruncated(other) {
			t.Errorf("%q counts as the beginning of a token", other)
		}
	}
}
