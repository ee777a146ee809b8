package hostcheck

import (
	"io/fs"
	"regexp"

	"incusd/api"
	"incusd/internal/doctor/findings"
)

// flushCommand matches a command, outside a comment, that deletes the tables of a family that the daemon uses.
var flushCommand = regexp.MustCompile(`(?m)^([^#\n]*;)?[ \t]*flush[ \t]+ruleset([ \t]+(inet|netdev))?[ \t]*($|[;#])`)

// checkFlush reports a host firewall whose reload deletes the rules of ACLs and isolated networks. Debian installs such a file
// without enabling its service, which is only a notice.
func checkFlush(root fs.FS) []api.HostProblem {
	if !flushCommand.MatchString(read(root, "etc/nftables.conf")) {
		return nil
	}
	severity := api.SeverityNotice
	if enabled, _ := fs.Glob(root, "etc/systemd/system/*.wants/nftables.service"); len(enabled) > 0 {
		severity = api.SeverityWarning
	}
	return problem(severity, findings.RulesetFlush,
		`/etc/nftables.conf has "flush ruleset", so loading it suspends ACLs and isolation until the daemon has restored its rules`,
		"make that file delete only its own tables; see docs/how-to/firewall.md")
}
