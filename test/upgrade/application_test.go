package upgrade

import (
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"

	"incusd/internal/config/application"
	"incusd/test/internal/servers"
)

// checkApplicationsAreRefused requires that an upgraded member refuses the application containers and health checks that members of
// 0.3.0 would not run, and that the refusals change nothing. The keys of a webhook, which 0.3.0 accepts, are stored without effect.
func checkApplicationsAreRefused(s, older *servers.Server) {
	t := s.T
	t.Helper()
	remote := httptest.NewTLSServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the mixed cluster has requested %s", r.URL)
	}))
	defer remote.Close()
	s.Incus("remote", "add", "reg", remote.URL, "--protocol", "oci")
	metadata, rootfs := servers.ApplicationImage(t, application.Config{Args: []string{"sleep", "1000"}}, "")
	s.Incus("image", "import", metadata, rootfs, "--alias", "app")
	said, err := s.Try(t.Context(), "config", "set",
		"logging.ops.target.type=webhook", "logging.ops.target.address="+remote.URL, "logging.ops.target.username=ops",
		"logging.ops.target.password=secret")
	if err != nil || !strings.Contains(said, "Webhooks have no effect until all members are upgraded") {
		t.Errorf("a webhook beside an older member: %v: %s", err, said)
	}
	for member, want := range map[*servers.Server]string{s: "true", older: "secret"} {
		if got := member.Incus("config", "get", "logging.ops.target.password"); got != want {
			t.Errorf("%s shows the password of the webhook as %q, want %q", member.Name, got, want)
		}
	}

	describe := func() (all string) {
		for _, command := range []string{
			"list -f csv -c ns", "image list -f csv -c f", "config show", "config show a", "profile show default", "project show default",
		} {
			all += older.Incus(strings.Fields(command)...) + "\n"
		}
		volumes, _ := filepath.Glob(filepath.Join(s.Dir, "storage-pools/local/containers/*"))
		return all + strings.Join(volumes, "\n")
	}
	before := describe()
	for _, command := range []string{
		"launch reg:app web --target " + s.Name,
		"launch app web --target " + s.Name,
		"image copy reg:app local:",
		"update a app",
		"project set default images.registry.work.server=" + remote.URL,
		"config set a healthcheck.tcp=80",
		"profile set default healthcheck.command=true",
		"create --empty web -c healthcheck.tcp=80 --target " + s.Name,
	} {
		said, err := s.Try(t.Context(), strings.Fields(command+" --verbose")...)
		if err == nil || !strings.Contains(said, "upgrade_unfinished") {
			t.Errorf("%s beside an older member: %v: %s", command, err, said)
		}
	}
	if after := describe(); after != before {
		t.Errorf("the refused commands have changed\n%s\nto\n%s", before, after)
	}
	s.Incus("config", "set",
		"logging.ops.target.type=", "logging.ops.target.address=", "logging.ops.target.username=", "logging.ops.target.password=")
	s.Incus("image", "delete", "app")
}
