package file_test

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"incusd/cmd/incus/internal/clitest"
	"incusd/cmd/incus/internal/cmd/root"
)

// withDirs returns a shell, a local directory, and a directory that the fake instance c1 also serves.
func withDirs(t *testing.T) (s *clitest.Shell, localDir, remoteDir string) {
	t.Helper()
	s = clitest.NewShell(t)
	s.ServeFiles("c1")
	return s, t.TempDir(), t.TempDir()
}

// wantFiles checks the complete content of dir, in the form that clitest.WriteFiles takes.
func wantFiles(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		name, _ := filepath.Rel(dir, path)
		switch {
		case err != nil:
			return err
		case entry.Type()&fs.ModeSymlink != 0:
			target, _ := os.Readlink(path)
			got[name] = "-> " + target
		case !entry.IsDir():
			text, _ := os.ReadFile(path)
			got[name] = string(text)
		default:
			if inside, _ := os.ReadDir(path); len(inside) == 0 && name != "." {
				got[name+"/"] = ""
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got in the folder:\n%s", diff)
	}
}

func TestPushResolvesTheTargetPath(t *testing.T) {
	for name, c := range map[string]struct {
		args string // @ is the local directory, % the remote one
		want map[string]string
	}{
		"a new name":             {"@/a %/new", map[string]string{"old/x": "x", "new": "A"}},
		"into a folder":          {"@/a @/b %/old", map[string]string{"old/x": "x", "old/a": "A", "old/b": "B"}},
		"with folders above":     {"-p @/a %/deep/er/", map[string]string{"old/x": "x", "deep/er/a": "A"}},
		"over a file":            {"@/a %/old/x", map[string]string{"old/x": "A"}},
		"stdin":                  {"- %/new", map[string]string{"old/x": "x", "new": "from stdin"}},
		"what a link leads to":   {"@/link %/new", map[string]string{"old/x": "x", "new": "A"}},
		"a link":                 {"-P @/link %/new", map[string]string{"old/x": "x", "new": "-> a"}},
		"a folder into another":  {"-r @/dir %/old", map[string]string{"old/x": "x", "old/dir/c": "C", "old/dir/link": "-> c", "old/dir/empty/": ""}},
		"a folder by a name":     {"-r @/dir %/new", map[string]string{"old/x": "x", "new/c": "C", "new/link": "-> c", "new/empty/": ""}},
		"a folder and its links": {"-r -L @/dir %/new", map[string]string{"old/x": "x", "new/c": "C", "new/link": "C", "new/empty/": ""}},
	} {
		t.Run(name, func(t *testing.T) {
			s, localDir, remoteDir := withDirs(t)
			clitest.WriteFiles(t, localDir, map[string]string{"a": "A", "b": "B", "link": "-> a", "dir/c": "C", "dir/link": "-> c", "dir/empty/": ""})
			clitest.WriteFiles(t, remoteDir, map[string]string{"old/x": "x"})
			args := strings.Fields("file push " + strings.NewReplacer("@", localDir, "%", "c1"+remoteDir).Replace(c.args))
			if out := s.MustRun(t, "from stdin", args...); out != "" {
				t.Errorf("it said %q", out)
			}
			wantFiles(t, remoteDir, c.want)
		})
	}
}

func TestPullResolvesTheTargetPath(t *testing.T) {
	for name, c := range map[string]struct {
		args string
		want map[string]string
	}{
		"a new name":             {"%/a @/new", map[string]string{"old/x": "x", "new": "A"}},
		"into a folder":          {"%/a %/b @/old", map[string]string{"old/x": "x", "old/a": "A", "old/b": "B"}},
		"with folders above":     {"-p %/a @/deep/er/", map[string]string{"old/x": "x", "deep/er/a": "A"}},
		"over a file":            {"%/a @/old/x", map[string]string{"old/x": "A"}},
		"what a link leads to":   {"%/link @/new", map[string]string{"old/x": "x", "new": "A"}},
		"a link":                 {"-P %/link @/new", map[string]string{"old/x": "x", "new": "-> a"}},
		"a folder into another":  {"-r %/dir @/old", map[string]string{"old/x": "x", "old/dir/c": "C", "old/dir/link": "-> c", "old/dir/empty/": ""}},
		"a folder by a name":     {"-r %/dir @/new", map[string]string{"old/x": "x", "new/c": "C", "new/link": "-> c", "new/empty/": ""}},
		"a folder and its links": {"-r -L %/dir @/new", map[string]string{"old/x": "x", "new/c": "C", "new/link": "C", "new/empty/": ""}},
	} {
		t.Run(name, func(t *testing.T) {
			s, localDir, remoteDir := withDirs(t)
			clitest.WriteFiles(t, remoteDir, map[string]string{"a": "A", "b": "B", "link": "-> a", "dir/c": "C", "dir/link": "-> c", "dir/empty/": ""})
			clitest.WriteFiles(t, localDir, map[string]string{"old/x": "x"})
			args := strings.Fields("file pull " + strings.NewReplacer("@", localDir, "%", "c1"+remoteDir).Replace(c.args))
			if out := s.MustRun(t, "", args...); out != "" {
				t.Errorf("it said %q", out)
			}
			wantFiles(t, localDir, c.want)
		})
	}
	s, _, remoteDir := withDirs(t)
	clitest.WriteFiles(t, remoteDir, map[string]string{"a": "A", "b": "B"})
	if out := s.MustRun(t, "", "file", "pull", "c1"+remoteDir+"/a", "c1"+remoteDir+"/b", "-"); out != "AB" {
		t.Errorf("it said %q", out)
	}
}

// An instance may swap a directory for a symlink during the copy. It must not control where the client writes.
func TestPullDoesNotWriteThroughExistingSymlinks(t *testing.T) {
	s, localDir, remoteDir := withDirs(t)
	outside := t.TempDir()
	clitest.WriteFiles(t, remoteDir, map[string]string{"dir/sub/file": "bad"})
	clitest.WriteFiles(t, localDir, map[string]string{"dir/sub": "-> " + outside})
	if s.Run("", "file", "pull", "-r", "c1"+remoteDir+"/dir", localDir) {
		t.Error("it has succeeded")
	}
	wantFiles(t, outside, map[string]string{})
}

func TestCopiesHaveTheRequestedModeAndOwner(t *testing.T) {
	s, localDir, remoteDir := withDirs(t)
	clitest.WriteFiles(t, localDir, map[string]string{"a": "A", "dir/b": "B"})
	mode := func(path string, want fs.FileMode) {
		t.Helper()
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s is %v, %v, expected %v", path, info.Mode(), err, want)
		}
	}
	s.MustRun(t, "", "file", "push", localDir+"/a", "c1"+remoteDir+"/a")
	mode(remoteDir+"/a", 0o640)
	s.MustRun(t, "", "file", "push", "--mode", "600", localDir+"/a", "c1"+remoteDir+"/a")
	mode(remoteDir+"/a", 0o600)
	s.MustRun(t, "new", "file", "push", "-", "c1"+remoteDir+"/a")
	mode(remoteDir+"/a", 0o600)
	s.MustRun(t, "", "file", "push", "-r", "--mode", "0700", localDir+"/dir", "c1"+remoteDir)
	mode(remoteDir+"/dir", 0o700)
	mode(remoteDir+"/dir/b", 0o640)
	s.MustRun(t, "", "file", "pull", "c1"+remoteDir+"/a", localDir+"/copy")
	mode(localDir+"/copy", 0o600)
	if os.Geteuid() != 0 {
		return
	}
	s.MustRun(t, "", "file", "push", "-p", "--uid", "1000", localDir+"/a", "c1"+remoteDir+"/new/a")
	s.MustRun(t, "", "file", "push", "-r", "--uid", "1000", localDir+"/dir", "c1"+remoteDir)
	for _, path := range []string{remoteDir + "/new", remoteDir + "/new/a", remoteDir + "/dir", remoteDir + "/dir/b"} {
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if stat := info.Sys().(*syscall.Stat_t); stat.Uid != 1000 || stat.Gid != 0 {
			t.Errorf("%s belongs to %d:%d", path, stat.Uid, stat.Gid)
		}
	}
	mode(remoteDir+"/new", 0o755)
	mode(remoteDir+"/new/a", 0o640)
}

