package restic_test

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/restic"
	"incusd/internal/testenv/poll"
)

// A fixture is a client with an empty local repository.
type fixture struct {
	*restic.Client
	t      *testing.T
	config restic.Config
	repo   restic.Repository
	// dir has the files of the repository, also if a server provides them.
	dir string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	t.Parallel()
	f := &fixture{t: t, dir: filepath.Join(t.TempDir(), "repo")}
	f.repo = restic.Repository{URL: f.dir, Password: password}
	f.configure(restic.Config{})
	if _, err := f.Version(t.Context()); err != nil {
		t.Skip(err)
	}
	if err := exec.Command("unshare", "--mount", "true").Run(); err != nil {
		t.Skip("needs root, for a mount namespace")
	}
	createRepository(t, f.dir)
	return f
}

// configure replaces the client. The new one has an empty cache.
func (f *fixture) configure(c restic.Config) {
	if c.Dir == "" {
		c.Dir = f.t.TempDir()
	}
	f.config, f.Client = c, restic.New(c)
}

func createRepository(t *testing.T, dir string) {
	config, err := base64.StdEncoding.DecodeString(cheapConfig)
	must(t, err)
	write(t, dir+"/config", string(config))
	write(t, fmt.Sprintf("%s/keys/%x", dir, sha256.Sum256([]byte(cheapKey))), cheapKey)
	for _, name := range []string{"data", "index", "locks", "snapshots"} {
		must(t, os.Mkdir(filepath.Join(dir, name), 0o700))
	}
}

// command returns restic itself, working on the repository's directory.
func (f *fixture) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(f.t.Context(), "restic", append([]string{"--no-cache", "--repo", f.dir}, args...)...)
	cmd.Env = []string{"RESTIC_PASSWORD=" + password, "TZ=UTC", "PATH=" + os.Getenv("PATH")}
	return cmd
}

func (f *fixture) restic(args ...string) []byte {
	f.t.Helper()
	cmd := f.command(args...)
	cmd.Stderr = f.t.Output()
	out, err := cmd.Output()
	must(f.t, err)
	return out
}

func (f *fixture) save(b restic.Backup) restic.Snapshot {
	f.t.Helper()
	s, err := f.Backup(f.t.Context(), f.repo, b)
	must(f.t, err)
	return s
}

func small(host string) restic.Backup {
	return restic.Backup{Host: host, Files: map[string][]byte{"index.json": []byte(rand.Text())}}
}

func tree(dir string) restic.Backup {
	return restic.Backup{Host: "web", Trees: map[string]string{"root": dir}}
}

func stream(r io.Reader) restic.Backup {
	return restic.Backup{Host: "web", Stream: r, StreamName: "disk.img"}
}

// files returns the files in one of the repository's directories.
func (f *fixture) files(pattern string) []string {
	found, _ := filepath.Glob(filepath.Join(f.dir, pattern, "????????????????"+strings.Repeat("[0-9a-f]", 48)))
	return found
}

// startBackup starts a backup that waits for its stream, and returns restic's process ID once the repository is locked.
func (f *fixture) startBackup(ctx context.Context) (pid int, input *io.PipeWriter, result <-chan error) {
	reader, input := io.Pipe()
	f.t.Cleanup(func() { input.Close() })
	b, done := stream(reader), make(chan error, 1)
	b.Host = rand.Text()
	go func() {
		_, err := f.Backup(ctx, f.repo, b)
		done <- err
	}()
	return f.awaitRestic(b.Host), input, done
}

// awaitRestic returns the ID of the process that backs up a host's stream, once it has started the stream's command.
func (f *fixture) awaitRestic(host string) (pid int) {
	f.t.Helper()
	eventually(f.t, "restic reads the stream", func() bool {
		found := processes(func(pid int) bool { return strings.Contains(procFile(pid, "cmdline"), "--host="+host) })
		if len(found) != 1 {
			return false
		}
		pid = found[0]
		return len(f.files("locks")) > 0 && strings.Contains(commandsOf(children(pid)), "cat <&4")
	})
	return pid
}

func procFile(pid int, name string) string {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, name))
	return string(data)
}

func processes(match func(pid int) bool) (found []int) {
	entries, _ := os.ReadDir("/proc")
	for _, entry := range entries {
		if pid, err := strconv.Atoi(entry.Name()); err == nil && match(pid) {
			found = append(found, pid)
		}
	}
	return found
}

func children(parent int) []int {
	return processes(func(pid int) bool {
		return strings.Contains(procFile(pid, "status"), fmt.Sprintf("PPid:\t%d\n", parent))
	})
}

// commandsOf returns the command lines of those processes that still run.
func commandsOf(pids []int) (all string) {
	for _, pid := range pids {
		all += procFile(pid, "cmdline")
	}
	return all
}

func eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	poll.Require(t, time.Minute, what, poll.True(condition))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// refused checks an error, and that it has no secret. All secrets of the tests end alike.
func refused(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
	if strings.Contains(fmt.Sprintf("%v %#v", err, api.AsError(err)), "-of-the-tests") {
		t.Fatalf("the error has a secret: %v", err)
	}
	t.Log(err)
}

func write(t *testing.T, file, content string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(t, os.WriteFile(file, []byte(content), 0o644))
}

func random(size int) []byte {
	data := make([]byte, size)
	rand.Read(data)
	return data
}

// dirWith returns a directory with one file of random data.
func dirWith(t *testing.T, size int) string {
	dir := t.TempDir()
	write(t, dir+"/data", string(random(size)))
	return dir
}

func mountDisk(t *testing.T, size string) string {
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func flipBit(t *testing.T, file string) {
	data, err := os.ReadFile(file)
	must(t, err)
	data[len(data)/2] ^= 1
	must(t, os.WriteFile(file, data, 0o600))
}
