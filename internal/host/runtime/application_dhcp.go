package runtime

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/nclient4"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
)

// DHCPCommand is the first argument with which this program runs RunDHCPClient.
const DHCPCommand = "dhcp-client"

const (
	// leaseTimeout is how long the start of an application waits for its DHCP leases.
	leaseTimeout = 5 * time.Second
	// dhcpRetry is the pause after an exchange without an answer.
	dhcpRetry = 5 * time.Second
	// initPIDFD is the file descriptor by which a DHCP client learns of the container's exit.
	initPIDFD = 3
	// copiesVariable is set if the nameCopies follow initPIDFD.
	copiesVariable = "NAME_COPIES"
)

// A dhcpClient is the process that obtains the IPv4 configuration of one interface of an application container. It runs on the
// host, in the container's network namespace, and exits with the container. It outlives the daemon.
type dhcpClient struct {
	dir   string // see networkDir
	index int    // of the interface
}

func (c dhcpClient) file(suffix string) string {
	return filepath.Join(c.dir, fmt.Sprintf("dhcp.%d.%s", c.index, suffix))
}

func (c dhcpClient) args() []string {
	return []string{"incusd", DHCPCommand, c.dir, strconv.Itoa(c.index)}
}

// lease returns the configuration that the client has applied; zero if there is none, or while it is being written.
func (c dhcpClient) lease() (a Addressing) {
	_ = durable.ReadJSON(c.file("lease"), &a)
	return a
}

// find returns nil if the client does not run.
func (c dhcpClient) find() (*process, error) {
	text, _ := os.ReadFile(c.file("pid"))
	pid, _ := strconv.Atoi(string(text))
	p, err := openProcess(pid)
	if p != nil && string(p.read("cmdline")) != strings.Join(c.args(), "\x00")+"\x00" {
		p.Close()
		return nil, nil
	}
	return p, err
}

// start starts the client unless it runs. The calling thread is in the container's network namespace.
func (c dhcpClient) start(init *process, copies nameCopies) error {
	if p, err := c.find(); err != nil {
		return err
	} else if p != nil {
		p.Close()
		return nil
	}
	if err := c.grantFiles(); err != nil {
		return fmt.Errorf("prepare the files of the DHCP client: %w", err)
	}
	fd, err := unix.PidfdOpen(init.pid, 0)
	if err != nil {
		return err
	}
	handle := os.NewFile(uintptr(fd), "pidfd")
	defer handle.Close()
	cmd := &exec.Cmd{
		Path: "/proc/self/exe", Args: c.args(), Env: []string{"GOMAXPROCS=1"}, Dir: "/", ExtraFiles: []*os.File{handle},
		SysProcAttr: &syscall.SysProcAttr{Setsid: true},
	}
	if len(copies) > 0 {
		cmd.ExtraFiles = append(cmd.ExtraFiles, copies...)
		cmd.Env = append(cmd.Env, copiesVariable+"=1")
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start the DHCP client: %w", err)
	}
	if err = replace(c.file("pid"), strconv.Itoa(cmd.Process.Pid)); err != nil {
		_ = cmd.Process.Kill()
	}
	go func() { _ = cmd.Wait() }()
	return err
}

// stop kills the client, and removes what it has configured. The calling thread is in the container's network namespace.
func (c dhcpClient) stop() error {
	p, err := c.find()
	if p != nil {
		defer p.Close()
		ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
		defer cancel()
		err = errors.Join(p.Signal(unix.SIGKILL), p.Wait(ctx))
	}
	if err != nil {
		return err
	}
	if link, err := netlink.LinkByIndex(c.index); err == nil {
		_ = Addressing{}.apply(link, c.lease(), 0) // a removal does not fail
	}
	return errors.Join(durable.IgnoreMissing(os.Remove(c.file("lease"))), durable.IgnoreMissing(os.Remove(c.file("pid"))))
}

// awaitLeases waits until a starting container has its DHCP leases, or for leaseTimeout. The clients keep trying after that.
func (r *Runtime) awaitLeases(ctx context.Context, s Spec) {
	ctx, cancel := context.WithTimeout(ctx, leaseTimeout)
	defer cancel()
	dir := r.path(s.Name, networkDir)
	applied, _ := readNetwork(dir) // it has just been written
	for index, addressing := range applied.Links {
		for addressing.DHCP && len(dhcpClient{dir, index}.lease().Addresses) == 0 {
			if !wait.Sleep(ctx, pollInterval) {
				r.log.Warn("starting an application without a DHCP lease", "container", s.Name)
				return
			}
		}
	}
	if copies, err := r.openNameCopies(s); err == nil {
		defer copies.close()
		_ = writeNameFiles(dir, copies) // a client does so only after it has recorded its lease
	}
}