func TestFilesAreCreatedEditedAndDeleted(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	c1 := "c1" + remoteDir
	s.MustRun(t, "", "file", "create", c1+"/empty")
	s.MustRun(t, "", "file", "create", "-p", c1+"/a/b/")
	s.MustRun(t, "", "file", "create", "-t", "symlink", c1+"/link", "/srv")
	s.MustFail(t, "Error: "+remoteDir+"/link already exists\nHint: --force replaces it\n", "", "file", "create", c1+"/link")
	s.MustRun(t, "", "file", "create", "-f", "-t", "symlink", c1+"/link", "/etc")
	wantFiles(t, remoteDir, map[string]string{"empty": "", "a/b/": "", "link": "-> /etc"})

	s.MustRun(t, "text", "file", "edit", c1+"/empty")
	s.System.StdinIsTerminal = true
	s.System.RunEditor = func(_ context.Context, text []byte) ([]byte, error) { return append(text, " and more"...), nil }
	s.MustRun(t, "", "file", "edit", c1+"/empty")
	wantFiles(t, remoteDir, map[string]string{"empty": "text and more", "a/b/": "", "link": "-> /etc"})

	s.MustFail(t, "Error: remove "+remoteDir+"/a: remove "+remoteDir+"/a: directory not empty\n", "", "file", "delete", c1+"/a", c1+"/empty")
	s.MustRun(t, "", "file", "rm", "-f", c1+"/a", c1+"/link")
	wantFiles(t, remoteDir, map[string]string{})
}

