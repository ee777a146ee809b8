package api

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
)

// A PortRange is an inclusive range of TCP or UDP ports.
type PortRange struct{ First, Last uint16 }

// String returns the range as "80" or "8000-8010".
func (r PortRange) String() string {
	if r.First == r.Last {
		return strconv.Itoa(int(r.First))
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// Ports is an ordered list of ports.
type Ports []PortRange

// ParsePorts parses a non-empty list such as "80,443,8000-8010". It does not check for duplicates.
func ParsePorts(list string) (Ports, error) {
	var ports Ports
	for entry := range strings.SplitSeq(list, ",") {
		entry = strings.TrimSpace(entry)
		low, high, isRange := strings.Cut(entry, "-")
		if !isRange {
			high = low
		}
		first, errFirst := strconv.ParseUint(low, 10, 16)
		last, errLast := strconv.ParseUint(high, 10, 16)
		if errFirst != nil || errLast != nil || first == 0 || first > last {
			return nil, fmt.Errorf("Invalid port number %q: expected a port from 1 to 65535, or a range such as 8000-8010", entry)
		}
		ports = append(ports, PortRange{uint16(first), uint16(last)})
	}
	return ports, nil
}

// String returns the list in the syntax of ParsePorts.
func (p Ports) String() string {
	entries := make([]string, len(p))
	for i, r := range p {
		entries[i] = r.String()
	}
	return strings.Join(entries, ",")
}

// Count returns the number of ports.
func (p Ports) Count() (n int) {
	for _, r := range p {
		n += int(r.Last-r.First) + 1
	}
	return n
}

// All yields the ports in order.
func (p Ports) All() iter.Seq[uint16] {
	return func(yield func(uint16) bool) {
		for _, r := range p {
			for port := int(r.First); port <= int(r.Last); port++ {
				if !yield(uint16(port)) {
					return
				}
			}
		}
	}
}

// Contains reports whether port is in the list.
func (p Ports) Contains(port uint16) bool {
	return slices.ContainsFunc(p, func(r PortRange) bool { return r.First <= port && port <= r.Last })
}

// Duplicate returns the lowest port that is listed more than once.
func (p Ports) Duplicate() (port uint16, found bool) {
	p = p.sorted()
	for i := 1; i < len(p); i++ {
		if p[i].First <= p[i-1].Last {
			return p[i].First, true
		}
	}
	return 0, false
}

// Common returns the lowest port that is in both lists.
func (p Ports) Common(q Ports) (port uint16, found bool) {
	for p, q = p.sorted(), q.sorted(); len(p) > 0 && len(q) > 0; {
		switch {
		case p[0].Last < q[0].First:
			p = p[1:]
		case q[0].Last < p[0].First:
			q = q[1:]
		default:
			return max(p[0].First, q[0].First), true
		}
	}
	return 0, false
}

func (p Ports) sorted() Ports {
	return slices.SortedFunc(slices.Values(p), func(a, b PortRange) int { return cmp.Compare(a.First, b.First) })
}
