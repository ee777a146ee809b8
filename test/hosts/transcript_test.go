package hosts

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// This file reads the transcripts of the manual, and compares them with real output. manual_test.go runs them.

// ellipsis stands for any text within a line. A line that has nothing else stands for any number of lines.
const ellipsis = "…"

// A step is a command of a page with the output that the page shows, or a file that the page tells the reader to save.
type step struct {
	heading       string // of the section, without the # signs
	host, command string
	output        []string
	file, content string
}

var (
	// prompt matches "$ ", which is on server1, and prompts that name their host.
	prompt     = regexp.MustCompile(`^(?:\$|(server\d|client)[#$]) (.+)`)
	fileName   = regexp.MustCompile(`^# (\S+\.\w+)$`)
	headingRow = regexp.MustCompile(`^#+ (.+)`)
)

// parseTranscripts returns the steps in the fenced blocks of a page. A block of the type console has commands. Any other
// block is a file if its first line is a comment with a file name. Blocks may be indented, as in a list.
func parseTranscripts(t *testing.T, page string) []step {
	t.Helper()
	var steps []step
	var heading string
	lines := strings.Split(page, "\n")
	for len(lines) > 0 {
		line := lines[0]
		lines = lines[1:]
		if match := headingRow.FindStringSubmatch(line); match != nil {
			heading = match[1]
		}
		indent, kind, isFence := strings.Cut(line, "```")
		if !isFence || strings.TrimSpace(indent) != "" {
			continue
		}
		length := slices.Index(lines, indent+"```")
		if length < 1 {
			t.Fatalf("a block under %q is empty or has no end", heading)
		}
		var block []string
		for _, line := range lines[:length] {
			block = append(block, strings.TrimPrefix(line, indent))
		}
		lines = lines[length+1:]
		if kind == "console" {
			steps = append(steps, parseCommands(t, heading, block)...)
		} else if match := fileName.FindStringSubmatch(block[0]); match != nil {
			steps = append(steps, step{heading: heading, file: match[1], content: strings.Join(block, "\n") + "\n"})
		}
	}
	return steps
}

// parseCommands splits a console block at its prompts. A command includes its continuation lines and its here-document.
func parseCommands(t *testing.T, heading string, block []string) []step {
	t.Helper()
	if !prompt.MatchString(block[0]) {
		t.Fatalf("a console block under %q does not begin with a prompt: %s", heading, block[0])
	}
	var steps []step
	for i := 0; i < len(block); i++ {
		match := prompt.FindStringSubmatch(block[i])
		if match == nil {
			last := &steps[len(steps)-1]
			last.output = append(last.output, block[i])
			continue
		}
		command := match[2]
		for i+1 < len(block) && isIncomplete(command) {
			i++
			command += "\n" + block[i]
		}
		steps = append(steps, step{heading: heading, host: match[1], command: command})
	}
	return steps
}

