package config_test

import (
	"encoding/base64"
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
)

// withCertificate returns a daemon whose trust store has the certificate of a laptop.
func withCertificate(t *testing.T) (*clitest.Shell, api.Certificate) {
	t.Helper()
	s := clitest.NewShell(t)
	pair := clienttest.Pair(t, nil)
	cert := api.Certificate{
		Name: "laptop", Type: "client", Restricted: true, Projects: []string{"web", "shop"}, Description: "Jane's",
		Certificate: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Leaf.Raw})), Fingerprint: client.Fingerprint(pair.Leaf),
	}
	s.Reply("GET /1.0/certificates", []api.Certificate{cert})
	s.Reply("GET /1.0/certificates/"+cert.Fingerprint[:12], cert)
	s.Reply("PUT /1.0/certificates/"+cert.Fingerprint, struct{}{})
	s.Reply("POST /1.0/certificates", struct{}{})
	return s, cert
}

// addTokenOperation returns the operation of a token for a client called name.
func addTokenOperation(id, name, expiry string) api.Operation {
	op := api.Operation{ID: id, Class: "token", Status: "Running", StatusCode: api.Running, Metadata: map[string]any{
		"secret": "s3cret", "fingerprint": "ab", "addresses": []string{"10.0.0.1:8443"}, "request": map[string]any{"name": name, "type": "client"},
	}}
	if expiry != "" {
		op.Metadata["expiresAt"] = expiry
	}
	return op
}

func TestTrustAddPrintsTheToken(t *testing.T) {
	s, _ := withCertificate(t)
	s.ReplyAsync("POST /1.0/certificates", addTokenOperation("1", "build", ""))
	token := &api.CertificateAddToken{ClientName: "build", Fingerprint: "ab", Addresses: []string{"10.0.0.1:8443"}, Secret: "s3cret"}
	if got := s.MustRun(t, "", "config", "trust", "add", "build"); got != "Client build certificate add token:\n"+token.String()+"\n" {
		t.Errorf("got %q", got)
	}
	const sent = `{"name":"build","type":"client","restricted":false,"projects":[],"certificate":"","description":"","trust_token":"","token":true}`
	if body := s.Body(t, "POST /1.0/certificates"); body != sent {
		t.Errorf("sent %s", body)
	}
	if got := s.MustRun(t, "", "config", "trust", "add", "build", "-q", "--restricted", "--projects", "shop,web"); got != token.String()+"\n" {
		t.Errorf("got %q", got)
	}
	if body := s.Body(t, "POST /1.0/certificates"); !strings.Contains(body, `"restricted":true,"projects":["shop","web"]`) {
		t.Errorf("sent %s", body)
	}
	const empty = "eyJjbGllbnRfbmFtZSI6ImJ1aWxkIiwiZmluZ2VycHJpbnQiOiJhYiIsImFkZHJlc3NlcyI6WyIxMC4wLjAuMTo4NDQzIl0sInNlY3JldCI6InMzY3JldCIsImV4cGlyZXNfYXQiOiIwMDAxLTAxLTAxVDAwOjAwOjAwWiJ9"
	if token.String() != empty {
		t.Errorf("the token's form has changed: %s", token)
	}
	s.MustFail(t, "Error: --projects has no effect without --restricted: the client would have full access\nHint: add --restricted, or omit --projects\n",
		"", "config", "trust", "add", "build", "--projects", "shop")
}

func TestTrustTokensAreListedAndRevoked(t *testing.T) {
	s, _ := withCertificate(t)
	join := clitest.LoadJSON[map[string][]api.Operation](t, "query-operations.out")["running"]
	operations := append([]api.Operation{addTokenOperation("1", "laptop", ""), addTokenOperation("2", "build", "2026-11-28T06:00:00Z")}, join...)
	s.Reply("GET /1.0/operations", map[string][]api.Operation{"running": operations})
	s.Reply("DELETE /1.0/operations/2", struct{}{})
	if got := s.MustRun(t, "", "config", "trust", "list-tokens", "-f", "csv", "-c", "nE"); got != "build,2026/11/28 06:00 UTC\nlaptop,\" \"\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "config", "trust", "list-tokens", "-f", "yaml"); !strings.Contains(got, "- client_name: laptop\n  fingerprint: ab\n  addresses:\n    - 10.0.0.1:8443\n  secret: s3cret\n") {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "config", "trust", "revoke-token", "build"); got != "Certificate add token for build deleted\n" {
		t.Errorf("got %q", got)
	}
	s.MustRun(t, "", "config", "trust", "revoke-token", "local:", "build") // the syntax of some Incus versions
	s.MustFail(t, "Error: No certificate add token for member x on remote: local\n", "", "config", "trust", "revoke-token", "x")
}

