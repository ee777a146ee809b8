// Package loopback hands out addresses for servers that tests and benchmarks start on
// this machine. On Linux all of 127.0.0.0/8 is the machine itself, so that every server
// can have an address of its own and the usual port.
package loopback

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
)

// Port is the port of every address: that of the product's HTTPS listener.
const Port = 8443

// taken counts the addresses of this process, whose tests may run side by side.
var taken atomic.Int64

// Take returns an address, host:port, that was not given before and on which nothing listens. It is from 127.128.0.0/9,
// out of the way of connections that use 127.0.0.1 with any port. The first one depends on the process, so that two runs
// at the same time seldom meet.
func Take() (string, error) {
	for range 1000 {
		next := os.Getpid()%0x7f00<<8 + int(taken.Add(1))
		address := fmt.Sprintf("127.%d.%d.%d:%d", 128+next>>16&0x7f, next>>8&0xff, next&0xff, Port)
		if l, err := net.Listen("tcp", address); err == nil {
			return address, l.Close()
		}
	}
	return "", errors.New("no loopback address is free: this needs Linux, where all of 127.0.0.0/8 is this machine")
}