// RunDHCPClient is the main function of a DHCP client, with the arguments after DHCPCommand. It returns the exit code.
func RunDHCPClient(dir, index string) int {
	number, err := strconv.Atoi(index)
	if err == nil {
		err = confineDHCPClient(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error: cannot start the DHCP client:", err)
		return 1
	}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		for {
			if _, err := unix.Poll([]unix.PollFd{{Fd: initPIDFD, Events: unix.POLLIN}}, -1); !errors.Is(err, unix.EINTR) {
				return
			}
		}
	}()
	var copies nameCopies
	if os.Getenv(copiesVariable) != "" {
		for i, name := range nameFiles {
			copies = append(copies, os.NewFile(uintptr(initPIDFD+1+i), name))
		}
	}
	dhcpClient{"/", number}.run(ctx, copies)
	return 0
}

// run keeps a lease until ctx ends or the interface is gone. Without a renewal, the kernel removes the address in time.
func (c dhcpClient) run(ctx context.Context, copies nameCopies) {
	var lease *nclient4.Lease
	for pause := time.Duration(0); wait.Sleep(ctx, pause); {
		link, err := netlink.LinkByIndex(c.index)
		if _, gone := errors.AsType[netlink.LinkNotFoundError](err); gone {
			return
		}
		if err == nil {
			lease, err = c.exchange(ctx, link, lease)
		}
		pause = dhcpRetry
		if err == nil && c.configure(link, lease.ACK, copies) == nil {
			half := leaseTime(lease.ACK) / 2
			pause = max(min(lease.ACK.IPAddressRenewalTime(half), half), time.Second)
		}
	}
}

// exchange renews a lease. If there is none or its server does not answer, it asks all servers, preferably for the same address.
func (c dhcpClient) exchange(ctx context.Context, link netlink.Link, lease *nclient4.Lease) (*nclient4.Lease, error) {
	client, err := nclient4.New(link.Attrs().Name, nclient4.WithTimeout(time.Second), nclient4.WithRetry(3))
	if err != nil {
		return nil, err
	}
	defer client.Close() // its socket receives all IP packets of the interface
	applied, _ := readNetwork(c.dir)
	options := []dhcpv4.Modifier{
		dhcpv4.WithOption(dhcpv4.OptHostName(applied.Hostname)),
		dhcpv4.WithRequestedOptions(dhcpv4.OptionDNSDomainSearchList, dhcpv4.OptionClasslessStaticRoute),
	}
	if lease != nil {
		if renewed, err := client.Renew(ctx, lease, options...); err == nil {
			return renewed, nil
		}
	}
	wish := slices.Clone(options)
	if had := c.lease().Addresses; len(had) > 0 {
		wish = append(wish, dhcpv4.WithOption(dhcpv4.OptRequestedIPAddress(had[0].Addr().AsSlice())))
	}
	offer, err := client.DiscoverOffer(ctx, wish...)
	if err != nil {
		return nil, err
	}
	return client.RequestFromOffer(ctx, offer, options...)
}

// configure applies and records the configuration that a server has acknowledged.
func (c dhcpClient) configure(link netlink.Link, ack *dhcpv4.DHCPv4, copies nameCopies) error {
	applied, err := readNetwork(c.dir)
	if err != nil {
		return err
	}
	next := leasedAddressing(ack, applied.Links[c.index].NoGateway)
	if err := next.apply(link, c.lease(), leaseTime(ack)); err != nil {
		return err
	}
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	return errors.Join(rewrite(c.file("lease"), string(text)), writeNameFiles(c.dir, copies))
}

func leaseTime(ack *dhcpv4.DHCPv4) time.Duration {
	return max(ack.IPAddressLeaseTime(time.Hour), dhcpRetry)
}

// leasedAddressing converts a server's answer.
func leasedAddressing(ack *dhcpv4.DHCPv4, noGateway bool) (a Addressing) {
	convert := func(ip net.IP) netip.Addr {
		address, _ := netip.AddrFromSlice(ip.To4())
		return address
	}
	bits, _ := ack.SubnetMask().Size()
	if bits == 0 {
		bits, _ = ack.YourIPAddr.DefaultMask().Size()
	}
	a.Addresses = []netip.Prefix{netip.PrefixFrom(convert(ack.YourIPAddr), bits)}
	for _, route := range ack.ClasslessStaticRoute() {
		bits, _ := route.Dest.Mask.Size()
		a.Routes = append(a.Routes, Route{To: netip.PrefixFrom(convert(route.Dest.IP), bits), Via: convert(route.Router)})
	}
	if routers := ack.Router(); len(routers) > 0 && len(a.Routes) == 0 { // classless routes replace the router (RFC 3442)
		a.Routes = append(a.Routes, DefaultRoute(convert(routers[0])))
	}
	a.Routes = slices.DeleteFunc(a.Routes, func(r Route) bool { return noGateway && r.To.Bits() == 0 })
	for _, server := range ack.DNS() {
		a.Nameservers = append(a.Nameservers, server.String())
	}
	domains := ack.DomainName()
	if search := ack.DomainSearch(); search != nil {
		domains = strings.Join(search.Labels, " ")
	}
	a.Search = strings.Fields(domains) // no line break gets into resolv.conf
	return a
}
