// Command inside is what tests take into containers instead of incusd. With the argument log it says what the kernel
// answers to a call for its log that cannot read anything. With dial and a path it says what it hears at that socket.
package main

import (
	"fmt"
	"io"
	"net"
	"os"

	"golang.org/x/sys/unix"

	"incusd/internal/host/runtime"
	"incusd/internal/host/runtime/inside"
)

func main() {
	if len(os.Args) > 1 && os.Args[1] == "log" {
		_, err := unix.Klogctl(-1, nil)
		fmt.Print(err)
		return
	}
	if len(os.Args) > 2 && os.Args[1] == "dial" {
		conn, err := net.Dial("unix", os.Args[2])
		if err != nil {
			fmt.Print(err)
			return
		}
		_, _ = io.Copy(os.Stdout, conn)
		return
	}
	if len(os.Args) > 1 && os.Args[1] == runtime.FilesCommand {
		os.Exit(runtime.ServeFiles())
	}
	os.Exit(inside.Exec())
}
