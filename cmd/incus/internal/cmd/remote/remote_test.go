package remote_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/client"
	"incusd/client/clienttest"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/remote"
	"incusd/cmd/incus/internal/conf"
	"incusd/internal/shared/endorsement"
)

func TestRemoteIsAddedByAToken(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	dead := clienttest.Refusing(t)
	token := f.Token("s3cret", dead, f.Address)
	if !s.Run("", "remote", "add", "prod", token) {
		t.Fatal(&s.Stderr)
	}
	if got := s.Stderr.String(); got != "Generating a client certificate. This may take a minute...\n" || s.Stdout.Len() > 0 {
		t.Errorf("stdout %q, stderr %q", &s.Stdout, got)
	}
	if body := f.Requests()[1].Body; !strings.Contains(body, `"trust_token":"`+token+`"`) || !strings.Contains(body, `"type":""`) {
		t.Errorf("sent %s", body)
	}
	want := "default-remote: local\nremotes:\n" +
		"  docker:\n    protocol: oci\n    public: true\n    addr: https://docker.io\n" +
		"  images:\n    protocol: simplestreams\n    public: true\n    addr: https://images.linuxcontainers.org\n" +
		"  local:\n    protocol: incus\n    public: false\n    addr: unix://\n" +
		"  prod:\n    auth_type: tls\n    protocol: incus\n    public: false\n    addr: https://" + dead + ",https://" + f.Address + "\n" +
		"    last_working_address: https://" + f.Address + "\n"
	if diff := cmp.Diff(want, s.ConfigFile("config.yml")); diff != "" {
		t.Errorf("config.yml, -want +got:\n%s", diff)
	}
	block, _ := pem.Decode([]byte(s.ConfigFile("servercerts/prod.crt")))
	if block == nil || string(block.Bytes) != string(f.Pair.Leaf.Raw) {
		t.Error("another certificate was saved")
	}
	if got := s.MustRun(t, "", "cluster", "list", "prod:", "-f", "csv", "-c", "ns"); got != "far1,ONLINE\n" {
		t.Errorf("got %q", got)
	}
	s.MustFail(t, "Error: Remote prod already exists\nHint: choose another name; for other addresses of the same servers: incus remote set-urls prod ADDRESS...\n",
		"", "remote", "add", "prod", token)
}

func TestRejectedTokensAddNoRemote(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	f.AddError = api.Errorf(api.TokenExpired, "Token has expired").WithHint("issue another: incus config trust add NAME")
	s.MustFail(t, "Error: Failed to create certificate: Token has expired\nHint: issue another: incus config trust add NAME\n",
		"", "remote", "add", "prod", f.Token("s3cret", f.Address))
	// An impostor responds at the token's address. It must not receive the token.
	impostor := clitest.NewRemoteServer(t, "s3cret")
	s.MustFail(t, "Error: Certificate fingerprint mismatch between certificate token and server \"https://"+impostor.Address+"\": it shows "+
		impostor.Fingerprint+", and the token names "+f.Fingerprint+"\nHint: this is a different server, its certificate has changed (issue a new token: "+
		"incus config trust add NAME), or the connection is being intercepted; the token was not sent\n",
		"", "remote", "add", "prod", f.Token("s3cret", impostor.Address))
	if len(impostor.Requests()) > 0 {
		t.Errorf("the impostor was asked %q", impostor.Lines())
	}
	s.MustFail(t, "Error: A remote that is added by a token needs a name\nHint: incus remote add NAME TOKEN\n", "", "remote", "add", f.Token("s", f.Address))
	if s.ConfigFile("config.yml") != "" || s.ConfigFile("servercerts/prod.crt") != "" {
		t.Errorf("wrote %s", s.ConfigFile("config.yml"))
	}
}