func TestTrustedCertificatesAreListed(t *testing.T) {
	s, cert := withCertificate(t)
	date := func(at time.Time) string { return at.UTC().Format(cli.DateFormat) }
	parsed, err := cli.ParseCertificate(cert.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	short := cert.Fingerprint[:12]
	for columns, want := range map[string]string{
		"ntdfe": "laptop,client,Jane's," + short + "," + date(parsed.NotAfter) + "\n",
		"cFi":   "clienttest," + cert.Fingerprint + "," + date(parsed.NotBefore) + "\n",
		"rp":    "yes,\"shop\nweb\"\n",
	} {
		if got := s.MustRun(t, "", "config", "trust", "list", "-f", "csv", "-c", columns); got != want {
			t.Errorf("%s: got %q", columns, got)
		}
	}
	if got := s.MustRun(t, "", "config", "trust", "ls"); !strings.HasPrefix(got, "+--------+--------+-------------+--------------+") || !strings.Contains(got, "|  NAME  |  TYPE  | DESCRIPTION | FINGERPRINT  |") {
		t.Errorf("got\n%s", got)
	}
	if got := s.MustRun(t, "", "config", "trust", "list", "-f", "csv"); !strings.HasSuffix(got, ",yes,\"shop\nweb\"\n") {
		t.Errorf("the default columns: %q", got)
	}
	s.MustRun(t, "", "config", "trust", "list", "lap", "type=client")
	lines := s.Lines()
	if got := lines[len(lines)-1]; got != "GET /1.0/certificates?filter=name+eq+%28%5Elap%24%7C%5Elap.%2A%29+and+type+eq+client&recursion=1" {
		t.Errorf("asked %s", got)
	}
}

func TestTrustedCertificateIsShownEditedAndRemoved(t *testing.T) {
	s, cert := withCertificate(t)
	short := cert.Fingerprint[:12]
	shown := s.MustRun(t, "", "config", "trust", "show", short)
	if !strings.HasPrefix(shown, "name: laptop\ntype: client\nrestricted: true\nprojects:\n  - web\n  - shop\ncertificate: |\n  -----BEGIN") ||
		!strings.HasSuffix(shown, "description: Jane's\nfingerprint: "+cert.Fingerprint+"\n") {
		t.Errorf("got %s", shown)
	}
	s.MustRun(t, strings.Replace(shown, "restricted: true", "restricted: false", 1), "config", "trust", "edit", short)
	if body := s.Body(t, "PUT /1.0/certificates/"+cert.Fingerprint); !strings.HasPrefix(body, `{"name":"laptop","type":"client","restricted":false,"projects":["web","shop"],`) || strings.Contains(body, "fingerprint") {
		t.Errorf("sent %s", body)
	}
	lost := strings.Replace(shown, "restricted: true\n", "", 1)
	const refusal = "Error: The line \"restricted:\" is missing, and there are projects: without it the client would have full access\n" +
		"Hint: add \"restricted: true\", or \"restricted: false\" to grant full access\n"
	s.MustFail(t, refusal, lost, "config", "trust", "edit", short)
	lost = strings.Replace(lost, "projects:\n  - web\n  - shop\n", "", 1)
	s.MustFail(t, strings.Replace(refusal, "there are projects", "the client is restricted", 1), lost, "config", "trust", "edit", short)
	s.Reply("DELETE /1.0/certificates/"+short, struct{}{})
	s.MustRun(t, "", "config", "trust", "remove", short)
	s.MustRun(t, "", "config", "trust", "remove", "local:", short)
	s.MustFail(t, "Error: Missing name or fingerprint\nHint: usage: incus config trust remove [<remote>:]<name|fingerprint> [flags]; see incus config trust list\n", "", "config", "trust", "rm", "local:")
}

func TestCertificateIsAddedFromAFile(t *testing.T) {
	s, cert := withCertificate(t)
	path := filepath.Join(t.TempDir(), "laptop.crt")
	s.MustFail(t, "Error: Provided certificate path doesn't exist: "+path+"\nHint: on the client: incus remote get-client-certificate > "+path+"\n", "", "config", "trust", "add-certificate", path)
	if err := os.WriteFile(path, []byte(cert.Certificate), 0o600); err != nil {
		t.Fatal(err)
	}
	parsed, err := cli.ParseCertificate(cert.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	material := base64.StdEncoding.EncodeToString(parsed.Raw)
	for _, tt := range []struct{ stdin, args, want string }{
		{"", path, `{"name":"laptop.crt","type":"client","restricted":false,"projects":[],"certificate":"` + material + `","description":"","trust_token":"","token":false}`},
		{cert.Certificate, "local: - --name prom --type metrics --description D", `{"name":"prom","type":"metrics","restricted":false,"projects":[],"certificate":"` + material + `","description":"D","trust_token":"","token":false}`},
		{"", path + " --restricted --projects shop", `{"name":"laptop.crt","type":"client","restricted":true,"projects":["shop"],"certificate":"` + material + `","description":"","trust_token":"","token":false}`},
	} {
		s.MustRun(t, tt.stdin, append([]string{"config", "trust", "add-certificate"}, strings.Fields(tt.args)...)...)
		if body := s.Body(t, "POST /1.0/certificates"); body != tt.want {
			t.Errorf("%s: sent %s", tt.args, body)
		}
	}
	s.MustFail(t, "Error: Unknown certificate type \"server\"\nHint: use client or metrics\n", "", "config", "trust", "add-certificate", path, "--type", "server")
	s.MustFail(t, "Error: -: it is not PEM, which begins with a line \"-----BEGIN …-----\"\nHint: specify a PEM certificate, as printed by incus remote get-client-certificate\n", "rubbish", "config", "trust", "add-certificate", "-")
}

func TestPreseedAddsTrustedClients(t *testing.T) {
	s := clitest.Standalone(t, nil)
	pair := clienttest.Pair(t, nil)
	material, fingerprint := base64.StdEncoding.EncodeToString(pair.Leaf.Raw), client.Fingerprint(pair.Leaf)
	s.Reply("POST /1.0/certificates", struct{}{})
	preseed := "certificates: [{name: laptop, type: client, restricted: true, projects: [shop], certificate: " + material + "}]\n"
	s.MustRun(t, preseed, "admin", "init", "--preseed")
	if body := s.Body(t, "POST /1.0/certificates"); !strings.HasPrefix(body, `{"name":"laptop","type":"client","restricted":true,"projects":["shop"],"certificate":"`+material) {
		t.Errorf("sent %s", body)
	}
	s.MustFail(t, "Error: line 1: certificates: the entry \"laptop\" has projects and is not restricted: the client would have full access; nothing was changed\n"+
		"Hint: add \"restricted: true\" to it, or omit projects\n", strings.Replace(preseed, "restricted: true, ", "", 1), "admin", "init", "--preseed")
	// Applying the preseed again updates the permissions of a trusted client.
	s.Refuse("POST /1.0/certificates", 409, "Certificate already in trust store", api.ErrorMetadata{Reason: api.CertTaken})
	s.Reply("PUT /1.0/certificates/"+fingerprint, struct{}{})
	for restricted, changes := range map[bool]bool{true: false, false: true} {
		s.Reply("GET /1.0/certificates/"+fingerprint, api.Certificate{
			Name: "laptop", Type: "client", Restricted: restricted, Projects: []string{"shop"}, Fingerprint: fingerprint, Certificate: "PEM",
		})
		before := len(s.Lines())
		s.MustRun(t, preseed, "admin", "init", "--preseed")
		if changed := strings.Contains(strings.Join(s.Lines()[before:], "\n"), "PUT /1.0/certificates/"); changed != changes {
			t.Errorf("restricted %t: changed %t", restricted, changed)
		}
	}
	if body := s.Body(t, "PUT /1.0/certificates/"+fingerprint); body != `{"name":"laptop","type":"client","restricted":true,"projects":["shop"],"certificate":"PEM","description":""}` {
		t.Errorf("sent %s", body)
	}
	s.MustFail(t, "Error: line 1: certificates: "+fingerprint+" is listed more than once; nothing was changed\nHint: merge them into one entry\n",
		preseed[:len(preseed)-2]+", {name: b, type: client, certificate: "+material+"}]\n", "admin", "init", "--preseed")
}

func TestCertificateFromStdinGetsItsNameFromTheSubject(t *testing.T) {
	s := clitest.NewShell(t)
	s.Reply("POST /1.0/certificates", struct{}{})
	s.Env["INCUS_CONF"] = t.TempDir()
	if !s.Run("", "remote", "get-client-certificate", "-") {
		t.Fatal(&s.Stderr)
	}
	certificate := s.Stdout.String()
	s.MustRun(t, certificate, "config", "trust", "add-certificate", "-")
	if sent := s.Body(t, "POST /1.0/certificates"); strings.Contains(sent, `"name":"-"`) || !strings.Contains(sent, "@") {
		t.Errorf("sent %s", sent)
	}
}
