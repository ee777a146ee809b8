package file

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/cmd/incus/internal/cli"
)

// unmountTimeout is how long sshfs may take to unmount and exit before it is killed.
const unmountTimeout = 10 * time.Second

func mountCommand(t *tree) *cobra.Command {
	var flags listenFlags
	cmd := &cobra.Command{
		Use: "mount " + t.argument + "[/<path>] [<directory>]", Short: "Mount the files of " + t.noun,
		Long: "Mount the files of " + t.noun + ".\n\n" +
			"With a directory, the files are mounted there with sshfs. Without one, a local SSH server serves\n" +
			"them to SFTP clients, with a random user name and password. Both run until they are interrupted.",
		Example: t.examples("mount @/srv /mnt/srv", "mount @ --listen 127.0.0.1:2222"),
		Args:    cli.ArgsRange(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, remotePath, _ := strings.Cut(args[0], "/")
			switch {
			case len(args) == 2 && flags != listenFlags{}:
				return api.Errorf(api.BadRequest, "Target path and --listen flag cannot be used together").
					WithHint("--listen, --no-auth and --auth-user apply only without a directory")
			case len(args) == 2:
				return t.mount(cmd.Context(), name, path.Clean("/"+remotePath), args[1])
			case remotePath != "":
				return api.Errorf(api.BadRequest, "A path cannot be used in SSH SFTP listener mode").WithHint("omit it, or name a directory to mount it on")
			}
			return t.listen(cmd.Context(), name, flags)
		},
	}
	cmd.Flags().StringVar(&flags.address, "listen", "", "Serve SFTP on `ADDRESS:PORT` (default: a random port on 127.0.0.1)")
	cmd.Flags().BoolVar(&flags.noAuth, "no-auth", false, "Let SFTP clients in without authentication")
	cmd.Flags().StringVar(&flags.user, "auth-user", "", "Require the user `NAME` instead of a random one")
	cmd.MarkFlagsMutuallyExclusive("no-auth", "auth-user")
	return cmd
}

// mount runs sshfs on an SFTP session until it is unmounted, the session ends, or ctx does.
func (t *tree) mount(ctx context.Context, name, remotePath, dir string) error {
	dir, err := filepath.Abs(dir) // sshfs could take a relative one for an option
	if err != nil {
		return err
	}
	if info, err := os.Stat(dir); err != nil {
		return err
	} else if !info.IsDir() {
		return api.Errorf(api.BadRequest, "Target path must be a directory")
	}
	program, err := exec.LookPath("sshfs")
	if err != nil {
		return api.Errorf(api.Unavailable, "sshfs not found. Try SSH SFTP mode using the --listen flag").WithHint("or install the package sshfs")
	}
	// The session outlives ctx, so that sshfs can finish its writes.
	sessionCtx, endSession := context.WithCancel(context.WithoutCancel(ctx))
	defer endSession()
	connected := context.AfterFunc(ctx, endSession)
	conn, err := t.open(sessionCtx, name)
	connected()
	if err != nil {
		return err
	}
	defer conn.Close()

	name = name[strings.LastIndexByte(name, ':')+1:]
	sshfs := exec.CommandContext(ctx, program, "-o", "slave", name+".incus:"+remotePath, dir)
	sshfs.Cancel = func() error { return sshfs.Process.Signal(os.Interrupt) }
	sshfs.WaitDelay, sshfs.Stdout, sshfs.Stderr = unmountTimeout, conn, t.app.VerbatimStderr()
	responses, err := sshfs.StdinPipe()
	if err == nil {
		err = sshfs.Start()
	}
	if err != nil {
		return fmt.Errorf("start sshfs: %w", err)
	}
	fmt.Fprintf(t.app.Stdout, "sshfs mounting %q on %q\nPress ctrl+c to finish\n", name+remotePath, dir)
	lost := make(chan struct{})
	go func() {
		if _, err := io.Copy(responses, conn); !isBrokenPipe(err) {
			close(lost)
		}
		responses.Close()
	}()
	err = sshfs.Wait()
	select {
	case <-lost:
		return t.errClosed()
	default:
	}
	if err != nil && ctx.Err() == nil {
		return fmt.Errorf("sshfs: %w", err)
	}
	fmt.Fprintln(t.app.Stdout, "sshfs has stopped")
	return nil
}

// isBrokenPipe reports whether a write to a process has failed because that has exited.
func isBrokenPipe(err error) bool { return errors.As(err, new(*os.PathError)) }
