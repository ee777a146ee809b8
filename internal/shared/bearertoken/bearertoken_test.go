package bearertoken

import (
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"incusd/internal/trust"
)

func generate(t testing.TB) *trust.KeyPair {
	t.Helper()
	pair, err := trust.Generate(trust.Client)
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

// sign makes a bearer token as clients do.
func sign(t testing.TB, pair *trust.KeyPair, method jwt.SigningMethod, claims jwt.Claims) string {
	t.Helper()
	text, err := jwt.NewWithClaims(method, claims).SignedString(pair.TLS.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func TestBearerTokenIsItsCertificatesAndOfItsTime(t *testing.T) {
	pair, other := generate(t), generate(t)
	now := time.Now().Truncate(time.Second)
	claims := func(change func(*jwt.RegisteredClaims)) jwt.RegisteredClaims {
		c := jwt.RegisteredClaims{
			Subject: pair.Fingerprint(), IssuedAt: jwt.NewNumericDate(now), NotBefore: jwt.NewNumericDate(now), ExpiresAt: jwt.NewNumericDate(now.Add(time.Minute)),
		}
		change(&c)
		return c
	}
	r := httptest.NewRequest("GET", "/1.0", nil)
	same := func(*jwt.RegisteredClaims) {}
	good := sign(t, pair, jwt.SigningMethodES384, claims(same))
	if got, err := Verify(good, pair.Cert, r, now); err != nil || !got.ExpiresAt.Equal(now.Add(time.Minute)) {
		t.Fatalf("%v, %v", got, err)
	}
	if got := Subject(good); got != pair.Fingerprint() {
		t.Errorf("subject %q", got)
	}
	unsigned, err := jwt.NewWithClaims(jwt.SigningMethodNone, claims(same)).SignedString(jwt.UnsafeAllowNoneSignatureType)
	if err != nil {
		t.Fatal(err)
	}
	// The certificate is public, so anybody could make this token.
	shared, err := jwt.NewWithClaims(jwt.SigningMethodHS256, claims(same)).SignedString([]byte(pair.CertPEM))
	if err != nil {
		t.Fatal(err)
	}
	for name, test := range map[string]struct {
		text string
		at   time.Time
	}{
		"expired":              {good, now.Add(time.Minute)},
		"not valid yet":        {good, now.Add(-time.Minute)},
		"signed by another":    {sign(t, other, jwt.SigningMethodES384, claims(same)), now},
		"for another":          {sign(t, pair, jwt.SigningMethodES384, claims(func(c *jwt.RegisteredClaims) { c.Subject = other.Fingerprint() })), now},
		"of an issuer":         {sign(t, pair, jwt.SigningMethodES384, claims(func(c *jwt.RegisteredClaims) { c.Issuer = "x" })), now},
		"without an end":       {sign(t, pair, jwt.SigningMethodES384, claims(func(c *jwt.RegisteredClaims) { c.ExpiresAt = nil })), now},
		"not signed":           {unsigned, now},
		"signed by the public": {shared, now},
		"changed":              {good[:len(good)-4] + "AAAA", now},
		"too long":             {good + strings.Repeat("A", maxLength), now},
		"nothing":              {"", now},
	} {
		if _, err := Verify(test.text, pair.Cert, r, test.at); err == nil {
			t.Errorf("%s: it is taken", name)
		}
	}
}

func FuzzBearer(f *testing.F) {
	pair := generate(f)
	now := time.Now()
	f.Add(sign(f, pair, jwt.SigningMethodES384, jwt.RegisteredClaims{Subject: pair.Fingerprint(), ExpiresAt: jwt.NewNumericDate(now.Add(-time.Minute))}))
	f.Add("eyJhbGciOiJub25lIn0.eyJzdWIiOiJ4In0.")
	f.Add("..")
	f.Add("GET /%31.0")
	r := httptest.NewRequest("GET", "/1.0", nil)
	f.Fuzz(func(t *testing.T, text string) {
		_ = Subject(text) // must not panic
		if (&Claims{Request: text}).names(r) && !strings.HasPrefix(text, "GET ") {
			t.Fatal("a token for another method is taken")
		}
		if _, err := Verify(text, pair.Cert, r, now); err == nil {
			t.Fatal("a token that the key has not signed is taken")
		}
	})
}
