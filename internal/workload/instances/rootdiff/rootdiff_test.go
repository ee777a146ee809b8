package rootdiff

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestRulesTellDataFromGeneratedFiles(t *testing.T) {
	started := time.Now()
	for _, tt := range []struct {
		want            string
		age             time.Duration
		hasDisk, pushed bool
		names           string
	}{
		{want: "data", names: `/var/lib/grafana/grafana.db /data/caddy/certificates/a.key /etc/pihole/gravity.db /acme.json
			/config/configuration.yaml /app/notes.txt /home/node/.app/store.json /usr/share/search/data/segments`},
		{want: "data", hasDisk: true, names: "/var/lib/app/rows /app/app.sqlite3 /var/www/html/uploads/a.png"},
		{want: "data", hasDisk: true, age: time.Hour, names: "/etc/app.conf /app/notes.txt /config/a.yaml"},
		{want: "data", hasDisk: true, age: -time.Hour, names: "/app/secret.key /var/lib/app/app.conf"},
		{want: "data", pushed: true, names: "/etc/nginx/conf.d/default.conf /run/secrets/password /app/log/format.xml"},
		{want: "generated", names: "/etc/nginx/conf.d/default.conf /usr/share/nginx/html/env.js /app/config.json /var/lib/app/app.conf"},
		{want: "generated", age: -time.Hour, names: "/etc/passwd- /etc/nginx/conf.d/default.conf"},
		{want: "generated", hasDisk: true, names: "/config/caddy/autosave.json /app/revision"},
		{want: "ignored", age: time.Hour, names: `/tmp/a.db /run/app/a /var/log/a /var/cache/nginx/a /root/.cache/a /root/.psql_history
			/app/__pycache__/a /var/lib/apt/lists/a /usr/local/apache2/logs/httpd.pid /etc/ld.so.cache`},
		{want: "ignored", pushed: true, names: "/tmp/dump.sql"},
	} {
		for name := range strings.FieldsSeq(tt.names) {
			f, got := file{name: name, size: 1, modified: started.Add(tt.age), pushed: tt.pushed}, "generated"
			if f.isScratch() {
				got = "ignored"
			} else if f.dataReason(Container{Started: started, HasDataDisk: tt.hasDisk}) != "" {
				got = "data"
			}
			if got != tt.want {
				t.Errorf("%s, %v after the start: %s, want %s", name, tt.age, got, tt.want)
			}
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write creates files in a root volume, and returns its directory.
func write(t *testing.T, dir string, modified int64, names string) string {
	for name := range strings.FieldsSeq(names) {
		name = filepath.Join(dir, "rootfs", name)
		must(t, os.MkdirAll(filepath.Dir(name), 0o755))
		must(t, os.WriteFile(name, []byte("content"), 0o644))
		must(t, os.Chtimes(name, time.Time{}, time.Unix(modified, 0)))
	}
	return dir
}

func TestChangesAreFoundWithAndWithoutTheFormerImage(t *testing.T) {
	const image = "/app/main.py /usr/share/geo.db /etc/app/app.conf"
	root := write(t, t.TempDir(), 1000, image+" /restored/old.db")
	write(t, root, 2000, "../config.json")
	write(t, root, 3000, "/etc/app/app.conf /app/app.db /app/data/a/b /app/data/c /mnt/real/hidden.db /volume/cache/a")
	must(t, os.Symlink("/mnt/real", filepath.Join(root, "rootfs/link")))
	for hasFormer, want := range map[bool]string{
		true:  "[/app false /app/data true /restored true /volume true]",
		false: "[/app false /app/data true /volume true]",
	} {
		d := New()
		if hasFormer {
			must(t, d.AddFormerImage(t.Context(), write(t, t.TempDir(), 1000, image)))
		}
		must(t, d.AddNextImage(t.Context(), write(t, t.TempDir(), 4000, image)))
		c := Container{Volumes: []string{"/volume"}, Ignored: []string{"/link"}, Started: time.Unix(3000, 0)}
		data, others, err := d.Compare(t.Context(), root, c)
		must(t, err)
		var got []any
		for _, change := range data {
			got = append(got, change.Path, change.Movable)
		}
		if fmt.Sprint(got) != want || len(others) != 1 || others[0].Path != "/etc/app" {
			t.Errorf("with the former image: %t; data %v, others %v", hasFormer, data, others)
		}
	}
}

func TestOnlyChangedCodeBeneathADiskCountsAsHidden(t *testing.T) {
	for _, tt := range []struct {
		name, content string
		hidden        bool
	}{
		{"/app/main.py", "content", false}, {"/app/main.py", "CONTENT", true}, {"/app/server-1.2", "\x7fELF", true},
		{"/entry", "#!/bin/sh", true}, {"/srv/new.js", "", true}, {"/opt/main.py", "", false},
		{"/app/index.html", "", false}, {"/app/settings.js", "", false}, {"/app/plugins/a.js", "", false},
	} {
		root, next := write(t, t.TempDir(), 1000, "/app/main.py"), write(t, t.TempDir(), 2000, tt.name)
		must(t, os.WriteFile(filepath.Join(next, "rootfs", tt.name), []byte(tt.content), 0o644))
		must(t, os.Symlink("/srv", filepath.Join(next, "rootfs/link")))
		found, err := FindHidden(t.Context(), root, next, []string{"/app", "/entry", "/link"}, []string{"/app/plugins"})
		if err != nil || (found != nil) != tt.hidden {
			t.Errorf("%+v: %+v, %v", tt, found, err)
		}
	}
}
