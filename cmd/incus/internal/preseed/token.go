package preseed

import (
	"regexp"
	"strings"

	"incusd/api"
	"incusd/cmd/incus/internal/document"
)

var (
	sectionKey = regexp.MustCompile(`^(\w+):`)
	tokenKey   = regexp.MustCompile(`^([ \t]*cluster_token:)(.*)$`)
	// tokenPart matches the result of api.BareToken for a line of a token. A line with a key has a colon.
	tokenPart = regexp.MustCompile(`^[A-Za-z0-9+/]*$`)
)

// withUnwrappedToken returns a preseed with its join token on one line. YAML refuses a wrapped value whose further lines are not
// indented. The other lines keep their numbers.
func withUnwrappedToken(data []byte) []byte {
	text, err := document.Text(data)
	if err != nil {
		return data // reading the document reports it
	}
	lines := strings.Split(text, "\n")
	var section string
	for i, line := range lines {
		if match := sectionKey.FindStringSubmatch(line); match != nil {
			section = match[1]
		}
		match := tokenKey.FindStringSubmatch(line)
		if match == nil || section != "cluster" { // a profile's cloud-init data may contain a preseed
			continue
		}
		parts := []string{api.BareToken(match[2])}
		for _, next := range lines[i+1:] {
			if !tokenPart.MatchString(api.BareToken(next)) || strings.Contains(next, "```") || strings.Contains(next, ":") {
				break
			}
			parts = append(parts, api.BareToken(next))
		}
		if token := strings.Join(parts, ""); strings.HasPrefix(token, "eyJ") && tokenPart.MatchString(token) {
			lines[i] = match[1] + ` "` + token + `"`
			clear(lines[i+1 : i+len(parts)])
			return []byte(strings.Join(lines, "\n"))
		}
		break
	}
	return data
}