func TestRemoteAddPromptsIfTokenAddressesAreUnreachable(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	dead := clienttest.Refusing(t)
	token := f.Token("s3cret", dead)
	refused := `Unable to connect to remote "prod": ` + dead + ": connect: connection refused\n"
	s.MustFail(t, refused+"Error: Failed to add remote: "+refused+"Hint: the token was not used: retry from a host that can reach the server, or enter its address at the prompt\n",
		"\n", "remote", "add", "prod", token)
	s.MustFail(t, refused+"Error: Failed to add remote: "+refused+"Hint: the token was not used: retry from a host that can reach the server, or enter its address at the prompt\n",
		"", "remote", "add", "prod", token)
	if !s.Run(dead+", "+f.Address+"\n", "remote", "add", "prod", token) {
		t.Fatal(&s.Stderr)
	}
	want := "All server addresses are unavailable\nPlease provide alternate server addresses separated with commas (empty to abort): "
	if got := s.Stdout.String(); got != want || s.Stderr.String() != refused {
		t.Errorf("stdout %q, stderr %q", got, &s.Stderr)
	}
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "addr: https://"+dead+",https://"+f.Address+"\n") {
		t.Errorf("wrote %s", got)
	}
}

func TestRemoteIsAddedByItsFingerprint(t *testing.T) {
	for _, tt := range []struct{ answer, stderr string }{
		{"y", ""},
		{"FINGERPRINT", ""},
		{"what?\nyes", "Please type 'y', 'n' or the fingerprint:\n"},
	} {
		s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
		s.CreateClientCert(t)
		answers := strings.Replace(tt.answer, "FINGERPRINT", f.Fingerprint, 1) + "\n" + f.Token("s3cret", f.Address) + "\n"
		if !s.Run(answers, "remote", "add", "prod", f.Address) {
			t.Fatal(&s.Stderr)
		}
		question := "ok (y/n/[fingerprint])? "
		want := "Certificate fingerprint: " + f.Fingerprint + "\n" + strings.Repeat(question, strings.Count(tt.answer, "\n")+1) +
			"Trust token for prod: Client certificate now trusted by server: prod\n"
		if got := s.Stdout.String(); got != want || s.Stderr.String() != tt.stderr {
			t.Errorf("%s: stdout %q, stderr %q", tt.answer, got, &s.Stderr)
		}
		if body := f.Body("POST /1.0/certificates"); !strings.Contains(body, `"type":"client"`) {
			t.Errorf("sent %s", body)
		}
		if got := s.MustRun(t, "", "config", "get", "prod:", "user.x"); got != "far\n" {
			t.Errorf("got %q", got)
		}
	}
}

func TestRejectedCertificateAddsNoRemote(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	other := strings.Repeat("0", 64)
	s.MustFail(t, "Error: Server certificate NACKed by user\nHint: \"incus info\" on the server shows its fingerprint; nothing was added\n", "n\n", "remote", "add", "prod", f.Address)
	s.MustFail(t, "Error: Server certificate NACKed by user\nHint: \"incus info\" on the server shows its fingerprint; nothing was added\n", "\n", "remote", "add", "prod", f.Address)
	s.MustFail(t, "Error: The server presents certificate "+f.Fingerprint+", not "+other+
		"\nHint: this is a different server, or the connection is being intercepted; nothing was added\n", other+"\n", "remote", "add", "prod", f.Address)
	s.MustFail(t, "Error: the input ended before the answer to \"ok (y/n/[fingerprint])?\"\n", "", "remote", "add", "prod", f.Address)
	if s.ConfigFile("config.yml") != "" || len(f.Requests()) > 0 {
		t.Errorf("asked %q, wrote %s", f.Lines(), s.ConfigFile("config.yml"))
	}
}

func TestInvalidTrustTokensAreNotSent(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	join := (&api.ClusterMemberJoinToken{ServerName: "m2", Fingerprint: f.Fingerprint, Addresses: []string{f.Address}, Secret: "x"}).String()
	cut := f.Token("s3cret", f.Address)[:120]
	const (
		notForClients = "Error: A join token admits a server to the cluster, not a client\nHint: issue a trust token instead: incus config trust add NAME\n"
		isCut         = "Error: Invalid certificate add token: it is cut off after 120 characters\nHint: copy the whole token, as incus config trust add printed it\n"
		none          = "Error: The server does not trust this client, and no token was given\n" +
			"Hint: ask an administrator of the server to issue one: incus config trust add NAME; nothing was added\n"
	)
	for _, tt := range []struct{ want, answers, args string }{
		{notForClients, "", "prod " + join},
		{notForClients, "", "prod " + f.Address + " --token " + join},
		{notForClients, "y\n" + join + "\n", "prod " + f.Address},
		{isCut, "", "prod " + cut},
		{isCut, "", cut},
		{isCut, "", "prod " + f.Address + " --token " + cut},
		{isCut, "y\n" + cut + "\n", "prod " + f.Address},
		{none, "y\n\n", "prod " + f.Address},
	} {
		s.MustFail(t, tt.want, tt.answers, append([]string{"remote", "add"}, strings.Fields(tt.args)...)...)
	}
	if f.Body("POST /1.0/certificates") != "" || s.ConfigFile("config.yml") != "" {
		t.Errorf("asked %q, wrote %s", f.Lines(), s.ConfigFile("config.yml"))
	}
}