func TestInvalidCopiesAreRejected(t *testing.T) {
	s, localDir, remoteDir := withDirs(t)
	clitest.WriteFiles(t, localDir, map[string]string{"a": "A", "dir/": "", "loop/back": "-> ."})
	clitest.WriteFiles(t, remoteDir, map[string]string{"a": "A", "dir/": ""})
	if err := unix.Mkfifo(remoteDir+"/pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	c1 := "c1" + remoteDir
	for _, c := range []struct{ args, want string }{
		{"push " + localDir + "/dir " + c1, "--recursive/-r is required when pushing directories"},
		{"pull " + c1 + "/dir " + localDir, "--recursive/-r is required when pulling directories"},
		{"pull " + c1 + "/nothere .", remoteDir + "/nothere: file does not exist"},
		{"edit " + c1 + "/nothere", remoteDir + "/nothere: file does not exist"},
		{"delete -f " + c1 + "/nothere", remoteDir + "/nothere: file does not exist"},
		{"pull " + c1 + "/a/ -", remoteDir + "/a is not a directory"},
		{"pull -P " + c1 + "/a -", "--no-dereference/-P cannot be used together with stdout as a target"},
		{"push -r " + remoteDir + " c1" + localDir, "'" + remoteDir + "/pipe' isn't a supported file type"},
		{"pull " + c1 + "/a " + c1 + "/dir " + localDir + "/a", "More than one file to download, but target is not a directory"},
		{"push " + localDir + "/a " + localDir + "/a " + c1 + "/new", "Missing target directory"},
		{"pull " + c1 + "/a " + localDir + "/a/", localDir + "/a/ is not a directory"},
		{"pull " + c1 + "/pipe " + localDir, "'" + remoteDir + "/pipe' isn't a supported file type"},
		{"push -r -L " + localDir + "/loop " + c1, localDir + "/loop/back is a symbolic link loop"},
		{"pull c1 .", "Invalid path c1\nHint: name an instance and a path in it: web1/etc/hosts"},
		{"push --mode 9 a " + c1, "Invalid mode \"9\"\nHint: a mode has octal digits, such as 0644"},
		{"create -t pipe " + c1 + "/x", "Invalid type \"pipe\"\nHint: use file, symlink or directory"},
		{"create " + c1 + "/x /y", `Symlink target path can only be used for type "symlink"`},
		{"mount c1/srv", "A path cannot be used in SSH SFTP listener mode\nHint: omit it, or name a directory to mount it on"},
	} {
		s.MustFail(t, "Error: "+c.want+"\n", "", strings.Fields("file "+c.args)...)
	}
	s.Refuse("GET /1.0/instances/c2/sftp", 404, "Instance not found", nil)
	s.MustFail(t, "Error: Instance not found\n", "", "file", "pull", "c2/a", ".")
}

func TestFileNamesCannotControlTheTerminal(t *testing.T) {
	s, localDir, remoteDir := withDirs(t)
	s.System.StderrIsTerminal = true
	clitest.WriteFiles(t, remoteDir, map[string]string{"dir/\x1b]0;bad\a": strings.Repeat("x", 100)})
	if !s.Run("", "file", "pull", "-r", "c1"+remoteDir+"/dir", localDir) {
		t.Fatal(&s.Stderr)
	}
	if said := s.Stderr.String(); !strings.Contains(said, "bad") || strings.Contains(said, "\x1b]") {
		t.Errorf("it said %q", said)
	}
	s.Run("", "file", "pull", "c1"+remoteDir+"/dir/\x1b]0;bad\a", localDir+"/no\x1b]such/")
	if said := s.Stderr.String(); !strings.Contains(said, "is not a directory") || strings.Contains(said, "\x1b]") {
		t.Errorf("it said %q", said)
	}
}

func TestInterruptedCopyIsReported(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	ctx, cancel := context.WithCancel(t.Context())
	s.System.Stdin = readerFunc(func(b []byte) (int, error) {
		cancel()
		return len(b), nil
	})
	if code := root.Run(ctx, s.System, []string{"file", "push", "-", "c1" + remoteDir + "/endless"}); code != 1 || s.Stderr.String() != "Error: interrupted\n" {
		t.Errorf("exit code %d, stderr %q", code, &s.Stderr)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

func TestLostConnectionSuggestsCauses(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	s.System.Stdin = readerFunc(func(b []byte) (int, error) {
		s.DropFiles()
		return len(b), nil
	})
	code := root.Run(t.Context(), s.System, []string{"file", "push", "-", "c1" + remoteDir + "/endless"})
	if code != 1 || !strings.HasPrefix(s.Stderr.String(), "Error: The file transfer connection closed unexpectedly\nHint: ") {
		t.Errorf("exit code %d, stderr %q", code, &s.Stderr)
	}
}

func TestSourcesAreInterpretedAsByCp(t *testing.T) {
	for args, want := range map[string]map[string]string{
		"-r @/dir/.":        {"sub/c": "C"},
		"-r @/dir/./":       {"sub/c": "C"},
		"-r @/dir/sub/..":   {"sub/c": "C"},
		"-r @/dir/. @/dir/": {"sub/c": "C", "dir/sub/c": "C"},
		"-P @/link":         {"link": "-> dir"},
		"-r @/link":         {"link": "-> dir"},
		"-r @/link/":        {"link/sub/c": "C"},
		"-rP @/link/":       {"link/sub/c": "C"},
		"-r @/link/.":       {"sub/c": "C"},
	} {
		for verb, prefix := range map[string][2]string{"push": {"", "c1"}, "pull": {"c1", ""}} {
			t.Run(verb+" "+args, func(t *testing.T) {
				s, from, to := withDirs(t)
				clitest.WriteFiles(t, from, map[string]string{"dir/sub/c": "C", "link": "-> dir"})
				if err := os.Chmod(to, 0o710); err != nil {
					t.Fatal(err)
				}
				sources := strings.ReplaceAll(args, "@", prefix[0]+from)
				s.MustRun(t, "", strings.Fields("file "+verb+" "+sources+" "+prefix[1]+to)...)
				wantFiles(t, to, want)
				if info, err := os.Stat(to); err != nil || info.Mode().Perm() != 0o710 {
					t.Errorf("the target directory changed: %v, %v", info, err)
				}
			})
		}
	}
}

func TestPullToStdoutFollowsSymlinks(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	clitest.WriteFiles(t, remoteDir, map[string]string{"a": "A", "link": "-> a"})
	if out := s.MustRun(t, "", "file", "pull", "-r", "c1"+remoteDir+"/link", "-"); out != "A" {
		t.Errorf("stdout = %q", out)
	}
}

func TestPushReadsPipesAndDevices(t *testing.T) {
	s, localDir, remoteDir := withDirs(t)
	if err := unix.Mkfifo(localDir+"/pipe", 0o600); err != nil {
		t.Fatal(err)
	}
	text := strings.Repeat("z", 200_001)
	go func() { _ = os.WriteFile(localDir+"/pipe", []byte(text), 0) }() // a failure shows in the copy
	s.MustRun(t, "", "file", "push", "--uid", strconv.Itoa(os.Getuid()), "--gid", strconv.Itoa(os.Getgid()), localDir+"/pipe", os.DevNull, "c1"+remoteDir)
	wantFiles(t, remoteDir, map[string]string{"pipe": text, "null": ""})
	if info, err := os.Stat(remoteDir + "/null"); err != nil || info.Mode() != 0o644 {
		t.Errorf("the copy of the device: %v, %v", info, err)
	}
}

func TestPathsComplete(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	s.Reply("GET /1.0/instances", []string{"/1.0/instances/c1"})
	clitest.WriteFiles(t, remoteDir, map[string]string{"etc/hosts": "", "etc/h$HOME": ""})
	dir := "c1" + remoteDir
	s.WantCompletions(t, "file pull c", "c1/ :6")
	s.WantCompletions(t, "file pull "+dir+"/e", dir+"/etc/ :6")
	s.WantCompletions(t, "file edit "+dir+"/etc/h", dir+"/etc/hosts :4")
	s.WantCompletions(t, "file pull c1/a ", ":0")
	s.WantCompletions(t, "file push c", ":0")
	s.WantCompletions(t, "file push a c", "c1/ :6")
}
