package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"strings"

	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/internal/host/proxy/relay"
)

// listening has the sockets of a device, until its relay has inherited them.
type listening struct {
	sockets []*os.File
	// dir and file are the directory and the identity of a socket file.
	dir  *os.File
	file fileID
}

// A fileID identifies a socket file. The time tells apart files that reuse an inode.
type fileID struct {
	Inode    uint64 `json:"inode"`
	Modified int64  `json:"modified"`
}

func (l listening) closeSockets() {
	for _, socket := range l.sockets {
		socket.Close()
	}
}

// listen creates the sockets of a device in the container of init, or on the host if init is nil.
func listen(ctx context.Context, d Device, init *process) (listening, error) {
	return inNetworkOf(ctx, init, func() (l listening, err error) {
		if d.Listen.IsFile() {
			if l, err = listenOnFile(d, init); err != nil {
				return l, errListen(d.Listen.Path, err)
			}
			return l, nil
		}
		for _, endpoint := range d.Listen.Endpoints() {
			socket, err := relay.Listen(d.Listen.Network, endpoint)
			if err != nil {
				l.closeSockets()
				return listening{}, errListen(endpoint, err)
			}
			l.sockets = append(l.sockets, socket)
		}
		return l, nil
	})
}

func errListen(endpoint string, cause error) error {
	if op, ok := errors.AsType[*net.OpError](cause); ok {
		cause = op.Err
	}
	err := api.Errorf(api.BadRequest, "Failed to listen on %s: %v", endpoint, cause)
	if errors.Is(cause, unix.EADDRINUSE) {
		return err.WithHint("choose another address or port, or stop the program that listens there")
	}
	return err
}

// openDirectory opens the directory of a socket file. In a container, no link can lead out of its root.
func openDirectory(file string, init *process) (*os.File, error) {
	dir, _ := path.Split("/" + file)
	if init == nil {
		return os.OpenFile("/"+strings.Trim(dir, "/"), unix.O_PATH|unix.O_DIRECTORY, 0)
	}
	root, err := init.open("root", unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_MAGICLINKS}
	fd, err := unix.Openat2(int(root.Fd()), dir, how)
	for tries := 0; errors.Is(err, unix.EAGAIN) && tries < 100; tries++ { // a concurrent rename or mount
		fd, err = unix.Openat2(int(root.Fd()), dir, how)
	}
	if err != nil {
		return nil, fmt.Errorf("open %s in the container: %w", path.Clean(dir), err)
	}
	return os.NewFile(uintptr(fd), dir), nil
}

// listenOnFile creates a socket file, in place of a stale one. It must have a thread of its own.
//
// The file is created with its owner and mode, because a later chown or chmod could meet a link that the container has
// put in its place.
func listenOnFile(d Device, init *process) (l listening, err error) {
	users, groups, err := idMaps(init)
	if err != nil {
		return l, err
	}
	dir, err := openDirectory(d.Listen.Path, init)
	if err != nil {
		return l, err
	}
	defer func() {
		if err != nil {
			dir.Close()
		}
	}()
	if err := enterAsOwner(dir, d, users, groups); err != nil {
		return l, err
	}
	name := path.Base(d.Listen.Path)
	if err := removeStale(name); err != nil {
		return l, err
	}
	socket, err := relay.Listen("unix", path.Join("/", name))
	if err != nil {
		return l, err
	}
	return listening{sockets: []*os.File{socket}, dir: dir, file: socketID(dir, name)}, nil
}

// enterAsOwner confines the calling thread to dir, and makes it create files with the device's owner and mode.
func enterAsOwner(dir *os.File, d Device, users, groups idMap) error {
	uid, errUser := users.toHost(d.UID)
	gid, errGroup := groups.toHost(d.GID)
	var stat unix.Stat_t
	header, caps := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, [2]unix.CapUserData{}
	err := errors.Join(errUser, errGroup, unix.Fstat(int(dir.Fd()), &stat), unix.Capget(&header, &caps[0]), unix.Unshare(unix.CLONE_FS))
	if err != nil {
		return err
	}
	if err := errors.Join(unix.Fchdir(int(dir.Fd())), unix.Chroot("."), unix.Setfsgid(gid), unix.Setfsuid(uid)); err != nil {
		return err
	}
	unix.Umask(int(^d.Mode & 0o777))
	// Setfsuid has dropped the file capabilities. A container's root has them only for directories of the container.
	if users.hasHostID(stat.Uid) && groups.hasHostID(stat.Gid) {
		return unix.Capset(&header, &caps[0])
	}
	return nil
}

// removeStale removes a socket file in the root directory unless a program listens on it.
func removeStale(name string) error {
	name = path.Join("/", name)
	info, err := os.Lstat(name)
	if err != nil {
		return nil // bind reports any other cause than its absence
	}
	if info.Mode().Type() != os.ModeSocket {
		return errors.New("the file exists and is not a socket")
	}
	conn, err := net.Dial("unix", name)
	if err == nil {
		conn.Close()
	}
	if !errors.Is(err, unix.ECONNREFUSED) {
		return unix.EADDRINUSE
	}
	return unix.Unlink(name)
}

// socketID returns the identity of a socket file; zero if there is none.
func socketID(dir *os.File, name string) fileID {
	var stat unix.Stat_t
	if unix.Fstatat(int(dir.Fd()), name, &stat, unix.AT_SYMLINK_NOFOLLOW) != nil || stat.Mode&unix.S_IFMT != unix.S_IFSOCK {
		return fileID{}
	}
	return fileID{Inode: stat.Ino, Modified: stat.Mtim.Nano()}
}

// removeSocket removes a socket file, unless another file has replaced it.
func removeSocket(ctx context.Context, dir *os.File, file string, id fileID) error {
	_, err := inNetworkOf(ctx, nil, func() (struct{}, error) {
		defer dir.Close()
		if name := path.Base(file); id != (fileID{}) && socketID(dir, name) == id {
			return struct{}{}, unix.Unlinkat(int(dir.Fd()), name, 0)
		}
		return struct{}{}, nil
	})
	return err
}

// isHidden reports whether the path of a socket file in a container leads to no socket any more.
func isHidden(ctx context.Context, file string, init *process) bool {
	hidden, _ := inNetworkOf(ctx, nil, func() (bool, error) {
		dir, err := openDirectory(file, init)
		if err != nil {
			return true, nil
		}
		defer dir.Close()
		return socketID(dir, path.Base(file)) == fileID{}, nil
	})
	return hidden
}