func TestUnreachableRemoteIsNotAdded(t *testing.T) {
	s := clitest.WithConfigDir(t)
	s.CreateClientCert(t)
	dead := clienttest.Refusing(t)
	s.MustFail(t, "Error: Unable to connect to remote \"prod\": "+dead+": connect: connection refused\n"+
		"Hint: check the address, and that the server is running and reachable; nothing was added\n", "", "remote", "add", "prod", dead)
}

func TestRemoteAddWithFlagsDoesNotPrompt(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	f.Handle("GET /1.0/projects/shop", f.TrustedOnly(api.Project{Name: "shop"}))
	args := []string{"remote", "add", "prod", "https://" + f.Address, "--accept-certificate", "--token", f.Token("s3cret", "x"), "--project", "shop", "--keepalive", "30", "--auth-type", "tls"}
	s.MustRun(t, "", args...)
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "  prod:\n    auth_type: tls\n    keepalive: 30\n    project: shop\n    protocol: incus\n") {
		t.Errorf("wrote %s", got)
	}
	// The client is trusted already, so it needs no token to add the server under another name.
	s.MustRun(t, "", "remote", "add", "again", f.Address, "--accept-certificate")
	// A public remote needs no token, so an invalid one is ignored.
	s.MustRun(t, "", "remote", "add", "pub", f.Address, "--accept-certificate", "--public", "--token", "foo")
	// The client is already trusted but has a token: the response to an earlier attempt may have been lost.
	if !s.Run("", "remote", "add", "third", f.Token("s3cret", f.Address)) {
		t.Fatal(&s.Stderr)
	}
	if got := s.Stderr.String(); got != "Warning: the server trusts this client already (No matching certificate add operation found)\n" {
		t.Errorf("got %q", got)
	}
}

func TestRemoteUsesItsOwnClientCertificate(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	other := t.TempDir()
	if _, err := conf.CreateClientCert(conf.Dirs{User: other}, time.Now()); err != nil {
		t.Fatal(err)
	}
	crt, key := filepath.Join(other, "client.crt"), filepath.Join(other, "client.key")
	s.MustFail(t, "Error: if any flags in the group [tls-cert tls-key] are set they must all be set; missing [tls-key]\n", "", "remote", "add", "prod", f.Address, "--tls-cert", crt)
	if s.Run("", "remote", "add", "prod", f.Address, "--accept-certificate", "--tls-cert", key, "--tls-key", crt) || s.ConfigFile("config.yml") != "" {
		t.Errorf("files that were confused: %s", &s.Stderr)
	}
	s.MustRun(t, "", "remote", "add", "prod", f.Address, "--accept-certificate", "--token", f.Token("s3cret", "x"), "--tls-cert", crt, "--tls-key", key)
	want, err := os.ReadFile(crt)
	if err != nil || s.ConfigFile("clientcerts/prod.crt") != string(want) || s.ConfigFile("client.crt") != "" {
		t.Errorf("%v: the client has another certificate: %s", err, s.ConfigFile("clientcerts/prod.crt"))
	}
	s.MustRun(t, "", "cluster", "list", "prod:")
}

