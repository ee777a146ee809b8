package runtime

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"slices"
	"sync"
	"syscall"
	"time"

	"incusd/internal/base/lock"
	"incusd/internal/host/runtime/inside"

	"github.com/pkg/sftp"
	"golang.org/x/sys/unix"
)

// FilesCommand is the argument with which this program runs ServeFiles.
const FilesCommand = "serve-files"

// filePacket is the largest piece of a file that a client gets in one packet, in bytes. Clients of Incus ask for more
// than the usual 32 KiB.
const filePacket = 128 << 10

// PushedAttribute is the extended attribute of the files that a client has written in an application container. It tells them
// from the program's own, and follows them through snapshots, moves and backups.
const PushedAttribute = "user.incus.pushed"

// The arguments of the SFTP server. markArgument makes it set PushedAttribute, and stoppedArgument says that the container is stopped.
// guardsArgument is the last, and the guardArguments follow it.
const markArgument, stoppedArgument, guardsArgument = "--mark", "--stopped", "--guards"

// Files opens an SFTP version 3 session on a container's files. ctx bounds only the start.
//
// The server runs inside the container, so that no path or link can escape it. If the container is stopped, the server
// has the container's root file system and ID map and no privileges on the host, and it is stopped when the container
// starts. Only Name, Root, Privileged, IDs and WriteGuards of s are used. If s has an Application, written files get
// PushedAttribute.
func (r *Runtime) Files(ctx context.Context, s Spec) (io.ReadWriteCloser, error) {
	c := Command{Args: []string{"sftp"}, Dir: "/", Files: true}
	init, err := r.init(s.Name)
	if err == nil && init == nil { // it may be starting: then it is not entered as a stopped one
		var unlock func()
		if unlock, err = r.locks.LockContext(ctx, s.Name); err == nil {
			defer unlock()
			init, err = r.init(s.Name)
		}
	}
	if err != nil {
		return nil, err
	}
	if s.Application != nil {
		c.Args = append(c.Args, markArgument)
	}
	if init == nil {
		c.Args = append(c.Args, stoppedArgument)
	}
	c.Args = append(c.Args, guardsArgument)
	c.Args = append(c.Args, guardArguments(s.WriteGuards, init != nil)...)
	var p *Process
	if init != nil {
		init.Close()
		p, err = r.Exec(ctx, s.Name, c)
	} else {
		p, err = r.enterStopped(ctx, s, c)
	}
	if err != nil {
		return nil, fmt.Errorf("start the SFTP server: %w", err)
	}
	go func() {
		defer p.Stderr.Close()
		if stderr, _ := io.ReadAll(io.LimitReader(p.Stderr, 4096)); len(stderr) > 0 {
			r.log.Warn("SFTP server of a container failed", "container", s.Name, "err", string(stderr))
		}
	}()
	return &sftpSession{p: p}, nil
}

// sftpSession is a client's connection to an SFTP server process.
type sftpSession struct {
	p   *Process
	end sync.Once
}

func (s *sftpSession) Read(b []byte) (int, error)  { return s.p.Stdout.Read(b) }
func (s *sftpSession) Write(b []byte) (int, error) { return s.p.Stdin.Write(b) }

// Close lets the process finish pending requests, and kills it after a short grace period.
func (s *sftpSession) Close() error {
	s.end.Do(func() {
		s.p.Stdin.Close()
		select {
		case <-s.p.ended:
		case <-time.After(outputGrace):
			s.p.Kill()
			<-s.p.ended
		}
		s.p.Stdout.Close()
	})
	return nil
}

