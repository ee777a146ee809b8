package remotecopy

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"

	"incusd/api"
	"incusd/internal/shared/bounded"
)

// The versions of the dialogue, including the transfer on the data socket.
const (
	version = 1
	// versionWithDigests lets the target of an instance ask for the digests of its volumes.
	versionWithDigests = 2
)

// The roles of the two servers.
const (
	roleSource = "source"
	roleTarget = "target"
)

// A greeting is the first message of each side.
type greeting struct {
	// Versions are those that the side supports.
	Versions []int  `json:"versions"`
	Role     string `json:"role"`
	// Kind is api.InstanceContainer or api.VolumeCustom.
	Kind string `json:"kind"`
}

// Incus expects Protocol Buffers on the control socket, and shows its user the text of a failure message. A greeting is
// therefore encoded as such a message, with the JSON in a field that Incus skips.
const (
	failureTags = "\x08\x00\x12" // field 1, success: false; field 2, the text
	payloadTag  = "\xc2\x3e"     // field 1000

	foreignText = "Direct copies between this implementation and Incus are not supported; use incus export and incus import, " +
		"or incus storage volume export and import"
)

func errForeign() error {
	return api.Errorf(api.NotImplemented, foreignText).WithHint("the other server uses Incus's migration protocol; see docs/how-to/migrate.md")
}

func (g greeting) encode() []byte {
	payload, _ := json.Marshal(g) // it has only strings and numbers
	return appendField(appendField(nil, failureTags, []byte(foreignText)), payloadTag, payload)
}

func appendField(to []byte, tag string, value []byte) []byte {
	return append(binary.AppendUvarint(append(to, tag...), uint64(len(value))), value...)
}

// parseGreeting reports false for any message of Incus.
func parseGreeting(message []byte) (g greeting, ok bool) {
	_, rest := cutField(message, failureTags)
	payload, rest := cutField(rest, payloadTag)
	ok = len(rest) == 0 && bounded.Unmarshal(payload, &g, bounded.Small) == nil && len(g.Versions) > 0
	return g, ok
}

// cutField splits a length-delimited field off a message. It returns nothing if the message does not begin with that field.
func cutField(message []byte, tag string) (value, rest []byte) {
	rest, ok := bytes.CutPrefix(message, []byte(tag))
	size, n := binary.Uvarint(rest)
	if !ok || n <= 0 || size > uint64(len(rest)-n) {
		return nil, nil
	}
	return rest[n:][:size], rest[n:][size:]
}

// check refuses a peer that is not the counterpart of g.
func (g greeting) check(peer greeting) error {
	switch {
	case !slices.Contains(peer.Versions, version):
		return api.Errorf(api.NotImplemented, "The servers have no transfer protocol in common: this one supports version %d, the other version %d", version, slices.Max(peer.Versions)).
			WithHint("upgrade the older one, or use incus export and incus import")
	case peer.Role == g.Role || peer.Kind != g.Kind:
		return api.Errorf(api.BadRequest, "The operations do not match: a %s %s cannot be connected to a %.20q %.20q", g.Kind, g.Role, peer.Kind, peer.Role)
	}
	return nil
}
