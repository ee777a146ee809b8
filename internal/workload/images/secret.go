package images

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"time"

	"incusd/internal/raftstore"
)

// secretTTL is how long a secret grants access to its image. An interrupted download may resume with the same secret.
const secretTTL = time.Hour

// A secret is a bearer token for one image. It consists of an expiry time and a MAC of the image and that time, which
// only members can compute. So it needs no stored state, and every member can verify it.

// Secret returns a secret for an image of a project.
func (s *Service) Secret(view *raftstore.View, project, fingerprint string) string {
	return s.seal(view, project, fingerprint, uint32(s.cfg.Now().Add(secretTTL).Unix()))
}

// Opens reports whether a secret is valid for an image and has not expired.
func (s *Service) Opens(view *raftstore.View, secret, project, fingerprint string) bool {
	data, err := hex.DecodeString(secret)
	if err != nil || len(data) != sha256.Size {
		return false
	}
	end := binary.BigEndian.Uint32(data)
	left := time.Unix(int64(end), 0).Sub(s.cfg.Now())
	return left > 0 && left <= secretTTL+time.Minute && hmac.Equal([]byte(secret), []byte(s.seal(view, project, fingerprint, end)))
}

func (s *Service) seal(view *raftstore.View, project, fingerprint string, end uint32) string {
	key := []byte(view.Cluster().Key)
	if len(key) == 0 { // a server without a cluster
		key = s.ownKey[:]
	}
	seal := hmac.New(sha256.New, key)
	fmt.Fprintf(seal, "secret of an image\x00%s\x00%s\x00%d", project, fingerprint, end)
	return hex.EncodeToString(seal.Sum(binary.BigEndian.AppendUint32(nil, end))[:sha256.Size])
}

// newKey returns an ephemeral key.
func newKey() (key [32]byte) {
	_, _ = rand.Read(key[:]) // it never fails
	return key
}
