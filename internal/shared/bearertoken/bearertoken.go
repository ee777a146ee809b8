// Package bearertoken verifies the JWTs with which a client proves that it has the key of its certificate.
//
// The daemon and "incus webui" share it. It knows nothing of which certificates are trusted.
package bearertoken

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// maxLength limits the length of a bearer token, in bytes. Those of clients have some hundred.
const maxLength = 4 << 10

// maxRequestLifetime limits how far in the future a request token may expire.
const maxRequestLifetime = 5 * time.Minute

// methods are the signature methods that clients use. They fit the keys of certificates.
var methods = []string{"ES256", "ES384", "ES512", "RS256", "RS384", "RS512"}

// Subject returns the fingerprint that a bearer token (a JWT) names, without checking the signature. It returns
// "" if the text is no such token.
func Subject(text string) string {
	if len(text) > maxLength {
		return ""
	}
	var claims jwt.RegisteredClaims
	if _, _, err := jwt.NewParser().ParseUnverified(text, &claims); err != nil || claims.Issuer != "" {
		return ""
	}
	return claims.Subject
}

// Claims are those of a bearer token.
type Claims struct {
	jwt.RegisteredClaims
	// Request makes the token a request token, which is valid only for this method and target, such as "GET /1.0?project=shop".
	Request string `json:"incus_request,omitempty"`
	// Redeems is the SHA-256, in hex, of the certificate add token that the request redeems.
	Redeems string `json:"incus_redeems,omitempty"`
}

// Verify checks that the key of cert has signed a bearer token, that the token is valid for r at the time now, and
// that it names cert. A token without an expiry is refused.
func Verify(text string, cert *x509.Certificate, r *http.Request, now time.Time) (*Claims, error) {
	if len(text) > maxLength {
		return nil, errors.New("the bearer token is too long")
	}
	var claims Claims
	parser := jwt.NewParser(jwt.WithValidMethods(methods), jwt.WithExpirationRequired(),
		jwt.WithSubject(hexSHA256(cert.Raw)), jwt.WithTimeFunc(func() time.Time { return now }))
	if _, err := parser.ParseWithClaims(text, &claims, func(*jwt.Token) (any, error) { return cert.PublicKey, nil }); err != nil {
		return nil, err
	}
	switch {
	case claims.Issuer != "":
		return nil, errors.New("the bearer token has an issuer claim")
	case claims.Request == "":
		return &claims, nil
	case !claims.names(r):
		return nil, errors.New("the bearer token is for another request")
	case claims.ExpiresAt.After(now.Add(maxRequestLifetime)):
		return nil, fmt.Errorf("a request token must expire within %s", maxRequestLifetime)
	}
	return &claims, nil
}

// names reports whether a request token is for r. It compares decoded paths, because a proxy may change their escaping.
func (c *Claims) names(r *http.Request) bool {
	method, target, _ := strings.Cut(c.Request, " ")
	signed, err := url.ParseRequestURI(target)
	return err == nil && method == r.Method && signed.Path == r.URL.Path && signed.RawQuery == r.URL.RawQuery
}

// VerifyRedemption checks that the holder of cert's key wants to redeem addToken with the request r. The proof is a request
// token that names addToken, so no other bearer token of that key can serve as one.
func VerifyRedemption(proof, addToken string, cert *x509.Certificate, r *http.Request, now time.Time) error {
	// An unauthenticated client chooses the key, and with it the cost of the verification.
	if key, ok := cert.PublicKey.(*ecdsa.PublicKey); !ok || key.Curve != elliptic.P256() {
		return errors.New("the key is not ECDSA P-256")
	}
	claims, err := Verify(proof, cert, r, now)
	if err != nil {
		return err
	}
	if claims.Request == "" || claims.Redeems != hexSHA256([]byte(addToken)) {
		return errors.New("the bearer token was not signed for this redemption")
	}
	return nil
}

func hexSHA256(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}
