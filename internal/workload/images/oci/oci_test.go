package oci

import (
	"fmt"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

var someDigest = "sha256:" + strings.Repeat("a", 64)

func TestNamesLeadToTheirManifests(t *testing.T) {
	for _, c := range []struct{ server, image, name, url string }{
		{"https://docker.io", "app", "app:latest", "https://index.docker.io/v2/library/app/manifests/latest"},
		{"https://docker.io/", "team/app:1.2", "team/app:1.2", "https://index.docker.io/v2/team/app/manifests/1.2"},
		{"https://Registry:443", "app:1", "app:1", "https://registry/v2/app/manifests/1"},
		{"https://u:p@[2001:db8::1]:5000/team", "a.b/app", "a.b/app:latest", "https://[2001:db8::1]:5000/v2/team/a.b/app/manifests/latest"},
		{"https://r.example", "app:1@" + someDigest, "app@" + someDigest, "https://r.example/v2/app/manifests/" + someDigest},
		{server: "http://r.example", image: "app"},
		{server: "r.example", image: "app"},
		{server: "https://r.example/../x", image: "app"},
		{server: "https://u:secret/@r.example", image: "app"},
		{server: "https://r.example", image: ""},
		{server: "https://r.example", image: "App"},
		{server: "https://r.example", image: "../app"},
		{server: "https://r.example", image: "app:"},
		{server: "https://r.example", image: "app@sha256:12"},
		{server: "https://r.example", image: strings.Repeat("a", maxName+1)},
	} {
		ref, _, err := ParseReference(c.server, c.image)
		switch {
		case (err == nil) != (c.name != ""), err != nil && strings.Contains(err.Error(), "secret"):
			t.Errorf("%s %s: %v", c.server, c.image, err)
		case err == nil && (ref.Name != c.name || ref.url("manifests", ref.identifier) != c.url):
			t.Errorf("%s %s is %s at %s", c.server, c.image, ref.Name, ref.url("manifests", ref.identifier))
		}
	}
}

func TestImageIsWithinItsRegistryAndPathOnly(t *testing.T) {
	ref, _, _ := ParseReference("https://r.example", "team/app")
	for server, want := range map[string]bool{
		"https://r.example": true, "https://R.example:443/": true, "https://r.example/team": true, "https://r.example/team/app": true,
		"https://r.example/te": false, "https://r.example:5000": false, "https://r.example.org": false, "": false,
	} {
		if ref.Within(server) != want {
			t.Errorf("%q: want %t", server, want)
		}
	}
}

func TestIndexGivesTheBestPlatformThatTheHostRuns(t *testing.T) {
	platforms := []string{"windows/amd64", "linux/amd64/v3", "linux/386", "linux/amd64", "linux/arm/v6", "linux/arm/v7", "unknown/unknown"}
	for architectures, want := range map[string]string{
		"x86_64 i686": "linux/amd64", "i686": "linux/386", "aarch64 armv8l armv7l armv6l": "linux/arm/v7", "armv6l": "linux/arm/v6", "s390x": "",
	} {
		var manifests []v1.Descriptor
		for _, text := range platforms {
			platform, _ := v1.ParsePlatform(text)
			manifests = append(manifests, v1.Descriptor{Platform: platform, Digest: v1.Hash{Algorithm: "sha256", Hex: text}})
		}
		got, err := new(Client).choose(manifests, strings.Fields(architectures))
		if strings.TrimPrefix(got, "sha256:") != want || want == "" && !strings.Contains(fmt.Sprint(err), "linux/arm/v7") {
			t.Errorf("%s: %s, %v", architectures, got, err)
		}
	}
}

func FuzzParseReference(f *testing.F) {
	f.Add("https://user:password@r.example:5000/team/", "app:1@"+someDigest)
	f.Add("https://docker.io", "app")
	f.Fuzz(func(t *testing.T, server, image string) {
		ref, _, err := ParseReference(server, image)
		if err != nil {
			return
		}
		again, login, err := ParseReference(ref.Server, ref.Name)
		if err != nil || again != ref || login != (Credentials{}) {
			t.Errorf("the stored form %s gives %+v, %+v, %v", ref, again, login, err)
		}
	})
}
