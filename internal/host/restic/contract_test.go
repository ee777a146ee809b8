package restic_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"incusd/api"
	"incusd/internal/host/restic"
	"incusd/internal/host/restic/restictest"
)

// engine has the methods that the client and the fake share.
type engine interface {
	Version(context.Context) (string, error)
	Open(context.Context, restic.Repository) (string, error)
	Init(context.Context, restic.Repository) (string, error)
	Backup(context.Context, restic.Repository, restic.Backup) (restic.Snapshot, error)
	Snapshots(context.Context, restic.Repository, restic.Filter) ([]restic.Snapshot, error)
	Restore(context.Context, restic.Repository, restic.Restore) error
	List(context.Context, restic.Repository, string, string) (restic.Node, []restic.Node, error)
	Dump(context.Context, restic.Repository, string, string, io.Writer) error
	Forget(context.Context, restic.Repository, []string) error
	IsTruncated(context.Context, restic.Repository, restic.Snapshot) (bool, error)
	Prune(context.Context, restic.Repository) error
	Check(context.Context, restic.Repository, int, int, restic.Progress) error
}

var unknownID = strings.Repeat("0", 64)

func TestClientAndFakeKeepTheSameContract(t *testing.T) {
	t.Parallel()
	for name, check := range map[string]func(*testing.T, engine, restic.Repository){
		"opening": checkOpening, "trees": checkTrees, "streams": checkStreams, "retention": checkRetention,
	} {
		t.Run(name+"/client", func(t *testing.T) {
			f := newFixture(t)
			check(t, f.Client, f.repo)
		})
		t.Run(name+"/fake", func(t *testing.T) {
			fake, r := &restictest.Fake{}, restic.Repository{URL: "/repo", Password: password}
			_, err := fake.Init(t.Context(), r)
			must(t, err)
			check(t, fake, r)
		})
	}
}

func checkOpening(t *testing.T, e engine, r restic.Repository) {
	ctx := t.Context()
	if id, err := e.Open(ctx, r); err != nil || len(id) != 64 {
		t.Fatalf("opened %q: %v", id, err)
	}
	_, err := e.Init(ctx, r)
	refused(t, err, api.Conflict)

	for want, bad := range map[error]restic.Repository{
		restic.ErrWrongPassword: {URL: r.URL, Password: "another-of-the-tests"},
		restic.ErrNoRepository:  {URL: r.URL + "-unmounted", Password: password},
		api.BadRequest:          {URL: "rclone:remote:", Password: password},
	} {
		_, err = e.Open(ctx, bad)
		refused(t, err, want)
		_, err = e.Backup(ctx, bad, small("web"))
		refused(t, err, want)
		_, err = e.Snapshots(ctx, bad, restic.Filter{})
		refused(t, err, want)
		refused(t, e.Prune(ctx, bad), want)
	}
	if _, err := os.Stat(r.URL + "-unmounted"); err == nil {
		t.Error("the missing directory was created")
	}
}

