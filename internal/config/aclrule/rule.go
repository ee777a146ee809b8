// Package aclrule parses the rules of network ACLs, and the entries of address sets.
//
// Validation and enforcement use the same parser, so a stored rule always parses. The result consists of addresses, numbers,
// constants and valid names: no other text of a user can reach a firewall script through it. Commands of the replicated
// state call the parser, so a change of what it accepts needs a state.Feature.
//
// The package does not know which ACLs and address sets exist.
package aclrule

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"incusd/api"
)

// A Direction is that of a packet, as seen from the instance.
type Direction string

// The directions.
const (
	Ingress Direction = "ingress"
	Egress  Direction = "egress"
)

// The actions, in the order in which rules are evaluated.
const (
	Drop   = "drop"
	Reject = "reject"
	Allow  = "allow"
)

// The protocols.
const (
	TCP   = "tcp"
	UDP   = "udp"
	ICMP4 = "icmp4"
	ICMP6 = "icmp6"
)

// AnyICMP is the ICMP type or code of a rule that matches all.
const AnyICMP = -1

// A Rule is a parsed rule. It matches the packets that all of its fields match.
type Rule struct {
	Action           string
	Disabled, Logged bool
	// Protocol is empty for all protocols.
	Protocol            string
	Source, Destination Subjects
	// SourcePorts and DestinationPorts are empty for all ports. Their ranges may overlap.
	SourcePorts, DestinationPorts api.Ports
	// ICMPType and ICMPCode are 0 to 255, or AnyICMP.
	ICMPType, ICMPCode int
}

// Terms returns the number of combinations of a source and a destination. Each name is one subject, and so are all literal
// addresses of a field together. A firewall needs up to one rule for each combination and address family.
func (r Rule) Terms() int { return r.Source.terms() * r.Destination.terms() }

// Parse parses a rule. Its errors have Incus's texts.
func Parse(direction Direction, text api.NetworkACLRule) (Rule, error) {
	text = text.Normalized()
	r := Rule{Action: text.Action, Disabled: text.State == "disabled", Logged: text.State == "logged", Protocol: text.Protocol}
	switch {
	case text.Action == "allow-stateless":
		return Rule{}, errors.New(`Action "allow-stateless" is not supported, because all rules are stateful; use "allow"`)
	case !slices.Contains([]string{Allow, Drop, Reject}, text.Action):
		return Rule{}, errors.New("Action must be one of: allow, drop, reject")
	case text.State != "enabled" && !r.Disabled && !r.Logged:
		return Rule{}, errors.New("State must be one of: enabled, disabled, logged")
	}
	var err error
	if r.Source, err = parseField("Source", text.Source, direction, direction == Ingress); err != nil {
		return Rule{}, err
	}
	if r.Destination, err = parseField("Destination", text.Destination, direction, direction == Egress); err != nil {
		return Rule{}, err
	}
	if r.Source.lacksFamilyOf(r.Destination) || r.Destination.lacksFamilyOf(r.Source) {
		return Rule{}, errors.New("Conflicting IP family types used for Source and Destination")
	}
	if err := cmp.Or(checkProtocolFields(text), r.checkICMPFamily(), r.parseProtocolFields(text)); err != nil {
		return Rule{}, err
	}
	return r, nil
}

// parseField parses the source or the destination. isPeer is true for the field that describes the other end, not the NIC.
func parseField(field, list string, direction Direction, isPeer bool) (Subjects, error) {
	s, err := ParseSubjects(list)
	switch {
	case err != nil:
		return s, fmt.Errorf("Invalid %s: %w", field, err)
	case !isPeer && (len(s.ACLs) > 0 || s.Internal || s.External || s.Internet):
		return s, fmt.Errorf("Invalid %s: Named subjects not allowed in %q for %q rules", field, field, direction)
	}
	return s, nil
}

// checkProtocolFields rejects the fields that the rule's protocol does not have.
func checkProtocolFields(text api.NetworkACLRule) error {
	unused := func(field, value, why string) error {
		if value == "" {
			return nil
		}
		return fmt.Errorf("%s cannot be used %s", field, why)
	}
	noICMP := func(why string) error {
		return cmp.Or(unused("ICMP type", text.ICMPType, why), unused("ICMP code", text.ICMPCode, why))
	}
	noPorts := func(why string) error {
		return cmp.Or(unused("Source port", text.SourcePort, why), unused("Destination port", text.DestinationPort, why))
	}
	switch text.Protocol {
	case TCP, UDP:
		return noICMP("with non-ICMP protocol")
	case ICMP4, ICMP6:
		return noPorts(fmt.Sprintf("with %q protocol", text.Protocol))
	case "":
		return cmp.Or(noICMP("without specifying protocol"), noPorts("without specifying protocol"))
	}
	return errors.New("Protocol must be one of: icmp4, icmp6, tcp, udp")
}

func (r *Rule) checkICMPFamily() error {
	other := map[string]int{ICMP4: 6, ICMP6: 4}[r.Protocol]
	switch {
	case r.Source.hasFamily(other):
		return fmt.Errorf("Cannot use IPv%d source addresses with %q protocol", other, r.Protocol)
	case r.Destination.hasFamily(other):
		return fmt.Errorf("Cannot use IPv%d destination addresses with %q protocol", other, r.Protocol)
	}
	return nil
}

func (r *Rule) parseProtocolFields(text api.NetworkACLRule) (err error) {
	if r.SourcePorts, err = parsePorts(text.SourcePort); err != nil {
		return fmt.Errorf("Invalid Source port: %w", err)
	}
	if r.DestinationPorts, err = parsePorts(text.DestinationPort); err != nil {
		return fmt.Errorf("Invalid Destination port: %w", err)
	}
	if r.ICMPType, err = parseICMP(text.ICMPType); err != nil {
		return fmt.Errorf("Invalid ICMP type: %w", err)
	}
	if r.ICMPCode, err = parseICMP(text.ICMPCode); err != nil {
		return fmt.Errorf("Invalid ICMP code: %w", err)
	}
	return nil
}

func parsePorts(list string) (api.Ports, error) {
	if list == "" {
		return nil, nil
	}
	return api.ParsePorts(list)
}

func parseICMP(text string) (int, error) {
	if text == "" {
		return AnyICMP, nil
	}
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		return 0, fmt.Errorf("Invalid value for an integer %.80q. Must be between 0 and 255", text)
	}
	return int(n), nil
}
