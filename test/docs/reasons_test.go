package docs

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"incusd/api"
)

var update = flag.Bool("update", false, "write docs/reference/reasons.md")

const reasonsIntro = `# Reasons

<!-- Written from api/reason.go by "make docs". Do not edit. -->

Every refusal has a reason: a code that stays the same whatever the message says. The command line prints the message and
a hint; with ` + "`--verbose`" + ` it prints the reason, too. A program reads all three from the error answer:

    {"type": "error", "error_code": 403, "error": "Join token has expired",
     "metadata": {"reason": "token_expired", "hint": "issue another: incus cluster add NAME"}, …}

A message is often more exact than the one listed here, and its hint as well. Where a join is refused for several reasons
at once, ` + "`metadata.problems`" + ` lists all of them. Some calls answer with another status, because the protocol wants it.

| reason | status | message | what to do |
|---|---|---|---|
`

// reasonsPage is docs/reference/reasons.md: the catalogue as a table, with links to the pages that hints name.
func reasonsPage() string {
	page := regexp.MustCompile(`docs/([a-z-]+)/([a-z-]+\.md)`)
	var b strings.Builder
	b.WriteString(reasonsIntro)
	for _, reason := range api.Reasons() {
		hint := strings.NewReplacer("|", `\|`, "*", `\*`).Replace(reason.Hint())
		fmt.Fprintf(&b, "| `%s` | %d | %s | %s |\n", string(reason), reason.Status(), reason.Error(), page.ReplaceAllString(hint, "[$2](../$1/$2)"))
	}
	return b.String()
}

func TestReasonsPageIsCurrent(t *testing.T) { generated(t, "docs/reference/reasons.md", reasonsPage()) }

// generated compares a generated page with its file or, with -update, writes it.
func generated(t *testing.T, name, want string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(filepath.Join(root, name), []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if read(t, name) != want {
		t.Errorf("%s is out of date; run: make docs", name)
	}
}
