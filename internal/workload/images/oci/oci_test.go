package oci

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"incusd/api"
	"incusd/internal/testenv/registry"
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

func TestEntryWithoutAPlatformIsTheLastChoice(t *testing.T) {
	for architecture, want := range map[string]string{"x86_64": "sha256:stated", "aarch64": "sha256:any"} {
		got, err := new(Client).choose([]v1.Descriptor{
			{Digest: v1.Hash{Algorithm: "sha256", Hex: "any"}},
			{Digest: v1.Hash{Algorithm: "sha256", Hex: "stated"}, Platform: &v1.Platform{OS: "linux", Architecture: "amd64"}},
		}, []string{architecture})
		if got != want {
			t.Errorf("%s: %s, %v", architecture, got, err)
		}
	}
}

// The documents are separate inputs, and have no digests as names, since a mutation would not get past the checksums.
func FuzzImageOfAnArchiveHasItsLayers(f *testing.F) {
	config := `{"os":"linux","architecture":"amd64","rootfs":{"diff_ids":["` + someDigest + `"]}}`
	f.Add(`[{"Config":"blobs","RepoTags":["a:1"],"Layers":["link"]}]`, `{}`, config, []byte{})
	f.Add(`[]`, `{"config":{"mediaType":"application/vnd.oci.image.config.v1+json"},"layers":[{}],"manifests":[{}]}`, config, []byte{})
	f.Add("", "", "", registry.Tar(f, registry.DockerArchive(f, "a:1", registry.Image{Architecture: "amd64"})...))
	f.Fuzz(func(t *testing.T, manifest, index, config string, prefix []byte) {
		data := slices.Concat(prefix, registry.Tar(t, registry.File{Name: dockerManifest, Body: manifest},
			registry.File{Name: ociIndex, Body: index}, registry.File{Name: "blobs", Body: config}, registry.Symlink("link", "blobs")))
		a, err := OpenArchive(t.Context(), bytes.NewReader(data), int64(len(data)))
		if err != nil {
			return
		}
		image, err := a.Image([]string{"x86_64", "i686"})
		if err != nil {
			if api.AsError(err).Reason == api.Internal {
				t.Error(err)
			}
			return
		}
		for _, l := range image.Layers {
			if _, err := io.Copy(io.Discard, a.Layer(l)); err != nil {
				t.Error(err)
			}
		}
	})
}
