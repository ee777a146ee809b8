package webdriver

import (
	"fmt"
	"os/exec"
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

// startWithoutNetworkChanges starts a program that cannot watch the host's interfaces. It needs root.
//
// When an address changes, as it does with the start of a container, Chromium aborts its requests with ERR_NETWORK_CHANGED, even
// on loopback, and no option turns that off. Without a routing socket, it assumes a network that is online and never changes.
func startWithoutNetworkChanges(cmd *exec.Cmd) error {
	const load, unless = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	const number, domain, protocol = 0, 16, 32 // offsets in struct seccomp_data, on a little-endian CPU
	filter := []unix.SockFilter{
		{Code: load, K: number}, {Code: unless, K: unix.SYS_SOCKET, Jf: 5},
		{Code: load, K: domain}, {Code: unless, K: unix.AF_NETLINK, Jf: 3},
		{Code: load, K: protocol}, {Code: unless, K: unix.NETLINK_ROUTE, Jf: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
	}
	started := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that no other goroutine gets the filtered thread
		program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
		_, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, 0, uintptr(unsafe.Pointer(&program)))
		if errno != 0 {
			started <- fmt.Errorf("deny routing sockets to the browser: %w", errno)
			return
		}
		started <- cmd.Start()
		select {} // the thread's exit would kill the children with a parent-death signal that it has started for other goroutines
	}()
	return <-started
}
