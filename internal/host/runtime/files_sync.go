package runtime

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"incusd/internal/base/durable"
)

// The packets and values of SFTP version 3 that a syncLayer uses. A packet is a length and a type, followed by the request's ID
// except in the handshake. Numbers have 32 bits, and strings a length prefix.
const (
	sftpVersion  = 2
	sftpOpen     = 3
	sftpClose    = 4
	sftpLstat    = 7
	sftpSetstat  = 9
	sftpOpendir  = 11
	sftpRemove   = 13
	sftpMkdir    = 14
	sftpRmdir    = 15
	sftpStat     = 17
	sftpRename   = 18
	sftpReadlink = 19
	sftpSymlink  = 20
	sftpStatus   = 101
	sftpHandle   = 102
	sftpExtended = 200

	sftpOpenWrite = 2
	sftpOK        = 0
	sftpFailure   = 4

	fsyncExtension = "fsync@openssh.com"
	// maxSFTPPacket exceeds the limit of the server, in bytes.
	maxSFTPPacket = 1 << 20
)

// A syncLayer adds OpenSSH's fsync extension to an SFTP server that lacks it, so that a client can learn of writeback errors. It
// is the server's connection, and replaces the refusal of each such request with the result of a sync. The server responds in
// order, so all earlier writes are complete by then.
//
// For a handle that is not a regular file open for writing, such as that of a directory, it syncs the file systems that the session
// has written to. A client thus pays for one sync per tree instead of one per file.
type syncLayer struct {
	in       io.Reader
	out      io.WriteCloser
	unread   []byte // of the current request
	response []byte // the start of the next one
	// marks says that files get PushedAttribute when they are opened for writing.
	marks  bool
	guards pathGuards

	mu sync.Mutex
	// pending has the requests whose responses matter, by ID.
	pending map[uint32]sftpRequest

	// These belong to Write, which the server calls from one goroutine at a time.
	files       map[string]*os.File // by handle
	fileSystems map[uint64]*durable.Writeback
}

type sftpRequest struct {
	kind byte
	// subject is the path of sftpOpen, and otherwise a handle.
	subject string
	// refusal is the error message for a request that a guard has withheld from the server.
	refusal string
}

func newSyncLayer(in io.Reader, out io.WriteCloser) *syncLayer {
	return &syncLayer{
		in: in, out: out,
		pending: map[uint32]sftpRequest{}, files: map[string]*os.File{}, fileSystems: map[uint64]*durable.Writeback{},
	}
}

// sftpFields are the unread fields of a packet. Missing ones read as zero values.
type sftpFields []byte

func (f *sftpFields) take(n uint32) []byte {
	size := min(uint64(n), uint64(len(*f)))
	taken := (*f)[:size]
	*f = (*f)[size:]
	return taken
}

func (f *sftpFields) number() uint32 {
	var b [4]byte
	copy(b[:], f.take(4))
	return binary.BigEndian.Uint32(b[:])
}

func (f *sftpFields) text() string { return string(f.take(f.number())) }

func appendSFTPText(b []byte, text string) []byte {
	return append(binary.BigEndian.AppendUint32(b, uint32(len(text))), text...)
}

func (l *syncLayer) Read(p []byte) (int, error) {
	if len(l.unread) == 0 {
		var length [4]byte
		if _, err := io.ReadFull(l.in, length[:]); err != nil {
			return 0, err
		}
		size := binary.BigEndian.Uint32(length[:])
		if size == 0 || size > maxSFTPPacket {
			return 0, errors.New("invalid length of an SFTP packet")
		}
		packet := append(length[:], make([]byte, size)...)
		if _, err := io.ReadFull(l.in, packet[4:]); err != nil {
			return 0, err
		}
		if refusal := l.guards.check(packet[4], packet[5:]); refusal != "" {
			packet = l.refuse(packet[5:], refusal)
		} else {
			l.observe(packet[4], packet[5:])
		}
		l.unread = packet
	}
	n := copy(p, l.unread)
	l.unread = l.unread[n:]
	return n, nil
}

