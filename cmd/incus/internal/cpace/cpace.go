// Package cpace lets two parties that know the same password agree on a key.
//
// It is CPace as draft-irtf-cfrg-cpace-21 describes it, with the suite CPACE-P256_XMD:SHA-256_SSWU_NU_-SHA256, an
// initiator and a responder. Whoever takes part, listens or sits in between learns nothing about the password, but for
// one guess that he can test by each exchange in which he takes part himself. So guesses are limited by limiting
// exchanges, and recorded ones are of no use.
//
// The keys of the two parties are equal only if the passwords are. Neither knows whether they are before it has seen a
// proof of the other's key; see Key.Proof.
package cpace

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/cloudflare/circl/group"
)

// What the draft calls G.DSI and H.s_in_bytes of the suite.
const (
	suite     = "CPaceP256_XMD:SHA-256_SSWU_NU_"
	blockSize = 64
)

var errShare = errors.New("the other side's share is no point of the curve")

// A Party is one side of one exchange. It is used once.
type Party struct {
	secret group.Scalar
	share  []byte
	id     []byte
}

// New begins an exchange. Both sides must have the same id, which belongs to no other exchange.
func New(password string, id []byte) (*Party, error) {
	return newParty([]byte(password), nil, id, group.P256.RandomNonZeroScalar(rand.Reader))
}

func newParty(password, channel, id []byte, secret group.Scalar) (*Party, error) {
	padding := max(0, blockSize-len(prependLen(password))-len(prependLen([]byte(suite)))-1)
	text := lvCat([]byte(suite), password, make([]byte, padding), channel, id)
	generator := group.P256.HashToElementNonUniform(text, []byte(suite+"_DST"))
	share, err := group.P256.NewElement().Mul(generator, secret).MarshalBinary()
	if err != nil {
		return nil, err
	}
	return &Party{secret: secret, share: share, id: id}, nil
}

// Share is what is sent to the other side.
func (p *Party) Share() []byte { return p.share }

// InitiatorKey is the key of the side that sends its share first.
func (p *Party) InitiatorKey(other []byte) (Key, error) { return p.key(other, nil, nil, true) }

// ResponderKey is the key of the other side.
func (p *Party) ResponderKey(other []byte) (Key, error) { return p.key(other, nil, nil, false) }

// key derives the key from the other's share; the data are sent along with the shares.
func (p *Party) key(other, ownData, otherData []byte, initiator bool) (Key, error) {
	point := group.P256.NewElement()
	// Anything but an uncompressed point is refused, as the draft wants it.
	if len(other) != len(p.share) || point.UnmarshalBinary(other) != nil || point.IsIdentity() {
		return nil, errShare
	}
	common, err := group.P256.NewElement().Mul(point, p.secret).MarshalBinary()
	if err != nil || len(common) != len(p.share) {
		return nil, errShare
	}
	x := common[1 : 1+(len(common)-1)/2]
	transcript := append(lvCat(p.share, ownData), lvCat(other, otherData)...)
	if !initiator {
		transcript = append(lvCat(other, otherData), lvCat(p.share, ownData)...)
	}
	sum := sha256.Sum256(append(lvCat([]byte(suite+"_ISK"), p.id, x), transcript...))
	return sum[:], nil
}

// A Key is what both sides have in common afterwards.
type Key []byte

// Proof shows to the other side that this one has the key. Each side uses a role of its own.
func (k Key) Proof(role string) []byte {
	mac := hmac.New(sha256.New, k)
	mac.Write([]byte(role))
	return mac.Sum(nil)
}

// Verify reports whether proof is that of a side in the given role with the same key.
func (k Key) Verify(proof []byte, role string) bool { return hmac.Equal(proof, k.Proof(role)) }

// prependLen is data behind its length.
func prependLen(data []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(len(data))), data...)
}

func lvCat(parts ...[]byte) []byte {
	var out []byte
	for _, part := range parts {
		out = append(out, prependLen(part)...)
	}
	return out
}
