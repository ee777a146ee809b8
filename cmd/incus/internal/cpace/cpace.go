// Package cpace implements a password-authenticated key exchange.
//
// It follows draft-irtf-cfrg-cpace-21 with the suite CPACE-P256_XMD:SHA-256_SSWU_NU_-SHA256, in the initiator-responder
// setting. A passive attacker learns nothing about the password, and an active one can test one guess per exchange.
// Limiting exchanges therefore limits guesses, and recorded exchanges are useless.
//
// The two parties derive equal keys only if their passwords are equal. Neither knows this until key confirmation; see
// Key.Proof.
package cpace

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/cloudflare/circl/group"
)

// The suite's G.DSI and H.s_in_bytes, in the terms of the draft.
const (
	suite     = "CPaceP256_XMD:SHA-256_SSWU_NU_"
	blockSize = 64
)

// curve is part of the protocol that the clients of 0.5.0 speak. The library deprecates it for new systems, because it does not resist
// quantum computers.
//
//lint:ignore SA1019 another curve would break the exchange with those clients
var curve = group.P256

var errShare = errors.New("the peer's share is not a point on the curve")

// A Party is one side of one exchange. It is used once.
type Party struct {
	secret group.Scalar
	share  []byte
	id     []byte
}

// New starts an exchange. Both sides must use the same id, which must be unique to this exchange.
func New(password string, id []byte) (*Party, error) {
	return newParty([]byte(password), nil, id, curve.RandomNonZeroScalar(rand.Reader))
}

func newParty(password, channel, id []byte, secret group.Scalar) (*Party, error) {
	padding := max(0, blockSize-len(prependLen(password))-len(prependLen([]byte(suite)))-1)
	text := lvCat([]byte(suite), password, make([]byte, padding), channel, id)
	generator := curve.HashToElementNonUniform(text, []byte(suite+"_DST"))
	share, err := curve.NewElement().Mul(generator, secret).MarshalBinary()
	if err != nil {
		return nil, err
	}
	return &Party{secret: secret, share: share, id: id}, nil
}

// Share returns the public share to send to the peer.
func (p *Party) Share() []byte { return p.share }

// InitiatorKey derives the key on the side that sends its share first.
func (p *Party) InitiatorKey(other []byte) (Key, error) { return p.key(other, nil, nil, true) }

// ResponderKey derives the key on the other side.
func (p *Party) ResponderKey(other []byte) (Key, error) { return p.key(other, nil, nil, false) }

// key derives the key from the peer's share and the associated data of both sides.
func (p *Party) key(other, ownData, otherData []byte, initiator bool) (Key, error) {
	point := curve.NewElement()
	// The draft requires rejecting anything but an uncompressed point.
	if len(other) != len(p.share) || point.UnmarshalBinary(other) != nil || point.IsIdentity() {
		return nil, errShare
	}
	common, err := curve.NewElement().Mul(point, p.secret).MarshalBinary()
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

// A Key is the shared secret of an exchange.
type Key []byte

// Proof returns the key confirmation for role. The two sides must use different roles.
func (k Key) Proof(role string) []byte {
	mac := hmac.New(sha256.New, k)
	mac.Write([]byte(role))
	return mac.Sum(nil)
}

// Verify reports whether proof is the key confirmation for role.
func (k Key) Verify(proof []byte, role string) bool { return hmac.Equal(proof, k.Proof(role)) }

// prependLen prefixes data with its length.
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
