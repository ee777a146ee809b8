package firewall

import (
	"regexp"
	"slices"
	"strings"
)

// iptablesWord is a word of iptables-save. Quotes are kept, so that a comment never looks like an option.
var iptablesWord = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|\S+`)

// parseIptables parses the output of iptables-save or ip6tables-save.
func parseIptables(text, family, program string) []*table {
	var tables []*table
	var t *table
	for line := range strings.Lines(text) {
		switch words := iptablesWord.FindAllString(line, -1); {
		case strings.HasPrefix(line, "*"):
			t = &table{family: family, name: words[0][1:], program: program, chains: map[string][]rule{}}
			tables = append(tables, t)
		case t == nil || len(words) < 2:
		case line[0] == ':':
			name, policy := words[0][1:], words[1]
			t.chains[name] = nil
			if policy != "-" {
				t.bases = append(t.bases, baseChain{name, strings.ToLower(name), policy == "DROP"})
			}
		case words[0] == "-A":
			t.chains[words[1]] = append(t.chains[words[1]], t.iptablesRule(words[2:]))
		}
	}
	return tables
}

var (
	iptablesFields = map[string]string{
		"-i": "iifname", "-o": "oifname", "-s": "saddr", "-d": "daddr", "-p": "l4proto", "--dst-type": "daddr type",
		"--sport": "sport", "--sports": "sport", "--dport": "dport", "--dports": "dport", "--ctstate": "ct state", "--state": "ct state",
	}
	// optionModules are the extensions that match by their options alone.
	optionModules = []string{"addrtype", "comment", "conntrack", "multiport", "state", "tcp", "udp"}
	// passiveTargets do not decide the fate of a packet.
	passiveTargets = []string{"AUDIT", "CHECKSUM", "CONNMARK", "DSCP", "LOG", "MARK", "NFLOG", "SET", "TCPMSS", "TOS", "TRACE"}
)

func (t *table) iptablesRule(words []string) (r rule) {
	for len(words) > 1 {
		negated := words[0] == "!" && len(words) > 2
		if negated {
			words = words[1:]
		}
		option, value := words[0], words[1]
		switch field := iptablesFields[option]; {
		case option == "-g":
			r.verdict, r.target = goTo, value
			return r
		case option == "-j":
			r.verdict = t.iptablesVerdict(value)
			r.target = value
			return r
		case field != "":
			r.matches = append(r.matches, match{field, iptablesPatterns(field, value), negated})
		case option == "--comment", option == "-m" && slices.Contains(optionModules, value):
		default: // an unknown option or one of its arguments
			r.matches = append(r.matches, match{})
			words = words[1:]
			continue
		}
		words = words[2:]
	}
	return r
}

func iptablesPatterns(field, value string) []string {
	switch field {
	case "iifname", "oifname":
		if prefix, wildcard := strings.CutSuffix(value, "+"); wildcard {
			value = prefix + "*"
		}
	case "sport", "dport":
		value = strings.ReplaceAll(value, ":", "-")
	}
	return strings.Split(value, ",")
}

func (t *table) iptablesVerdict(target string) verdict {
	switch _, isChain := t.chains[target]; {
	case isChain:
		return jump
	case target == "DROP", target == "REJECT":
		return drop
	case target == "RETURN":
		return back
	case slices.Contains(passiveTargets, target):
		return next
	}
	return accept
}