func isIncomplete(command string) bool {
	return strings.HasSuffix(command, `\`) || strings.Contains(command, "<<EOF") && !strings.HasSuffix(command, "\nEOF")
}

// fails reports whether the page shows the command as failing.
func (s step) fails() bool {
	return slices.ContainsFunc(s.output, func(line string) bool {
		return strings.HasPrefix(line, "Error: ") || strings.HasPrefix(line, "[ERROR] ")
	})
}

// tokenPattern matches a join or trust token, which a page may abbreviate.
const tokenPattern = `eyJ[\w+/=-]+` + ellipsis + `?`

// identifiers are the random values that a later command of the page may use.
var identifiers = []string{
	`\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`, // UUID
	`\b[0-9a-f]{12,}` + ellipsis + `?`,                // fingerprint
	`\b10(?:\.\d{1,3}){3}\b`,                          // address on a managed network
	`\bfd[0-9a-f]{2}(?::[0-9a-f]{0,4}){2,7}`,          // the same in IPv6
}

// varying are the other values that differ between runs.
var varying = []string{
	tokenPattern,
	`\b\d{4}[-/]\d\d[-/]\d\d(?:[ T]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?: ?(?:UTC|Z))?)?`, // time
	`\b(?:[0-9a-f]{2}:){5}[0-9a-f]{2}\b`,                                            // MAC address
	`\b(?:\d+(?:\.\d+)?(?:ms|s|m|h))+\b`,                                            // duration
	`\b(?:\d+\.\d+ ?[kKMGT]i?|\d+)B\b`,                                              // measured size, unlike 512MiB
}

var (
	padding    = regexp.MustCompile(`[ \t]+`)
	tableRule  = regexp.MustCompile(`-{3,}`)
	identifier = regexp.MustCompile(`^(?:` + strings.Join(identifiers, "|") + `)$`)
)

// withoutLayout removes the layout that depends on the widths of values: padding, and the length of a table's rules.
func withoutLayout(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(tableRule.ReplaceAllString(padding.ReplaceAllString(line, " "), "---"))
	}
	return strings.Join(lines, "\n") + "\n"
}

// compare reports whether the lines that a page shows are the whole of the real output. A value that matches one of the
// patterns in identifiers, varying and extra stands for any other match of that pattern. compare also returns the real value
// of each identifier that the page shows.
func compare(shown []string, output string, extra ...string) (realValues map[string]string, ok bool) {
	patterns := slices.Concat(extra, identifiers, varying, []string{ellipsis})
	variable := regexp.MustCompile(strings.Join(patterns, "|"))
	var expression strings.Builder
	var values []string // of the page, one for each group of the expression
	for line := range strings.Lines(withoutLayout(strings.Join(shown, "\n"))) {
		if line == ellipsis+"\n" {
			expression.WriteString(`(?:.*\n)*`)
			continue
		}
		end := 0
		for _, at := range variable.FindAllStringIndex(line, -1) {
			value := line[at[0]:at[1]]
			expression.WriteString(regexp.QuoteMeta(line[end:at[0]]) + "(" + patternOf(value, patterns) + ")")
			values = append(values, value)
			end = at[1]
		}
		expression.WriteString(regexp.QuoteMeta(line[end:]))
	}
	match := regexp.MustCompile(`^` + expression.String() + `$`).FindStringSubmatch(withoutLayout(output))
	if match == nil {
		return nil, false
	}
	realValues = map[string]string{}
	for i, value := range values {
		if identifier.MatchString(value) {
			realValues[value] = match[i+1]
		}
	}
	return realValues, true
}

// patternOf returns the first pattern that matches the whole value, or for an ellipsis the pattern of any text.
func patternOf(value string, patterns []string) string {
	for _, pattern := range patterns {
		if pattern != ellipsis && regexp.MustCompile(`^(?:`+pattern+`)$`).MatchString(value) {
			return pattern
		}
	}
	return `.*`
}

// question splits a line of a dialogue into the program's question and the reader's answer.
var question = regexp.MustCompile(`^(.*\[default=[^\]]*\]:?|.*\(yes/no\):?|.*(?:token|password):|Choose ".*":)(?: (.*))?$`)

// answerTo returns the answer that the page gives to a question. Where the page omits lines, the answer is the default.
func (s step) answerTo(asked string) (answer string, ok bool) {
	for _, line := range s.output {
		if parts := question.FindStringSubmatch(line); parts != nil {
			if _, same := compare(parts[1:2], asked); same {
				return parts[2], true
			}
		}
	}
	return "", slices.Contains(s.output, ellipsis)
}

func TestTranscriptsAreParsed(t *testing.T) {
	page := "## One\n\n```yaml\n# a.yaml\nkey: 1\n```\n\n    $ not executed\n\n1. Item\n\n   ```console\n   $ a \\\n     b\n   out\n" +
		"   server2# c <<EOF\n   $ d\n   EOF\n   # a comment in the output\n   ```\n"
	want := []step{
		{heading: "One", file: "a.yaml", content: "# a.yaml\nkey: 1\n"},
		{heading: "One", command: "a \\\n  b", output: []string{"out"}},
		{heading: "One", host: "server2", command: "c <<EOF\n$ d\nEOF", output: []string{"# a comment in the output"}},
	}
	if got := parseTranscripts(t, page); !reflect.DeepEqual(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTranscriptsTolerateOnlyVaryingValues(t *testing.T) {
	for _, c := range []struct {
		shown, output string
		want          bool
	}{
		{"web,RUNNING", "web,RUNNING\n", true},
		{"web,RUNNING", "web,STOPPED\n", false},
		{"web,RUNNING", "web,RUNNING\ndb,RUNNING\n", false},
		{"web,RUNNING", "", false},
		{"web\n…", "web\ndb\ncache\n", true},
		{"…\ndb", "web\ndb\ncache\n", false},
		{"1 packets transmitted, …", "1 packets transmitted, 1 received\n", true},
		{"a…", "a\nb\n", false},
		{"+-----+\n| 10.1.1.2 |", "+--------+\n|  10.200.31.77  |\n", true},
		{"10.1.1.2", "none\n", false},
		{"192.0.2.101", "192.0.2.102\n", false},
		{"eyJzZXJ2…", "eyJhYmMifQ==\n", true},
		{"since 2026/12/24 17:02 UTC (1m ago)", "since 2027/01/02 07:20 UTC (2.5s ago)\n", true},
		{"used 1.50MiB of 512MiB", "used 20.25KiB of 512MiB\n", true},
		{"used 1.50MiB of 512MiB", "used 1.50MiB of 256MiB\n", false},
		{"3 members", "2 members\n", false},
	} {
		if _, got := compare(strings.Split(c.shown, "\n"), c.output); got != c.want {
			t.Errorf("the page shows %q, the program prints %q: match is %t", c.shown, c.output, got)
		}
	}
	if values, _ := compare([]string{"image 0123456789ab after 3s"}, "image ba9876543210 after 4s"); !maps.Equal(values, map[string]string{"0123456789ab": "ba9876543210"}) {
		t.Errorf("the real values are %q", values)
	}
}
