// Mapwrite stores a line at the start of an existing file through a shared mapping, and exits without msync.
//
//	mapwrite FILE TEXT
package main

import (
	"log"
	"os"
	"syscall"
)

func main() {
	line := os.Args[2] + "\n"
	file, err := os.OpenFile(os.Args[1], os.O_RDWR, 0)
	if err != nil {
		log.Fatal(err)
	}
	mapping, err := syscall.Mmap(int(file.Fd()), 0, len(line), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		log.Fatal(err)
	}
	copy(mapping, line)
}
