package admin_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"incusd/api"
	"incusd/cmd/incus/internal/clitest"
)

// If a backup cannot be written, the error names the requested file and no temporary file is left behind.
func TestBackupWriteFailureLeavesNoFile(t *testing.T) {
	s := clitest.NewShell(t)
	s.Handle("GET /internal/cluster/backup", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Write([]byte("all of it"))
	})
	missing, folder, good := s.Dir+"/nowhere/a.backup", s.Dir+"/folder", s.Dir+"/a.backup"
	if err := os.Mkdir(folder, 0o700); err != nil {
		t.Fatal(err)
	}
	s.MustFail(t, "Error: No backup was written to "+missing+": no such file or directory\n"+
		"Hint: choose a file in an existing, writable directory\n", "", "admin", "cluster", "backup", missing)
	s.MustFail(t, "Error: "+folder+" is not a file\nHint: name the file of the backup\n", "", "admin", "cluster", "backup", folder)
	s.MustFail(t, "Error: "+folder+" is not a file\nHint: name the file of the backup\n", "", "admin", "cluster", "restore", folder, "--yes")
	s.MustRun(t, "", "admin", "cluster", "backup", good)
	if got, err := os.ReadFile(good); err != nil || string(got) != "all of it" {
		t.Errorf("the backup is %q, %v", got, err)
	}
	entries, err := os.ReadDir(s.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if strings.Contains(e.Name(), ".part") {
			t.Errorf("%s is left", e.Name())
		}
	}
}

// withBackup returns a fake daemon that has a backup, and accepts one.
func withBackup(t *testing.T) *clitest.Shell {
	s := clitest.NewShell(t)
	s.Handle("GET /internal/cluster/backup", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Write([]byte("all of it"))
	})
	s.Reply("PUT /internal/cluster/restore", api.ClusterRestored{ServerName: "node1"})
	return s
}

// Scripts read stdout, which must contain only the backup.
func TestBackupWritesToStdout(t *testing.T) {
	s := withBackup(t)
	t.Chdir(t.TempDir())
	if !s.Run("", "admin", "cluster", "backup", "-") {
		t.Fatal(&s.Stderr)
	}
	if diff := cmp.Diff("all of it", s.Stdout.String()); diff != "" {
		t.Errorf("-want +got on stdout:\n%s", diff)
	}
	if diff := cmp.Diff("Wrote a backup of 9 bytes. It contains secrets: protect it like a private key.\n", s.Stderr.String()); diff != "" {
		t.Errorf("-want +got on stderr:\n%s", diff)
	}
	if got := s.MustRun(t, "", "admin", "cluster", "backup", "-", "--quiet"); got != "all of it" {
		t.Errorf("stdout is %q", got)
	}
	if left, err := os.ReadDir("."); err != nil || len(left) > 0 {
		t.Errorf("the folder has %v, %v", left, err)
	}
}

// /dev/stdout must be written to, not replaced by a temporary file.
func TestBackupRecognizesOtherNamesOfStdout(t *testing.T) {
	s := withBackup(t)
	path := filepath.Join(t.TempDir(), "stdout")
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteString("before\n"); err != nil {
		t.Fatal(err)
	}
	s.System.Stdout = file
	if !s.Run("", "admin", "cluster", "backup", path) {
		t.Fatal(&s.Stderr)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "before\nall of it" {
		t.Errorf("the file that stdout is has %q, %v", got, err)
	}
}

func TestBackupWritesToPipes(t *testing.T) {
	s := withBackup(t)
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	read := make(chan string, 1)
	go func() {
		data, err := os.ReadFile(pipe)
		if err != nil {
			t.Error(err)
		}
		read <- string(data)
	}()
	s.MustRun(t, "", "admin", "cluster", "backup", pipe)
	if got := <-read; got != "all of it" {
		t.Errorf("the pipe had %q", got)
	}
}

// A symlink to the latest backup is preserved.
func TestBackupFollowsSymlinks(t *testing.T) {
	s := withBackup(t)
	dir := t.TempDir()
	link, target := filepath.Join(dir, "latest"), filepath.Join(dir, "monday.backup")
	if err := os.WriteFile(target, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink("monday.backup", link); err != nil {
		t.Fatal(err)
	}
	s.MustRun(t, "", "admin", "cluster", "backup", link)
	if to, err := os.Readlink(link); err != nil || to != "monday.backup" {
		t.Errorf("the link leads to %q, %v", to, err)
	}
	if got, err := os.ReadFile(target); err != nil || string(got) != "all of it" {
		t.Errorf("the backup is %q, %v", got, err)
	}
}

func TestOutputWriteErrorFailsTheCommand(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	s := withBackup(t)
	s.MustFail(t, "Error: No backup was written to /dev/full: no space left on device\nHint: free disk space, or choose another location\n",
		"", "admin", "cluster", "backup", "/dev/full")
	full, err := os.OpenFile("/dev/full", os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer full.Close()
	s.System.Stdout = full
	s.MustFail(t, "Error: No backup was written to stdout: no space left on device\nHint: free disk space, or choose another location\n",
		"", "admin", "cluster", "backup", "-")
	// The same holds for all other output, in every format.
	s.Reply("GET /1.0/certificates", []api.Certificate{})
	for _, args := range []string{"version", "config trust list -f csv,header", "config trust list -f json", "query /1.0/certificates"} {
		s.MustFail(t, "Error: The output could not be written: no space left on device\n"+
			"Hint: the command itself was executed: check its effect before you repeat it\n", "", strings.Fields(args)...)
	}
}

func TestRestoreReadsStdin(t *testing.T) {
	s := withBackup(t)
	s.MustFail(t, "Error: Cannot prompt for confirmation while reading the backup from stdin\n"+
		"Hint: add --yes if this server may become the only member of a restored cluster\n", "all of it", "admin", "cluster", "restore", "-")
	s.WantRequests(t)
	s.MustRun(t, "all of it", "admin", "cluster", "restore", "-", "--yes")
	if got := s.Requests()[0].Body; got != "all of it" {
		t.Errorf("the daemon was sent %q", got)
	}
	s.System.StdinIsTerminal = true
	s.MustFail(t, "Error: Stdin is a terminal, not a backup\nHint: name a file, or pipe the backup into the command\n",
		"", "admin", "cluster", "restore", "-", "--yes")
}
