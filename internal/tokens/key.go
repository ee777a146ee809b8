package tokens

import "incusd/api"

// RenewKey tells an administrator how to give a server that is in no cluster a new key.
const RenewKey = "on the joining server: stop incusd, delete server.crt and server.key in its INCUS_DIR, start incusd, and join again"

// KeyOfMember returns the refusal for a server with the key of the member called name. That member does not answer,
// or was not asked.
func KeyOfMember(name string) *api.Error {
	return api.Errorf(api.CertTaken, "The certificate already belongs to member %q", name).
		WithHint("if this server is %s and has lost its database, use a replacement token: incus cluster replace %s. "+
			"If it is a copy of %s, %s", name, name, name, RenewKey)
}

// KeyOfFencedMember refuses the claim that the dialogue of Incus's client makes with a fenced member's key, before the
// daemon could replace it. That client ignores CertTaken's status and prints no hints, so the message has the next step.
func KeyOfFencedMember(name string) *api.Error {
	return api.Errorf(api.MemberFenced, `The certificate belongs to the fenced member %q. `+
		`To rejoin, give the token of "incus cluster replace %s" to "incus admin init --preseed"`, name, name).
		WithHint("see docs/how-to/rejoin.md for the preseed")
}
