package relay

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxDatagram is the largest UDP payload over IPv4.
	maxDatagram = 65507
	// maxRights is the kernel's limit for the file descriptors in one message.
	maxRights = 253
)

// A conn is a TCP, UDP or Unix socket.
type conn interface {
	net.Conn
	syscall.Conn
}

// A message is the result of one read. A socket holds one only while it has data, so idle sockets need no buffers.
type message struct {
	data, control []byte
	from          unix.Sockaddr
	// The backing arrays. The second also fits a packet's destination address.
	dataSpace    [1 << 16]byte
	controlSpace [unix.SizeofCmsghdr + 4*(maxRights+1)]byte
}

var messages = sync.Pool{New: func() any { return new(message) }}

// receive waits for at most size bytes. The caller releases the message. It is empty at the end of a stream.
func receive(c syscall.Conn, size int) (m *message, err error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return nil, err
	}
	waitErr := raw.Read(func(fd uintptr) bool {
		next := messages.Get().(*message)
		var n, controlSize int
		for err = unix.EINTR; errors.Is(err, unix.EINTR); {
			n, controlSize, _, next.from, err = unix.Recvmsg(int(fd), next.dataSpace[:size], next.controlSpace[:], unix.MSG_CMSG_CLOEXEC)
		}
		if err != nil {
			messages.Put(next)
			return !errors.Is(err, unix.EAGAIN)
		}
		next.data, next.control, m = next.dataSpace[:n], next.controlSpace[:controlSize], next
		return true
	})
	if waitErr != nil {
		return nil, waitErr
	}
	return m, err
}

// release closes the file descriptors that came with the message, and recycles it.
func (m *message) release() {
	controls, _ := unix.ParseSocketControlMessage(m.control)
	for _, control := range controls {
		fds, _ := unix.ParseUnixRights(&control)
		for _, fd := range fds {
			unix.Close(fd)
		}
	}
	messages.Put(m)
}

// sendTo writes the message, with its file descriptors if the socket can pass them. It blocks while the peer does not read.
func (m *message) sendTo(c conn) error {
	data := m.data
	if socket, ok := c.(*net.UnixConn); ok && len(m.control) > 0 {
		n, _, err := socket.WriteMsgUnix(data, m.control, nil)
		data = data[max(n, 0):]
		if err != nil || len(data) == 0 {
			return err
		}
	}
	_, err := c.Write(data)
	return err
}

// joinStreams copies in both directions until both have ended.
func joinStreams(a, b conn) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		copyStream(a, b)
	}()
	copyStream(b, a)
	<-done
}

// copyStream copies one direction, and passes its end on: a half-close as a half-close, and a reset as a reset.
func copyStream(to, from conn) {
	for {
		m, err := receive(from, len(message{}.dataSpace))
		if err != nil {
			// A Unix socket also reports a reset if its peer has answered without reading everything.
			if socket, ok := to.(*net.TCPConn); ok && from.LocalAddr().Network() == "tcp" && !errors.Is(err, net.ErrClosed) {
				_ = socket.SetLinger(0)
			}
			to.Close()
			from.Close()
			return
		}
		if len(m.data) == 0 {
			m.release()
			_ = to.(interface{ CloseWrite() error }).CloseWrite() // fails if the peer is gone
			return
		}
		err = m.sendTo(to)
		m.release()
		if err != nil {
			return // the other direction delivers what the peer has sent, and then ends too
		}
	}
}

// joinDatagrams sends each read from a stream as a datagram, and writes the replies to the stream. UDP has no end of
// stream, so after that of the client it returns once the server has been silent for linger.
func joinDatagrams(client, server conn, linger time.Duration) {
	var ended atomic.Bool
	go func() {
		for {
			m, err := receive(client, maxDatagram)
			if err == nil {
				err = io.EOF
				if len(m.data) > 0 {
					err = m.sendTo(server)
				}
				m.release()
			}
			if err != nil {
				ended.Store(true)
				_ = server.SetReadDeadline(time.Now().Add(linger))
				return
			}
		}
	}()
	for {
		m, err := receive(server, len(message{}.dataSpace))
		if err != nil {
			return
		}
		err = m.sendTo(client)
		m.release()
		if err != nil {
			return
		}
		if ended.Load() {
			_ = server.SetReadDeadline(time.Now().Add(linger))
		}
	}
}
