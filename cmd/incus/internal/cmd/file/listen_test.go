package file_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"testing"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"incusd/cmd/incus/internal/cmd/root"
)

func TestListenerServesOnlySFTPToItsUser(t *testing.T) {
	s, _, remoteDir := withDirs(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	output, stdout := io.Pipe()
	s.System.Stdout = stdout
	exited := make(chan int, 1)
	go func() {
		exited <- root.Run(ctx, s.System, []string{"file", "mount", "c1", "--auth-user", "me"})
		stdout.Close()
	}()
	var address, password string
	lines := bufio.NewReader(output)
	if _, err := fmt.Fscanf(lines, "SSH SFTP listening on %s\nLogin with username \"me\" and password %q\n", &address, &password); err != nil {
		t.Fatal(err, s.Stderr.String())
	}
	go io.Copy(io.Discard, lines)
	dial := func(user, password string) (*ssh.Client, error) {
		return ssh.Dial("tcp", address, &ssh.ClientConfig{User: user, Auth: []ssh.AuthMethod{ssh.Password(password)}, HostKeyCallback: ssh.InsecureIgnoreHostKey()})
	}
	for user, password := range map[string]string{"me": "", "other": password} {
		if _, err := dial(user, password); err == nil {
			t.Errorf("%s logged in with %q", user, password)
		}
	}
	conn, err := dial("me", password)
	if err != nil {
		t.Fatal(err)
	}
	if session, err := conn.NewSession(); err != nil || session.Start("true") == nil {
		t.Errorf("a command was not refused: %v", err)
	}
	files, err := sftp.NewClient(conn)
	if err == nil {
		err = files.Symlink("target", filepath.Join(remoteDir, "link"))
	}
	if err != nil {
		t.Fatal(err)
	}
	wantFiles(t, remoteDir, map[string]string{"link": "-> target"})
	interrupt()
	if code := <-exited; code != 0 {
		t.Errorf("exit code %d: %s", code, s.Stderr.String())
	}
}