func TestRemoteAddSelectsAnAccessibleProject(t *testing.T) {
	for _, tt := range []struct {
		projects            []api.Project
		answer, asked, want string
	}{
		{[]api.Project{}, "", "", ""},
		{[]api.Project{{Name: "a"}}, "", "", "    project: a\n"},
		{[]api.Project{{Name: "a"}, {Name: "default"}}, "", "", ""},
		{[]api.Project{{Name: "a"}, {Name: "b"}}, "b\n", "Available projects:\n - a\n - b\nName of the project to use for this remote: ", "    project: b\n"},
	} {
		s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
		s.CreateClientCert(t)
		f.Handle("GET /1.0/projects", f.TrustedOnly(tt.projects))
		if got := s.MustRun(t, tt.answer, "remote", "add", "prod", f.Token("s3cret", f.Address)); got != tt.asked {
			t.Errorf("%v: asked %q", tt.projects, got)
		}
		if got := s.ConfigFile("config.yml"); strings.Contains(got, "project:") != (tt.want != "") || !strings.Contains(got, tt.want) {
			t.Errorf("%v: wrote %s", tt.projects, got)
		}
	}
}

func TestRemotesWithOtherProtocolsAreSavedForIncus(t *testing.T) {
	s := clitest.WithConfigDir(t)
	s.Reply("GET /1.0/projects", []api.Project{{Name: "default"}})
	s.MustRun(t, "", "remote", "add", "oci", "https://user:pass@docker.io/x", "--protocol", "oci", "--credentials-helper", "h")
	s.MustRun(t, "", "remote", "add", "sock", s.Socket())
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "  oci:\n    protocol: oci\n    credentials_helper: h\n    public: true\n    addr: https://user:pass@docker.io/x\n"+
		"  sock:\n    auth_type: tls\n    project: default\n    protocol: incus\n    public: false\n    addr: unix://"+s.Socket()+"\n") {
		t.Errorf("wrote %s", got)
	}
	s.MustRun(t, "", "storage", "list", "sock:")
	s.MustFail(t, "Error: The remote isn't a private server\nHint: images is a public image server; this command needs a server that trusts this client\n", "", "info", "images:")
}

func TestInvalidRemotesAreRejectedBeforeAnyRequest(t *testing.T) {
	s := clitest.WithConfigDir(t)
	s.CreateClientCert(t)
	for _, tt := range []struct{ args, want string }{
		{"https://a:8443", "Remote names may not contain colons; please provide an explicit one\nHint: incus remote add NAME https://a:8443\n"},
		{"a:b 10.0.0.1", "Remote names may not contain colons\n"},
		{"local 10.0.0.1", "Remote local already exists\nHint: choose another name\n"},
		{"a 10.0.0.1 /run/x.socket", "Cannot mix HTTPS and Unix URLs\nHint: add them as separate remotes\n"},
		{"a http://b", "Invalid URL scheme \"http\" in \"http://b\"\nHint: use https://HOST:PORT, or unix://PATH\n"},
		{"a b --protocol lxd", "Invalid protocol: lxd\nHint: use incus, oci or simplestreams\n"},
		{"a http://b --protocol oci", "Only https URLs are supported for oci and simplestreams\n"},
		{"a b --auth-type oidc", "Authentication type 'oidc' is not supported by this client\nHint: use tls, which needs a certificate and a token: incus config trust add NAME on the server\n"},
	} {
		s.MustFail(t, "Error: "+tt.want, "", append([]string{"remote", "add"}, strings.Fields(tt.args)...)...)
	}
	if s.ConfigFile("config.yml") != "" {
		t.Errorf("wrote %s", s.ConfigFile("config.yml"))
	}
}

func TestRemoteListMatchesIncus(t *testing.T) {
	s := clitest.WithConfigDir(t)
	if diff := cmp.Diff(clitest.Golden(t, "remote-list.out"), s.MustRun(t, "", "remote", "list")); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	writeConfigFile(t, s, "config.yml", "default-remote: prod\nremotes:\n  local: {addr: 'unix://'}\n  prod:\n    addr: https://a:8443,https://b:8443\n    last_working_address: https://b:8443\n")
	if got := s.MustRun(t, "", "remote", "list", "-f", "csv"); got !=
		"local,unix://,incus,file access,NO,YES,NO\nprod (current),https://b:8443 https://a:8443,incus,tls,NO,NO,NO\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "remote", "list", "-f", "yaml"); got !=
		"local:\n  protocol: incus\n  public: false\n  addr: unix://\nprod:\n  last_working_address: https://b:8443\n  protocol: incus\n  public: false\n  addr: https://a:8443,https://b:8443\n" {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "remote", "list", "-f", "json"); !strings.Contains(got, `"prod":{"Addrs":["https://a:8443","https://b:8443"],"LastWorkingAddr":"https://b:8443","AuthType":""`) {
		t.Errorf("got %q", got)
	}
	if got := s.MustRun(t, "", "remote", "get-default"); got != "prod\n" {
		t.Errorf("got %q", got)
	}
	s.Env["INCUS_REMOTE"] = "local"
	if got := s.MustRun(t, "", "remote", "get-default"); got != "local\n" {
		t.Errorf("got %q", got)
	}
}

