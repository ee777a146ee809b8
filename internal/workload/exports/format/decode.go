package format

import (
	"regexp"
	"strings"

	"incusd/api"
	"incusd/internal/shared/yamltext"
)

// decode parses the YAML file with this name in an archive.
func decode(name string, text []byte, into any) error {
	if err := yamltext.CheckSize(text); err != nil {
		return api.Errorf(api.TooLarge, "The file %s in the archive is too large: %v", name, err).WithHint("export it again without snapshots")
	}
	err := yamltext.Unmarshal(text, into)
	if err != nil && strings.Contains(err.Error(), "found a tab character") {
		err = yamltext.Unmarshal(withIndentationIndicators(text), into)
	}
	if err != nil {
		return invalid("%s: %v", name, err).WithHint("correct that file, or export it again")
	}
	return nil
}

// blockHeader matches a line that begins a literal block. Its groups are the indentation of the key, the indentation
// indicator and the chomping indicator.
var blockHeader = regexp.MustCompile(`^([ -]*).*: \|(\d?)([-+]?)$`)

// withIndentationIndicators repairs the YAML of releases up to 0.3.0. They wrote a value that begins with a tab as a literal
// block without the indicator that the parser needs for it. Their blocks are indented by two spaces.
func withIndentationIndicators(text []byte) []byte {
	lines := strings.Split(string(text), "\n")
	block := "" // the indentation of the current block
	for n, line := range lines {
		if block != "" && (line == "" || strings.HasPrefix(line, block)) {
			continue
		}
		block = ""
		if match := blockHeader.FindStringSubmatch(line); match != nil {
			block = strings.Repeat(" ", len(match[1])+2)
			if match[2] == "" && n+1 < len(lines) && strings.HasPrefix(lines[n+1], block+"\t") {
				lines[n] = strings.TrimSuffix(line, match[3]) + "2" + match[3]
			}
		}
	}
	return []byte(strings.Join(lines, "\n"))
}
