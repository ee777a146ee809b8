package relay

import (
	"context"
	"net"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// Listen returns a listening socket for a relay, in the namespaces of the calling thread. Closing it leaves the file
// of a Unix socket in place.
func Listen(network, endpoint string) (*os.File, error) {
	var config net.ListenConfig
	if strings.HasPrefix(network, "udp") {
		config.Control = reportDestinations
		conn, err := config.ListenPacket(context.Background(), network, endpoint)
		if err != nil {
			return nil, err
		}
		defer conn.Close()
		return conn.(*net.UDPConn).File()
	}
	config.SetMultipathTCP(false)
	listener, err := config.Listen(context.Background(), network, endpoint)
	if err != nil {
		return nil, err
	}
	defer listener.Close()
	if socket, ok := listener.(*net.UnixListener); ok {
		socket.SetUnlinkOnClose(false)
		return socket.File()
	}
	return listener.(*net.TCPListener).File()
}

// reportDestinations makes a UDP socket report the destination address of each datagram.
func reportDestinations(network, _ string, c syscall.RawConn) (err error) {
	level, option := unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO
	if network == "udp4" {
		level, option = unix.IPPROTO_IP, unix.IP_PKTINFO
	}
	if failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, option, 1) }); failed != nil {
		return failed
	}
	return err
}
