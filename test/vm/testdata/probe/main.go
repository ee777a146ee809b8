// Command probe tests packet filters.
//
//	probe serve PORT...                     answers on TCP and UDP ports
//	probe RESULT,PROTOCOL,ADDRESS:PORT...   prints "ok" if each probe has its result: passes, refused or dropped
//
// A UDP probe needs three fragments. PROTOCOL is tcp, udp or broadcast.
package main

import (
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	timeout = 3 * time.Second
	tries   = 10
	// deniedLocally is the result of a datagram that its own host filters. The sender cannot tell a drop from a rejection.
	deniedLocally = "denied"
)

func main() {
	if os.Args[1] == "serve" {
		for _, port := range os.Args[2:] {
			serve(port)
		}
		select {}
	}
	var probes sync.WaitGroup
	for _, arg := range os.Args[1:] {
		probes.Go(func() {
			fields := strings.Split(arg, ",")
			for try := 1; ; try++ {
				result := send(fields[1], fields[2])
				if result == fields[0] || result == deniedLocally && fields[0] != "passes" {
					return
				}
				if result == "passes" || try == tries {
					log.Fatalf("%s: %s", arg, result)
				}
				time.Sleep(time.Second)
			}
		})
	}
	probes.Wait()
	fmt.Println("ok")
}

func serve(port string) {
	tcp, err := net.Listen("tcp", ":"+port)
	if err != nil {
		log.Fatal(err)
	}
	udp, err := net.ListenPacket("udp", ":"+port)
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for conn, err := tcp.Accept(); err == nil; conn, err = tcp.Accept() {
			conn.Close()
		}
	}()
	go func() {
		buffer := make([]byte, 1)
		for _, from, err := udp.ReadFrom(buffer); err == nil; _, from, err = udp.ReadFrom(buffer) {
			_, _ = udp.WriteTo(buffer, from)
		}
	}()
}

func send(protocol, address string) string {
	err := exchange(protocol, address)
	var failure net.Error
	switch {
	case err == nil:
		return "passes"
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refused"
	case errors.As(err, &failure) && failure.Timeout():
		return "dropped"
	case errors.Is(err, syscall.EPERM):
		return deniedLocally
	}
	return err.Error()
}

func exchange(protocol, address string) error {
	if protocol == "tcp" {
		_, err := net.DialTimeout("tcp", address, timeout)
		return err
	}
	to, err := net.ResolveUDPAddr("udp", address)
	if err != nil {
		return err
	}
	var conn *net.UDPConn
	if protocol == "broadcast" { // the answer comes from another address
		if conn, err = net.ListenUDP("udp4", nil); err == nil {
			_, err = conn.WriteTo(make([]byte, 4000), to)
		}
	} else if conn, err = net.DialUDP("udp", nil, to); err == nil {
		_, err = conn.Write(make([]byte, 4000))
	}
	if err != nil {
		return err
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	_, err = conn.Read(make([]byte, 1))
	return err
}
