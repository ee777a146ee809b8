package compare

import (
	"encoding/binary"
	"errors"

	"golang.org/x/sys/unix"
)

// batchSize bounds the entries of a listing.
const batchSize = 4096

// ErrProtocol reports an end that does not follow the protocol.
var ErrProtocol = errors.New("the other end of the comparison sent invalid data")

// A Conn carries JSON messages of a few MiB to the other end, in order.
type Conn interface {
	Send(message any) error
	Receive(message any) error
}

// The operations of a request. Serve answers each except the last with a response.
const (
	opList    = "list"    // return the next Listing, which is empty after the last entry
	opParts   = "parts"   // return the Parts of the only Item that may differ from the baseline
	opInspect = "inspect" // return the Findings of the Items
	opEnd     = "end"
)

type request struct {
	Op    string `json:"op"`
	Items []item `json:"items,omitempty"`
}

// An item names an entry of the latest listing by its position, with the parts of its content to read.
type item struct {
	Position int    `json:"position"`
	Parts    []span `json:"parts,omitempty"`
}

type response struct {
	Listing []byte `json:"listing,omitempty"`
	// Failure is why the copy could not be listed.
	Failure  string    `json:"failure,omitempty"`
	Parts    []span    `json:"parts,omitempty"`
	Findings []finding `json:"findings,omitempty"`
}

// A record is an entry in a listing, which its name follows. JSON would be several times slower, and names need not be UTF-8.
type record struct {
	Status   status
	NameSize uint16
}

func encodeListing(entries []*entry) (listing []byte, err error) {
	for _, e := range entries {
		if listing, err = binary.Append(listing, binary.LittleEndian, &record{e.status, uint16(len(e.name))}); err != nil {
			return nil, err
		}
		listing = append(listing, e.name...)
	}
	return listing, nil
}

func decodeListing(listing []byte) (entries []*entry, err error) {
	for len(listing) > 0 {
		var r record
		size, err := binary.Decode(listing, binary.LittleEndian, &r)
		end := size + int(r.NameSize)
		if err != nil || end > len(listing) || r.NameSize > unix.PathMax || len(entries) == batchSize {
			return nil, ErrProtocol
		}
		entries = append(entries, &entry{status: r.Status, name: string(listing[size:end])})
		listing = listing[end:]
	}
	return entries, nil
}
