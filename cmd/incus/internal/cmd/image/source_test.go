package image_test

import (
	"encoding/json"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// withOtherServer returns a shell whose daemon can create c1, and a second server with a private and a public image.
// That server is both the trusted remote lab and the unauthenticated remote pub.
func withOtherServer(t *testing.T) (*clitest.Shell, *clitest.RemoteServer) {
	t.Helper()
	s, f := clitest.WithCreatableInstance(t), clitest.NewRemoteServer(t, "s3cret")
	s.Env["INCUS_CONF"] = t.TempDir()
	for alias, image := range map[string]api.Image{
		"priv": {Fingerprint: "aaaa", Type: "container"},
		"open": {Fingerprint: "bbbb", Type: "container", ImagePut: api.ImagePut{Public: true}, Aliases: []api.ImageAlias{{Name: "open"}}},
	} {
		f.Reply("GET /1.0/images/aliases/"+alias, api.ImageAliasesEntry{ImageAliasesEntryPut: api.ImageAliasesEntryPut{Target: image.Fingerprint}, Name: alias})
		f.Reply("GET /1.0/images/"+image.Fingerprint, image)
		if image.Public {
			f.Reply("GET /1.0/images", []api.Image{image})
		}
	}
	secret := clitest.SucceededTask("Image download token")
	secret.Metadata = map[string]any{"secret": "open sesame"}
	f.ReplyAsync("POST /1.0/images/aaaa/secret", secret)
	s.MustRun(t, "", "remote", "add", "lab", f.Token("s3cret", f.Address), "--quiet")
	s.MustRun(t, "", "remote", "add", "pub", f.Address, "--accept-certificate", "--public")
	server := api.Server{}
	server.Auth, server.Environment.Certificate, server.Environment.Addresses = "trusted", "its certificate", []string{"10.0.0.1:8443", "10.0.0.2:8443"}
	f.Handle("GET /1.0", f.TrustedOnly(server))
	return s, f
}

func TestInstanceIsCreatedFromARemoteImage(t *testing.T) {
	s, f := withOtherServer(t)
	for image, want := range map[string]api.InstanceSource{
		"lab:priv": {Type: "image", Mode: "pull", Server: "https://10.0.0.1:8443", Protocol: "incus", Certificate: "its certificate", Fingerprint: "aaaa", Secret: "open sesame"},
		"lab:open": {Type: "image", Mode: "pull", Server: "https://10.0.0.1:8443", Protocol: "incus", Certificate: "its certificate", Alias: "open"},
		"pub:open": {Type: "image", Mode: "pull", Server: "https://" + f.Address, Protocol: "incus", Certificate: s.ConfigFile("servercerts/pub.crt"), Alias: "open"},
	} {
		s.MustRun(t, "", "create", image, "c1")
		var post api.InstancesPost
		if err := json.Unmarshal([]byte(s.Body(t, "POST /1.0/instances")), &post); err != nil {
			t.Fatal(err)
		}
		got, _ := json.Marshal(post.Source)
		if wantJSON, _ := json.Marshal(want); string(got) != string(wantJSON) {
			t.Errorf("%s: the source is %s, want %s", image, got, wantJSON)
		}
	}
	unreached := clitest.SucceededTask("Creating instance")
	unreached.StatusCode, unreached.Err, unreached.Metadata = api.Failure, "no route", map[string]any{"reason": api.Unavailable}
	s.ReplyAsync("POST /1.0/instances", unreached)
	if s.Run("", "create", "lab:open", "c1") || !strings.Contains(s.Body(t, "POST /1.0/instances"), "10.0.0.2:8443") {
		t.Errorf("the second address was not tried: %s", &s.Stderr)
	}
}

func TestPublicImagesNeedNoAuthentication(t *testing.T) {
	s, _ := withOtherServer(t)
	for args, want := range map[string]string{
		"image list pub: -f csv -c lf":         "open,bbbb\n",
		"image alias list pub: -f csv":         "open,bbbb,CONTAINER,\n",
		"image alias list pub:nothing -f json": "[]\n",
	} {
		if got := s.MustRun(t, "", strings.Fields(args)...); got != want {
			t.Errorf("%s: %q", args, got)
		}
	}
	s.MustRun(t, "", "image", "info", "pub:open")
	s.MustFail(t, "Error: The remote isn't a private server\nHint: pub is a public image server; this command needs a server that trusts this client\n", "", "image", "delete", "pub:open")
}
