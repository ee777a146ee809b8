package pathmtu

import (
	"errors"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// measure returns the size of the largest IP packet that conn sends to host, and the round trip of TCP's handshake. Both
// are 0 if conn is no TCP socket.
func measure(conn net.Conn, host string) (mtu int, roundTrip time.Duration) {
	socket, ok := conn.(syscall.Conn)
	if !ok {
		return 0, 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, 0
	}
	var info *unix.TCPInfo
	var infoErr error
	err = raw.Control(func(fd uintptr) { info, infoErr = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) })
	if err != nil || infoErr != nil {
		return 0, 0
	}
	const tcpHeader, timestampOption, hasTimestamps = 20, 12, 1 // the last is TCPI_OPT_TIMESTAMPS
	mtu = ipHeader(host) + tcpHeader + int(info.Snd_mss)
	if info.Options&hasTimestamps != 0 {
		mtu += timestampOption
	}
	return mtu, time.Duration(info.Rtt) * time.Microsecond
}

// limitSegments is a net.Dialer's Control. The SYN announces the limit, so the server keeps to it as well.
func limitSegments(_, _ string, raw syscall.RawConn) error {
	var setErr error
	err := raw.Control(func(fd uintptr) {
		setErr = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, smallSegment)
	})
	return errors.Join(err, setErr)
}
