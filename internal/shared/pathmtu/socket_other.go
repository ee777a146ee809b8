//go:build !linux

package pathmtu

import (
	"errors"
	"net"
	"syscall"
	"time"
)

func measure(net.Conn, string) (mtu int, roundTrip time.Duration) { return 0, 0 }

func limitSegments(string, string, syscall.RawConn) error { return errors.ErrUnsupported }
