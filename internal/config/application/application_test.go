package application

import (
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"incusd/internal/shared/textfmt"
)

// ofIncus has the mounts that Incus 7.3.0 writes for an image with a VOLUME, and some that must be ignored.
const ofIncus = `{"process": {"user": {"uid": 70, "gid": 70}, "args": ["postgres"], "env": ["PGDATA=/data"], "cwd": "/"},
	"hooks": {"prestart": [{"path": "/bin/true"}]},
	"mounts": [
		{"destination": "/proc", "type": "proc", "source": "proc"},
		{"destination": "/dev", "type": "tmpfs", "source": "tmpfs"},
		{"destination": "/dev/shm", "type": "tmpfs", "source": "shm"},
		{"destination": "/tmp/..", "type": "tmpfs", "source": "tmpfs"},
		{"destination": "/host", "type": "bind", "source": "/"},
		{"destination": "/cache/", "type": "tmpfs", "source": "tmpfs"},
		{"destination": "/data", "type": "tmpfs", "source": "none"}],
	"annotations": {"org.opencontainers.image.stopSignal": "SIGINT"}}`

func TestVolumeOfIncusIsNoTmpfs(t *testing.T) {
	want := Config{
		Args: []string{"postgres"}, Env: []string{"PGDATA=/data"}, Cwd: "/", User: User{UID: 70, GID: 70}, StopSignal: "SIGINT",
		Volumes: []string{"/data"}, Tmpfs: []string{"/cache"},
	}
	if got, err := Parse([]byte(ofIncus)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestInvalidFilesAreRejected(t *testing.T) {
	for text, want := range map[string]string{
		`[]`:                                       "parse config.json",
		`{"process": {"user": {"uid": -1}}}`:       "parse config.json",
		`{"process": {"args": ["a\u0000b"]}}`:      "NUL",
		`{"annotations": {"incusd.volumes": "x"}}`: "incusd.volumes",
		`{"process": {"args": ["` + strings.Repeat("x", maxArgsSize+1) + `"]}}`:                      "longer than",
		`{"annotations": {"incusd.volumes": "[` + strings.Repeat(`\"/a\",`, maxPaths) + `\"/b\"]"}}`: "more than 64",
	} {
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.60s: got %v, want %q", text, err, want)
		}
	}
}

func TestReadFollowsNoLink(t *testing.T) {
	dir := t.TempDir()
	if c, err := Read(dir); c != nil || err != nil {
		t.Fatalf("without a file: %v, %v", c, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "other"), []byte(ofIncus), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("other", filepath.Join(dir, File)); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(dir); err == nil {
		t.Error("the link was followed")
	}
}

func TestSplitWords(t *testing.T) {
	for text, want := range map[string][]string{
		`  a	b `:            {"a", "b"},
		`sh -c 'a "b" $c\'`: {"sh", "-c", `a "b" $c\`},
		`"a\"b\n" c\ d ''`:  {`a"b\n`, "c d", ""},
		"a \\\n b":          {"a", "b"},
		`'a`:                nil,
		`a\`:                nil,
	} {
		if got, err := SplitWords(text); !slices.Equal(got, want) || (err != nil) != (want == nil) {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestKeysOverrideTheImage(t *testing.T) {
	image := Config{Args: []string{"a"}, User: User{UID: 5, GID: 5, Groups: []uint32{6}}}
	if got, err := image.Override(image.Keys()); err != nil || !slices.Equal(got.User.Groups, image.User.Groups) {
		t.Errorf("the image's own keys give %+v, %v", got, err)
	}
	got, err := image.Override(map[string]string{EntrypointKey: "b 'c d'", UIDKey: "0", CwdKey: "/srv"})
	want := Config{Args: []string{"b", "c d"}, CommandIndex: new(2), Cwd: "/srv", User: User{GID: 5}}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for key, value := range map[string]string{EntrypointKey: `"`, CwdKey: "srv", UIDKey: "root", GIDKey: "-1", NameserversKey: "a", DomainKey: "a\nb"} {
		if _, err := image.Override(map[string]string{key: value}); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("%s=%q: %v", key, value, err)
		}
	}
}

func FuzzParse(f *testing.F) {
	own, _ := Config{Args: []string{"sh", "-c", "a\n'b' \"c\"", ""}, Healthcheck: &Healthcheck{Interval: time.Second}}.Marshal()
	f.Add(own)
	f.Add([]byte(ofIncus))
	f.Fuzz(func(t *testing.T, data []byte) {
		_, _ = SplitWords(string(data))
		c, err := Parse(data)
		if err != nil {
			return
		}
		if words, err := SplitWords(textfmt.ShellWords(c.Args...)); err != nil || !slices.Equal(words, c.Args) {
			t.Errorf("%q has become %q, %v", c.Args, words, err)
		}
		first, _ := c.Marshal()
		again, err := Parse(first)
		if second, _ := again.Marshal(); len(first) <= MaxSize && (err != nil || string(first) != string(second)) {
			t.Errorf("%s has become %s, %v", first, second, err)
		}
	})
}