// enterStopped starts a command that sees only the files of a stopped container.
func (r *Runtime) enterStopped(ctx context.Context, s Spec, c Command) (_ *Process, err error) {
	ctx, cancel := context.WithTimeout(ctx, enterTimeout)
	defer cancel()
	ids := s.IDs
	if s.Privileged {
		ids = IDs{{Users: true, Groups: true, Size: math.MaxUint32}} // the same IDs, but without the host root's capabilities
	} else if err := ids.check(); err != nil {
		return nil, err
	}
	self, err := r.self.open(true)
	if err != nil {
		return nil, err
	}
	defer self.Close()
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer ours.Close()
	defer theirs.Close()
	p := &Process{ended: make(chan struct{})}
	inner, err := p.pipes(ids.root())
	defer func() {
		for _, f := range inner {
			f.Close()
		}
		if err != nil {
			p.close()
		}
	}()
	if err != nil {
		return nil, err
	}
	users, groups := ids.maps()
	cmd := exec.Command(selfPath, c.helper())
	cmd.Env, cmd.Dir = []string{}, "/"
	cmd.Stdin, cmd.Stdout, cmd.Stderr = inner[0], inner[1], inner[2]
	cmd.ExtraFiles = []*os.File{self, theirs}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid: true,
		Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWPID | unix.CLONE_NEWNET | unix.CLONE_NEWIPC | unix.CLONE_NEWUTS |
			unix.CLONE_NEWCGROUP,
		UidMappings: users, GidMappings: groups, GidMappingsEnableSetgroups: true,
		Credential: &syscall.Credential{},
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	theirs.Close() // so that a read ends when the child exits
	if err = s.sendRoot(ours, cmd.Process.Pid); err == nil {
		err = p.begin(ctx, ours, c)
	}
	if err != nil {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		return nil, err
	}
	end := r.serving.Add(s.Name, p)
	go func() { p.await(cmd); end() }()
	return p, nil
}

// serving holds the SFTP servers of stopped containers, by container name. They keep the root volume busy.
type serving struct{ lock.Groups[*Process] }

// end stops the SFTP servers of a container, and waits for them to exit.
func (s *serving) end(name string) {
	var all []*Process
	s.Each(name, func(p *Process) { all = append(all, p) })
	for _, p := range all {
		p.Kill()
		_, _ = p.Wait()
	}
}

// sendRoot sends the root file system of a stopped container to the helper. The mount is idmapped to the helper's user
// namespace, and its device files cannot be opened.
func (s Spec) sendRoot(socket *net.UnixConn, pid int) error {
	// The last path component must not be a link. Submounts are excluded.
	tree, err := unix.OpenTree(unix.AT_FDCWD, s.Root, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_SYMLINK_NOFOLLOW)
	if err != nil {
		return fmt.Errorf("open %s: %w", s.Root, err)
	}
	defer unix.Close(tree)
	attributes := unix.MountAttr{
		Attr_set: unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NOEXEC, Propagation: unix.MS_PRIVATE,
	}
	if !s.Privileged {
		namespace, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", pid))
		if err != nil {
			return err
		}
		defer namespace.Close()
		attributes.Attr_set |= unix.MOUNT_ATTR_IDMAP
		attributes.Userns_fd = uint64(namespace.Fd())
	}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attributes); err != nil {
		return fmt.Errorf("apply the container's ID map to %s: %w", s.Root, err)
	}
	_, _, err = socket.WriteMsgUnix([]byte{' '}, unix.UnixRights(tree), nil) // a blank before the command means nothing
	return err
}

// ServeFiles runs in a container. It serves all files that this process sees, and returns its exit code when the client disconnects.
func ServeFiles() int {
	c, ok := inside.Receive()
	if !ok {
		return 1
	}
	unix.Umask(0o022)
	layer := newSyncLayer(os.Stdin, os.Stdout)
	if n := slices.Index(c.Args, guardsArgument); n >= 0 {
		layer.marks = slices.Contains(c.Args[:n], markArgument)
		layer.guards = newPathGuards(c.Args[n+1:], slices.Contains(c.Args[:n], stoppedArgument))
	}
	if err := serveSFTP(layer); err != nil && !errors.Is(err, io.EOF) {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func serveSFTP(layer *syncLayer) error {
	server, err := sftp.NewServer(layer, sftp.WithMaxTxPacket(filePacket))
	if err != nil {
		return err
	}
	return server.Serve()
}
