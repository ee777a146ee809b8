package image_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

func withRegistry(t *testing.T, args ...string) *clitest.Shell {
	s := withImage(t)
	s.Env["INCUS_CONF"] = t.TempDir()
	s.MustRun(t, "", append([]string{"remote", "add", "reg", "--protocol", "oci"}, args...)...)
	return s
}

func TestNewConfigurationHasTheRemoteDocker(t *testing.T) {
	s := clitest.WithCreatableInstance(t)
	s.Env["INCUS_CONF"] = t.TempDir()
	s.MustRun(t, "", "remote", "add", "docker", "https://docker.io", "--protocol=oci") // as instructions for Incus say
	s.MustRun(t, "", "create", "docker:team/app:1", "c1")
	const want = `"alias":"team/app:1","server":"https://docker.io","protocol":"oci","mode":"pull"`
	if body := s.Body(t, "POST /1.0/instances"); !strings.Contains(body, want) {
		t.Errorf("the request is %s", body)
	}
	if s.Run("", "remote", "add", "docker", "https://r.example", "--protocol=oci") {
		t.Error("another registry has taken the name")
	}
	s.MustRun(t, "", "remote", "remove", "docker") // as in a configuration of an earlier release
	const hint = "incus remote add docker https://docker.io --protocol oci"
	if s.Run("", "create", "docker:app", "c1") || !strings.Contains(s.Stderr.String(), hint) {
		t.Errorf("without the remote: %s", &s.Stderr)
	}
}

func TestCredentialsOfARegistryAreSentButNotPrinted(t *testing.T) {
	s := withRegistry(t, "https://me:hunter2@r.example")
	s.MustRun(t, "", "image", "copy", "reg:app:1", "local:")
	if body := s.Body(t, "POST /1.0/images"); !strings.Contains(body, `"https://me:hunter2@r.example"`) || !strings.Contains(body, `"app:1"`) {
		t.Errorf("the request is %s", body)
	}
	for _, format := range []string{"table", "csv", "json", "yaml"} {
		if got := s.MustRun(t, "", "remote", "list", "-f", format); strings.Contains(got, "hunter2") || !strings.Contains(got, "https://r.example") {
			t.Errorf("remote list prints %s", got)
		}
	}
}

func TestCredentialsHelperIsAskedForEachPull(t *testing.T) {
	helper := filepath.Join(t.TempDir(), "helper")
	s := withRegistry(t, "https://r.example:5000", "--credentials-helper", helper)
	for script, want := range map[string]string{
		`[ "$1 $(cat)" = "get r.example:5000" ] && echo '{"Username": "me", "Secret": "hunter2/@"}'`: `"https://me:hunter2%2F%40@r.example:5000"`,
		"echo credentials not found in native keychain; exit 1":                                      `"https://r.example:5000"`,
		"echo hunter2":         "printed invalid JSON",
		"echo hunter2; exit 3": "failed: exit status 3",
	} {
		if err := os.WriteFile(helper, []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		succeeded := s.Run("", "image", "copy", "reg:app:1", "local:")
		got := s.Stderr.String()
		if strings.Contains(got, "hunter2") {
			t.Errorf("%s: the command prints %s", script, got)
		}
		if succeeded {
			got = s.Body(t, "POST /1.0/images")
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s", script, got)
		}
	}
}

func TestCredentialsHelperIsAskedForTheKeyOfDockerLogin(t *testing.T) {
	helper := filepath.Join(t.TempDir(), "helper")
	const script = `#!/bin/sh
[ "$(cat)" = https://index.docker.io/v1/ ] && exec echo '{"Username": "me", "Secret": "hunter2"}'
echo credentials not found in native keychain; exit 1`
	if err := os.WriteFile(helper, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	s := withRegistry(t, "https://docker.io", "--credentials-helper", helper)
	s.MustRun(t, "", "image", "copy", "reg:app:1", "local:")
	if body := s.Body(t, "POST /1.0/images"); !strings.Contains(body, `"https://me:hunter2@docker.io"`) {
		t.Errorf("the request is %s", body)
	}
}

func TestImageOfARegistryIsShownAfterItsPull(t *testing.T) {
	s := withRegistry(t, "https://me:hunter2@r.example:443/")
	pulled := tinyImage()
	pulled.UpdateSource = &api.ImageSource{Server: "https://r.example", Protocol: "oci", Alias: "app:latest"}
	s.Reply("GET /1.0/images", []api.Image{tinyImage(), pulled})
	if got := s.MustRun(t, "", "image", "info", "reg:app"); !strings.Contains(got, "Alias: app:latest") {
		t.Errorf("image info prints %s", got)
	}
	for command, want := range map[string]string{
		"image info reg:app:2":                   `The image "app:2" has not been pulled from "reg"`,
		"image info docker:app":                  `The image "app" has not been pulled from "docker"`,
		"image list reg:":                        "Can't list images from OCI registry",
		"image alias list reg:":                  "Can't list images from OCI registry",
		"image export reg:app":                   "cannot be exported from an OCI registry",
		"image copy reg:app local: --mode relay": "supports neither",
	} {
		if s.Run("", strings.Fields(command)...) || !strings.Contains(s.Stderr.String(), want) {
			t.Errorf("%s: %s", command, &s.Stderr)
		}
	}
}