func checkTrees(t *testing.T, e engine, r restic.Repository) {
	ctx, root, volume := t.Context(), t.TempDir(), t.TempDir()
	write(t, root+"/etc/hosts", "localhost")
	write(t, root+"/etc/-[a] *:b", "odd")
	write(t, volume+"/table", "rows")
	must(t, os.Symlink("etc", root+"/link"))
	must(t, os.Chmod(volume, 0o751))
	must(t, os.Chtimes(volume, time.Time{}, time.Unix(1e9, 5)))
	var progress int64
	b := restic.Backup{
		Host: "web", Tags: []string{"cluster=1", "name=web"}, Parent: unknownID, Progress: func(done, _ int64) { progress = done },
		Files: map[string][]byte{"index.json": []byte("{}")}, Trees: map[string]string{"root": root, "volumes/data": volume},
	}
	s, err := e.Backup(ctx, r, b)
	must(t, err)
	if s.Host != "web" || !reflect.DeepEqual(s.Tags, b.Tags) || s.Bytes != 18 || s.Added == 0 || progress != 18 || s.Time.IsZero() {
		t.Errorf("saved %+v, with the progress %d", s, progress)
	}

	if truncated, err := e.IsTruncated(ctx, r, s); truncated || err != nil {
		t.Errorf("a new snapshot is truncated: %v", err)
	}

	for name, want := range map[string]string{
		"": "dir index.json root volumes", "root": "dir etc link", "root/etc/": "dir -[a] *:b hosts", "root/link": "symlink",
		"root/etc/-[a] *:b": "file",
	} {
		self, children, err := e.List(ctx, r, s.ID, name)
		got := self.Type
		for _, child := range children {
			got += " " + child.Name
		}
		if err != nil || got != want {
			t.Errorf("listed %q as %q, want %q: %v", name, got, want, err)
		}
	}
	for name, want := range map[string]string{"index.json": "{}", "root/etc/-[a] *:b": "odd"} {
		var out strings.Builder
		if err := e.Dump(ctx, r, s.ID, name, &out); err != nil || out.String() != want {
			t.Errorf("dumped %q as %q: %v", name, out.String(), err)
		}
	}
	refused(t, e.Dump(ctx, r, s.ID, "root/etc", io.Discard), api.BadRequest)
	refused(t, e.Dump(ctx, r, s.ID, "root/link/hosts", io.Discard), api.NotFound)
	refused(t, e.Dump(ctx, r, unknownID, "index.json", io.Discard), api.NotFound)

	dir := t.TempDir()
	refused(t, e.Restore(ctx, r, restic.Restore{ID: s.ID, Path: "volumes/none", Dir: dir}), api.NotFound)
	refused(t, e.Restore(ctx, r, restic.Restore{ID: s.ID, Path: "none/data", Dir: dir}), api.NotFound)
	refused(t, e.Restore(ctx, r, restic.Restore{ID: unknownID, Path: "root", Dir: dir}), api.NotFound)
	refused(t, e.Restore(ctx, r, restic.Restore{ID: s.ID, Path: "index.json", Dir: dir}), api.BadRequest)
	must(t, e.Restore(ctx, r, restic.Restore{ID: s.ID, Path: "volumes/data", Dir: dir, Verify: true, Progress: b.Progress}))
	content, _ := os.ReadFile(dir + "/table")
	top, err := os.Stat(dir)
	must(t, err)
	if string(content) != "rows" || top.Mode() != fs.ModeDir|0o751 || !top.ModTime().Equal(time.Unix(1e9, 5)) || progress != 4 {
		t.Errorf("restored %q into %v of %v, with the progress %d", content, top.Mode(), top.ModTime(), progress)
	}
}

func checkStreams(t *testing.T, e engine, r restic.Repository) {
	ctx, data, broken := t.Context(), random(1<<20), errors.New("bad sector")
	_, err := e.Backup(ctx, r, stream(io.MultiReader(bytes.NewReader(data), iotest.ErrReader(broken))))
	refused(t, err, broken)
	s, err := e.Backup(ctx, r, stream(bytes.NewReader(data)))
	must(t, err)
	expectSnapshots(t, e, r, restic.Filter{}, s)
	var out bytes.Buffer
	must(t, e.Dump(ctx, r, s.ID, "disk.img", &out))
	if !bytes.Equal(out.Bytes(), data) || s.Bytes != 1<<20 {
		t.Errorf("dumped %d other bytes of %+v", out.Len(), s)
	}
	reader, writer := io.Pipe()
	reader.CloseWithError(broken)
	refused(t, e.Dump(ctx, r, s.ID, "disk.img", writer), broken)
}

func checkRetention(t *testing.T, e engine, r restic.Repository) {
	ctx := t.Context()
	save := func(host string, tags ...string) restic.Snapshot {
		b := small(host)
		b.Tags = tags
		s, err := e.Backup(ctx, r, b)
		must(t, err)
		return s
	}
	foreign, a1, b1, c1 := save("a", "x"), save("a", "x", "y"), save("b", "x", "y"), save("c", "x", "y")
	a2, b2, c2 := save("a", "x", "y"), save("b", "x", "y"), save("c", "x", "y")
	filter := restic.Filter{Hosts: []string{"a", "b"}, Tags: []string{"x", "y"}}
	expectSnapshots(t, e, r, filter, a1, b1, a2, b2)
	must(t, e.Forget(ctx, r, restic.Keep{Last: 1}.Expired([]restic.Snapshot{a1, b1, a2, b2}, time.Now())))
	expectSnapshots(t, e, r, restic.Filter{}, foreign, c1, a2, b2, c2)
	must(t, e.Forget(ctx, r, []string{c1.ID, unknownID}))
	expectSnapshots(t, e, r, restic.Filter{Hosts: []string{"c"}}, c2)
	must(t, e.Prune(ctx, r))
	must(t, e.Check(ctx, r, 1, 1, nil))
}

func expectSnapshots(t *testing.T, e engine, r restic.Repository, filter restic.Filter, want ...restic.Snapshot) {
	t.Helper()
	got, err := e.Snapshots(t.Context(), r, filter)
	must(t, err)
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("listed %+v, want %+v", got, want)
	}
}