func writeConfigFile(t *testing.T, s *clitest.Shell, name, text string) {
	t.Helper()
	path := filepath.Join(s.Env["INCUS_CONF"], name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestRemotesAreSwitchedRenamedMovedAndRemoved(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address))
	s.MustRun(t, "", "remote", "switch", "prod")
	if got := s.MustRun(t, "", "cluster", "list", "-f", "csv", "-c", "n"); got != "far1\n" {
		t.Errorf("the default remote is not asked: %q", got)
	}
	s.MustRun(t, "", "project", "switch", "default")
	if got := s.MustRun(t, "", "project", "list", "-f", "csv", "-c", "n"); got != "default (current)\nshop\n" {
		t.Errorf("got %q", got)
	}
	s.MustRun(t, "", "remote", "rename", "prod", "lab")
	if got := s.MustRun(t, "", "remote", "get-default"); got != "lab\n" || s.ConfigFile("servercerts/prod.crt") != "" || s.ConfigFile("servercerts/lab.crt") == "" {
		t.Errorf("default %q, files %q and %q", got, s.ConfigFile("servercerts/prod.crt"), s.ConfigFile("servercerts/lab.crt"))
	}
	s.MustRun(t, "", "cluster", "list", "lab:")
	dead := clienttest.Refusing(t)
	s.MustRun(t, "", "remote", "set-url", "lab", dead)
	s.MustFail(t, "Error: Unable to connect to remote \"lab\": "+dead+": connect: connection refused\nHint: check that the server is running and reachable, "+
		"or set another address: incus remote set-urls lab ADDRESS...\n", "", "cluster", "list")
	s.MustRun(t, "", "remote", "set-urls", "lab:", dead, f.Address)
	s.MustRun(t, "", "cluster", "list")
	// An impostor responds at the same address with another certificate. It must not receive requests.
	impostor := clitest.NewRemoteServer(t, "")
	s.MustRun(t, "", "remote", "set-url", "lab", impostor.Address)
	s.MustFail(t, "Error: Unable to connect to remote \"lab\": "+impostor.Address+": presented certificate "+impostor.Fingerprint+", expected "+f.Fingerprint+
		"\nHint: compare the fingerprint with that of \"incus info\" on the server; if it has a new certificate, add the remote again (incus remote remove lab); "+
		"otherwise the connection may be intercepted\n", "", "cluster", "list")
	if len(impostor.Requests()) > 0 {
		t.Errorf("the impostor was asked %q", impostor.Lines())
	}
	s.MustFail(t, "Error: Can't remove the default remote\nHint: switch to another remote first: incus remote switch local\n", "", "remote", "remove", "lab")
	s.MustRun(t, "", "remote", "switch", "local")
	s.MustRun(t, "", "remote", "rm", "lab")
	if s.ConfigFile("servercerts/lab.crt") != "" || strings.Contains(s.ConfigFile("config.yml"), "lab") || s.ConfigFile("client.key") == "" {
		t.Errorf("left %s", s.ConfigFile("config.yml"))
	}
	for args, want := range map[string]string{
		"switch x":         "Remote x doesn't exist\nHint: valid values: docker, images, local\n",
		"remove x":         "Remote x doesn't exist\nHint: valid values: docker, images, local\n",
		"remove local":     "Remote local is static and cannot be modified\nHint: local: always refers to the local unix socket\n",
		"rename local x":   "Remote local is static and cannot be modified\nHint: local: always refers to the local unix socket\n",
		"set-url local x":  "Remote local is static and cannot be modified\nHint: local: always refers to the local unix socket\n",
		"rename images a:": "Remote names may not contain colons\n",
	} {
		s.MustFail(t, "Error: "+want, "", append([]string{"remote"}, strings.Fields(args)...)...)
	}
}

