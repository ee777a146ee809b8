package tokens

import (
	"time"

	"incusd/api"
	"incusd/internal/base/collect"
	"incusd/internal/raftstore"
	"incusd/internal/state"
)

// Lingering is how long an ended token stays visible as an operation, like any other operation that has ended.
const Lingering = 5 * time.Second

// Visible reports whether t is listed among the operations at the time now. An expired token is not, although it may
// take the leader some seconds to note its end.
func Visible(t *state.Token, now time.Time) bool {
	if t.Ended == "" {
		return !t.Expired(now)
	}
	return now.Before(t.EndedAt.Add(Lingering))
}

// Location returns the name of the member that issued t, or "none" if that member is gone. The name is only for
// people: any member accepts and revokes the token.
func Location(view *raftstore.View, t *state.Token) string {
	if m, ok := view.Member(t.Issuer); ok && view.Cluster().Enabled {
		return m.Name
	}
	return "none"
}

// Operations returns the operations of all tokens that are visible at the time now. They contain the secrets, so only
// administrators may see them.
func Operations(view *raftstore.View, now time.Time) []api.Operation {
	visible := collect.Filter(view.Tokens(), func(t *state.Token) bool { return Visible(t, now) })
	return collect.Map(visible, func(t *state.Token) api.Operation { return Operation(t, Location(view, t), true) })
}

// Operation returns t as an operation of class token, exactly as the protocol has it: the client makes the token's
// text from its metadata. Without the secret the operation cannot be used as a token.
func Operation(t *state.Token, location string, withSecret bool) api.Operation {
	op := api.Operation{
		ID:          t.Operation,
		Class:       api.OperationClassToken,
		Description: "Executing operation",
		CreatedAt:   t.CreatedAt,
		UpdatedAt:   t.CreatedAt,
		Resources:   map[string][]string{"cluster": nil},
		Metadata: map[string]any{
			"serverName":  t.Name,
			"fingerprint": t.Fingerprint,
			"addresses":   asList(t.Addresses),
			"expiresAt":   t.ExpiresAt.UTC().Format(time.RFC3339Nano),
		},
		MayCancel: true,
		Location:  location,
	}
	if t.Witness {
		op.Metadata["witness"] = true
	}
	if t.Mesh != nil {
		op.Metadata["mesh"] = t.Mesh
	}
	if t.MeshEndpoint != "" {
		op.Metadata["meshEndpoint"] = t.MeshEndpoint
	}
	if t.MeshPort != 0 {
		op.Metadata["meshPort"] = t.MeshPort
	}
	if t.Client != nil {
		op.Resources, op.Metadata = map[string][]string{}, invitationMetadata(t)
	}
	code, why := outcome(t)
	op.Status, op.StatusCode, op.Err = code.String(), code, why
	if t.Ended != "" {
		op.UpdatedAt = t.EndedAt
	}
	if withSecret && t.Secret != "" {
		op.Metadata["secret"] = t.Secret
	}
	return op
}

func outcome(t *state.Token) (code api.StatusCode, why string) {
	switch t.Ended {
	case "":
		return api.Running, ""
	case state.TokenUsed:
		return api.Success, ""
	}
	return api.Cancelled, t.Refusal(t.EndedAt).Error()
}

// asList returns strings as decoded JSON would have them. So (*api.Operation).JoinToken can also read an
// operation that was never sent over the wire.
func asList(texts []string) []any {
	list := make([]any, len(texts))
	for i, text := range texts {
		list[i] = text
	}
	return list
}