// refuse returns a substitute for a request. The server does not support it, and so responds in order without any effect.
func (l *syncLayer) refuse(fields sftpFields, refusal string) []byte {
	id := fields.number()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending[id] = sftpRequest{refusal: refusal}
	body := appendSFTPText(binary.BigEndian.AppendUint32([]byte{sftpExtended}, id), "refused")
	return appendSFTPText(nil, string(body))
}

// observe records a request if its response matters.
func (l *syncLayer) observe(kind byte, fields sftpFields) {
	if kind != sftpOpen && kind != sftpClose && kind != sftpExtended {
		return
	}
	id, subject := fields.number(), fields.text()
	switch {
	case kind == sftpOpen && fields.number()&sftpOpenWrite == 0, kind == sftpExtended && subject != fsyncExtension:
		return
	case kind == sftpExtended:
		subject = fields.text()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending[id] = sftpRequest{kind: kind, subject: subject}
}

func (l *syncLayer) Write(p []byte) (int, error) {
	l.response = append(l.response, p...)
	for len(l.response) > 4 {
		end := 4 + int(binary.BigEndian.Uint32(l.response))
		if len(l.response) < end {
			break
		}
		packet := l.complete(l.response[:end:end])
		binary.BigEndian.PutUint32(packet, uint32(len(packet)-4))
		if _, err := l.out.Write(packet); err != nil {
			return 0, err
		}
		l.response = append(l.response[:0], l.response[end:]...)
	}
	return len(p), nil
}

// complete returns the packet to send in place of a response. The caller sets its length.
func (l *syncLayer) complete(packet []byte) []byte {
	kind, fields := packet[4], sftpFields(packet[5:])
	if kind == sftpVersion {
		return appendSFTPText(appendSFTPText(packet, fsyncExtension), "1")
	}
	id := fields.number()
	l.mu.Lock()
	request := l.pending[id]
	delete(l.pending, id)
	l.mu.Unlock()
	switch {
	case request.refusal != "" && kind == sftpStatus:
		return withStatus(packet, sftpFailure, request.refusal)
	case request.kind == sftpOpen && kind == sftpHandle:
		l.watch(fields.text(), request.subject)
		if l.marks {
			_ = syscall.Setxattr(request.subject, PushedAttribute, []byte("1"), 0) // a tmpfs or /proc may have no attributes
		}
	case request.kind == sftpClose && l.files[request.subject] != nil:
		l.files[request.subject].Close()
		delete(l.files, request.subject)
	case request.kind == sftpExtended && kind == sftpStatus:
		if err := l.sync(request.subject); err != nil {
			return withStatus(packet, sftpFailure, err.Error())
		}
		return withStatus(packet, sftpOK, "")
	}
	return packet
}

// withStatus returns a status packet with another result.
func withStatus(packet []byte, code uint32, message string) []byte {
	status := binary.BigEndian.AppendUint32(bytes.Clone(packet[:9]), code)
	return appendSFTPText(appendSFTPText(status, message), "") // the latter is a language
}

// watch opens a file and its file system before the client can write to it, so that no error is missed. It skips what cannot be
// read or stores nothing, such as some files in /proc, and devices.
func (l *syncLayer) watch(handle, path string) {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return
	}
	if file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
		l.files[handle] = file
	}
	device := uint64(info.Sys().(*syscall.Stat_t).Dev)
	if l.fileSystems[device] != nil {
		return
	}
	resolved, _ := filepath.EvalSymlinks(path)
	if writeback, err := durable.WatchWriteback(filepath.Dir(cmp.Or(resolved, path))); err == nil {
		l.fileSystems[device] = writeback
	}
}

func (l *syncLayer) sync(handle string) (err error) {
	if file := l.files[handle]; file != nil {
		if err := file.Sync(); !errors.Is(err, syscall.EINVAL) { // a file system such as /proc
			return err
		}
		return nil
	}
	for _, writeback := range l.fileSystems {
		err = cmp.Or(err, writeback.Sync())
	}
	return err
}

func (l *syncLayer) Close() error { return l.out.Close() }