func TestAdminCommandsWorkWithABrokenDefaultRemote(t *testing.T) {
	s := clitest.WithConfigDir(t)
	writeConfigFile(t, s, "config.yml", "default-remote: gone\n")
	s.Reply("GET /internal/ready", struct{}{})
	s.MustRun(t, "", "admin", "waitready")
	s.MustFail(t, "Error: The remote \"gone\" doesn't exist\nHint: known remotes: local; to add it: incus remote add gone ADDRESS\n", "", "info")
	s.MustRun(t, "", "info", "local:")
}

func TestErrorExplainsThatTheClientIsUntrusted(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address))
	fingerprint := f.TrustedFingerprint
	f.TrustedFingerprint = ""
	s.MustFail(t, "Error: not authorized: the server of remote \"prod\" does not trust this client (certificate "+fingerprint+")\nHint: the certificate was removed, was never added, or has expired. "+
		"Ask an administrator to run \"incus config trust add NAME\", then use the token: incus remote remove prod; incus remote add prod TOKEN\n", "", "cluster", "list", "prod:")
	// Without a client certificate, no request is sent to the server.
	asked := len(f.Requests())
	if err := os.Remove(filepath.Join(s.Env["INCUS_CONF"], "client.key")); err != nil {
		t.Fatal(err)
	}
	s.MustFail(t, "Error: Missing TLS client certificate and key\nHint: generate them: incus remote generate-certificate; then add the new certificate to the server's trust store\n", "", "cluster", "list", "prod:")
	if len(f.Requests()) != asked {
		t.Error("the server was asked")
	}
}

func TestLastWorkingAddressIsTriedFirst(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	second := f.ServeTLS(t, f.Pair)
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address, second))
	if strings.Contains(s.ConfigFile("config.yml"), "last_working_address") {
		t.Error("the first address needs no note")
	}
	dead := clienttest.Refusing(t)
	writeConfigFile(t, s, "config.yml", strings.Replace(s.ConfigFile("config.yml"), f.Address, dead, 1))
	s.MustRun(t, "", "cluster", "list", "prod:")
	if got := s.ConfigFile("config.yml"); !strings.Contains(got, "    last_working_address: https://"+second+"\n") {
		t.Errorf("wrote %s", got)
	}
}

