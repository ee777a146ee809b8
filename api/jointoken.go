package api

import (
	"encoding/json"
	"fmt"
	"time"
)

// MaxJoinToken is the longest text that is accepted as a join token, in bytes. Tokens of this daemon have at most
// 1,024 bytes, but those of Incus contain the address of every member.
const MaxJoinToken = 64 << 10

// String returns the token's text: standard base64 of its JSON.
func (t *ClusterMemberJoinToken) String() string { return tokenText(t) }

// CheckName refuses a joining server whose name is not the one in the token. An empty name is accepted.
func (t *ClusterMemberJoinToken) CheckName(name string) error {
	if name == "" || name == t.ServerName {
		return nil
	}
	return Errorf(TokenWrongName, "Join token is for the member name %q, not for %q", t.ServerName, name)
}

// ParseJoinToken reads a join token. It ignores what mail programs and terminals add: white space, quotes, and the
// heading that was printed with the token. It fails with TokenMalformed.
func ParseJoinToken(text string) (*ClusterMemberJoinToken, error) {
	var t ClusterMemberJoinToken
	if err := readTokenText(text, "join token", &t); err != nil {
		return nil, err
	}
	switch {
	case t.ServerName == "":
		return nil, Errorf(TokenMalformed, "No server name in join token")
	case len(t.Addresses) == 0:
		return nil, Errorf(TokenMalformed, "No cluster member addresses in join token")
	case t.Secret == "":
		return nil, Errorf(TokenMalformed, "No secret in join token")
	case t.Fingerprint == "":
		return nil, Errorf(TokenMalformed, "No certificate fingerprint in join token")
	}
	return &t, nil
}

// JoinToken reads the join token in the metadata of a token operation. It fails for all other operations.
func (op *Operation) JoinToken() (*ClusterMemberJoinToken, error) {
	if op.Class != OperationClassToken {
		return nil, fmt.Errorf("operation %s is not a token", op.ID)
	}
	var t ClusterMemberJoinToken
	var ok [3]bool
	t.ServerName, ok[0] = op.Metadata["serverName"].(string)
	t.Secret, ok[1] = op.Metadata["secret"].(string)
	t.Fingerprint, ok[2] = op.Metadata["fingerprint"].(string)
	if ok != [3]bool{true, true, true} {
		return nil, fmt.Errorf("operation %s is not a join token", op.ID)
	}
	var err error
	if t.Addresses, err = op.tokenAddresses("join token"); err != nil {
		return nil, err
	}
	if at, isString := op.Metadata["expiresAt"].(string); isString {
		if t.ExpiresAt, err = op.tokenExpiry(at); err != nil {
			return nil, err
		}
	}
	if mesh, ok := op.Metadata["mesh"]; ok {
		text, _ := json.Marshal(mesh) // decoding null finds nothing
		if err := json.Unmarshal(text, &t.Mesh); err != nil {
			return nil, fmt.Errorf("operation %s: mesh: %w", op.ID, err)
		}
	}
	return &t, nil
}

// tokenAddresses reads the addresses at which a token can be redeemed from the metadata of its operation. words name
// the kind of token in errors.
func (op *Operation) tokenAddresses(words string) ([]string, error) {
	list, isList := op.Metadata["addresses"].([]any)
	if !isList {
		return nil, fmt.Errorf("operation %s is not a %s", op.ID, words)
	}
	var addresses []string
	for _, a := range list {
		s, isString := a.(string)
		if !isString {
			return nil, fmt.Errorf("operation %s has an address that is not a string", op.ID)
		}
		addresses = append(addresses, s)
	}
	return addresses, nil
}

func (op *Operation) tokenExpiry(at string) (time.Time, error) {
	expires, err := time.Parse(time.RFC3339Nano, at)
	if err != nil {
		return time.Time{}, fmt.Errorf("operation %s: expiry: %w", op.ID, err)
	}
	return expires, nil
}
