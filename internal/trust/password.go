package trust

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/argon2"
)

// The cost of a password's hash: Argon2id with 19 MiB, two passes and one thread.
const (
	passwordMemory  = 19 << 10 // KiB
	passwordTime    = 2
	passwordThreads = 1
	passwordSalt    = 16 // bytes
	passwordKey     = 32 // bytes
)

var passwordPrefix = fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$", argon2.Version, passwordMemory, passwordTime, passwordThreads)

// HashPassword returns a salted hash, from which the password cannot be found in reasonable time. It takes some tens
// of milliseconds and 19 MiB, so callers must limit how many run at the same time.
func HashPassword(password string) string {
	salt := make([]byte, passwordSalt)
	rand.Read(salt) // never fails: see crypto/rand
	return passwordPrefix + base64.RawStdEncoding.EncodeToString(salt) + "$" + base64.RawStdEncoding.EncodeToString(passwordHash(password, salt))
}

func passwordHash(password string, salt []byte) []byte {
	return argon2.IDKey([]byte(password), salt, passwordTime, passwordMemory, passwordThreads, passwordKey)
}

// CheckPassword reports whether hash, which HashPassword made, belongs to password. It takes as much time and memory
// as HashPassword.
func CheckPassword(hash, password string) (bool, error) {
	rest, ok := strings.CutPrefix(hash, passwordPrefix)
	saltText, keyText, ok2 := strings.Cut(rest, "$")
	if !ok || !ok2 {
		return false, errors.New("the stored password hash has an unknown format; set the password again")
	}
	salt, err := base64.RawStdEncoding.DecodeString(saltText)
	key, err2 := base64.RawStdEncoding.DecodeString(keyText)
	if err := errors.Join(err, err2); err != nil {
		return false, fmt.Errorf("parse the stored password hash: %w", err)
	}
	return subtle.ConstantTimeCompare(key, passwordHash(password, salt)) == 1, nil
}