func TestEndorsedServerCertificateIsPinned(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	next := clienttest.Pair(t, nil)
	proof, err := endorsement.Sign(f.Pair.Leaf, f.Pair.PrivateKey, next.Leaf, time.Now(), time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	with := next
	with.Certificate = [][]byte{next.Leaf.Raw, proof.Raw, f.Pair.Leaf.Raw}
	replaced := f.ServeTLS(t, with)
	// A token that was issued before the replacement also leads to the new certificate.
	s.MustRun(t, "", "remote", "add", "lab", f.Token("s3cret", replaced))
	if got := s.ConfigFile("servercerts/lab.crt"); got != cli.EncodeCertificate(next.Leaf) {
		t.Errorf("saved %s", got)
	}
	s.MustRun(t, "", "remote", "add", "prod", f.Address, "--accept-certificate")
	s.MustRun(t, "", "remote", "set-url", "prod", replaced)
	if !s.Run("", "cluster", "list", "prod:") || !strings.Contains(s.Stderr.String(), "Warning: the certificate of remote \"prod\" was replaced; "+
		"the previous key endorses the new certificate, which is now pinned: "+client.Fingerprint(next.Leaf)) {
		t.Errorf("stderr: %s", &s.Stderr)
	}
	if got := s.ConfigFile("servercerts/prod.crt"); got != cli.EncodeCertificate(next.Leaf) {
		t.Errorf("kept %s", got)
	}
	// A year later the old certificate no longer endorses the new one, which has been pinned by then.
	s.MustRun(t, "", "remote", "set-url", "prod", f.ServeTLS(t, next))
	s.MustRun(t, "", "cluster", "list", "prod:")
}

func TestCompletionOffersRemotes(t *testing.T) {
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	s.MustRun(t, "", "remote", "add", "prod", f.Token("s3cret", f.Address))
	f.Reply("GET /1.0/projects", []string{"/1.0/projects/default", "/1.0/projects/shop"})
	for args, want := range map[string]string{
		"remote switch ":           "docker\nimages\nlocal\nprod\n",
		"remote remove p":          "prod\n",
		"remote rename prod ":      "",
		"cluster show prod:":       "prod:far1\n",
		"cluster show nope:":       "",
		"info prod: --target ":     "far1\n",
		"config get prod: cl":      "",
		"remote add --protocol ":   "incus\noci\nsimplestreams\n",
		"project switch prod:sh":   "prod:shop\n",
		"config trust add x --pro": "--project\n--projects\n",
	} {
		s.Run("", append([]string{"__complete"}, strings.Split(args, " ")...)...)
		got, _, _ := strings.Cut(s.Stdout.String(), ":4\n")
		if strings.HasSuffix(args, "--pro") {
			got = "" // flags have descriptions, which are removed here
			for line := range strings.Lines(s.Stdout.String()) {
				if word, _, found := strings.Cut(line, "\t"); found {
					got += word + "\n"
				}
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", args, got, want)
		}
	}
}

func TestClientCertificateIsCreatedAndPrinted(t *testing.T) {
	s := clitest.WithConfigDir(t)
	if !s.Run("", "remote", "get-client-certificate") || s.Stdout.String() != s.ConfigFile("client.crt") ||
		s.Stderr.String() != "Generating a client certificate. This may take a minute...\n" {
		t.Errorf("stdout %q, stderr %q", &s.Stdout, &s.Stderr)
	}
	path := filepath.Join(t.TempDir(), "laptop.crt")
	if got := s.MustRun(t, "", "remote", "get-client-certificate", path); got != "" {
		t.Errorf("got %q", got)
	}
	if data, err := os.ReadFile(path); err != nil || string(data) != s.ConfigFile("client.crt") {
		t.Error(err)
	}
	s.MustFail(t, "Error: A client certificate is already present\nHint: servers identify this client by it. To replace it, move client.crt and client.key out of "+
		s.Env["INCUS_CONF"]+"\n", "", "remote", "generate-certificate")
	s.MustFail(t, "Error: Invalid certificate format \"der\"\nHint: use pem\n", "", "remote", "get-client-certificate", "-f", "der")
	quiet := clitest.WithConfigDir(t)
	quiet.MustRun(t, "", "remote", "generate-certificate", "-q")
	if quiet.ConfigFile("client.key") == "" {
		t.Error("there is no key")
	}
}

func TestClientTokenIsAJWTForTheCertificate(t *testing.T) {
	s := clitest.WithConfigDir(t)
	s.CreateClientCert(t)
	clientCert, err := (func() (*conf.ClientCert, error) {
		c, err := conf.Read(conf.Dirs{User: s.Env["INCUS_CONF"]})
		if err != nil {
			return nil, err
		}
		return c.ClientCert("")
	})()
	if err != nil {
		t.Fatal(err)
	}
	before := time.Now().Unix()
	header, claims, sum, signature := splitJWT(t, strings.TrimSpace(s.MustRun(t, "", "remote", "get-client-token", "30m")))
	if header != `{"alg":"ES384","typ":"JWT"}` {
		t.Errorf("header %s", header)
	}
	key := clientCert.TLS.Leaf.PublicKey.(*ecdsa.PublicKey)
	digest := sha512.Sum384(sum)
	if len(signature) != 96 || !ecdsa.Verify(key, digest[:], new(big.Int).SetBytes(signature[:48]), new(big.Int).SetBytes(signature[48:])) {
		t.Error("the signature is not that of the key")
	}
	var c struct {
		Sub           string
		Iat, Nbf, Exp int64
	}
	if err := json.Unmarshal([]byte(claims), &c); err != nil || c.Sub != client.Fingerprint(clientCert.TLS.Leaf) || c.Iat < before || c.Nbf != c.Iat || c.Exp != c.Iat+1800 {
		t.Errorf("claims %s: %v", claims, err)
	}
	for _, duration := range []string{"x", "0s", "-1m", ""} {
		s.MustFail(t, "Error: Invalid duration \""+duration+"\"\nHint: for example 30m, or 12h\n", "", "remote", "get-client-token", "--", duration)
	}
}

func TestClientTokenWithAnRSAKey(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	pair := clienttest.Pair(t, nil)
	clientCert := &conf.ClientCert{TLS: tls.Certificate{PrivateKey: key, Leaf: pair.Leaf}}
	token, err := remote.ClientToken(clientCert, time.Now(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	header, _, sum, signature := splitJWT(t, token)
	digest := sha256.Sum256(sum)
	if err := rsa.VerifyPKCS1v15(&key.PublicKey, crypto.SHA256, digest[:], signature); err != nil || header != `{"alg":"RS256","typ":"JWT"}` {
		t.Errorf("header %s: %v", header, err)
	}
	clientCert.TLS.PrivateKey = pair.PrivateKey // P-256 is not in the protocol
	if _, err := remote.ClientToken(clientCert, time.Now(), time.Minute); err == nil || err.Error() != "Unable to sign JWT with available key algorithms" {
		t.Errorf("got %v", err)
	}
}

// splitJWT splits a token. sum is the hash that was signed.
func splitJWT(t *testing.T, token string) (header, claims string, sum, signature []byte) {
	t.Helper()
	words := strings.Split(token, ".")
	if len(words) != 3 {
		t.Fatalf("got %q", token)
	}
	var decoded [3][]byte
	for i, word := range words {
		var err error
		if decoded[i], err = base64.RawURLEncoding.DecodeString(word); err != nil {
			t.Fatal(err)
		}
	}
	return string(decoded[0]), string(decoded[1]), []byte(words[0] + "." + words[1]), decoded[2]
}

// A certificate signed by a CA needs no confirmation.
func TestCASignedServerNeedsNoConfirmation(t *testing.T) {
	authority := clienttest.Pair(t, func(c *x509.Certificate) *tls.Certificate {
		c.IsCA, c.KeyUsage = true, x509.KeyUsageCertSign
		return nil
	})
	s, f := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret")
	s.CreateClientCert(t)
	vouched := f.ServeTLS(t, clienttest.Pair(t, func(c *x509.Certificate) *tls.Certificate {
		c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
		return &authority
	}))
	writeConfigFile(t, s, "client.ca", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: authority.Leaf.Raw})))
	got := s.MustRun(t, f.Token("s3cret", f.Address)+"\n", "remote", "add", "prod", vouched)
	if got != "Trust token for prod: Client certificate now trusted by server: prod\n" || s.ConfigFile("servercerts/prod.crt") != "" {
		t.Errorf("got %q, saved %q", got, s.ConfigFile("servercerts/prod.crt"))
	}
	s.MustRun(t, "", "cluster", "list", "prod:")
}

func TestRemoteAddKeepsAProvidedServerCertificate(t *testing.T) {
	s, f, other := clitest.WithConfigDir(t), clitest.NewRemoteServer(t, "s3cret"), clitest.NewRemoteServer(t, "s3cret")
	s.MustRun(t, "", "remote", "add", "first", f.Address, "--public", "--accept-certificate")
	cert := "a comment\n" + s.ConfigFile("servercerts/first.crt")
	clitest.WriteFiles(t, s.Env["INCUS_CONF"], map[string]string{"servercerts/a.crt": cert, "servercerts/b.crt": cert, "servercerts/c.crt": cert})
	s.MustRun(t, "", "remote", "add", "a", "https://"+f.Address, "--protocol", "simplestreams")
	s.MustRun(t, "", "remote", "add", "b", f.Address, "--public")
	s.MustRun(t, "", "remote", "add", "c", other.Address, "--public", "--accept-certificate")
	for name, kept := range map[string]bool{"a": true, "b": true, "c": false} {
		if got := s.ConfigFile("servercerts/" + name + ".crt"); (got == cert) != kept {
			t.Errorf("%s.crt is %q", name, got)
		}
	}
}
