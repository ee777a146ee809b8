package wireguard

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"incusd/api"
)

const (
	// callTimeout limits a call of WireGuard. The library has no limit of its own, and wireguard-go may be stopped.
	callTimeout = 10 * time.Second
	// keepalive keeps the mapping of a NAT open, also while no daemon sends probes.
	keepalive = 25 * time.Second
	// maxBatch is the number of changes in one call. The library splits a larger call for the kernel, and then drops the endpoint
	// of an entry that the call has removed and added again.
	maxBatch = 32
)

// NewKey returns a new private key.
func NewKey() api.Secret {
	key, _ := wgtypes.GeneratePrivateKey() // crypto/rand never fails
	return api.Secret(key.String())
}

// PublicKey returns the public key of a private one; "" if that is empty or invalid.
func PublicKey(private api.Secret) string {
	key, err := wgtypes.ParseKey(string(private))
	if err != nil {
		return ""
	}
	return key.PublicKey().String()
}

// A Peer is the observed state of a peer's entry.
type Peer struct {
	// Addresses are those that the peer may use. Endpoint follows the source of its last authentic packet.
	Addresses []netip.Addr
	Endpoint  netip.AddrPort
	// Received counts bytes. HasSession says that a handshake has completed since the entry was added.
	Received   int64
	HasSession bool
	// HasKeepalive is false for an entry that was added without an endpoint.
	HasKeepalive bool
}

// A Change removes the entry of a public key, or adds or updates it. A zero Endpoint leaves the entry's own.
type Change struct {
	Key       string
	Remove    bool
	Addresses []netip.Addr
	Endpoint  netip.AddrPort
}

// call runs f with a new client. After a timeout it fails at once until f has returned.
func (i *Interface) call(f func(*wgctrl.Client) error) error {
	errHangs := fmt.Errorf("the WireGuard of %s does not answer", i.name)
	if !i.hangs.CompareAndSwap(false, true) {
		return errHangs
	}
	done := make(chan error, 1)
	go func() {
		client, err := wgctrl.New()
		if err == nil {
			err = f(client)
			client.Close()
		}
		i.hangs.Store(false)
		done <- err
	}()
	select {
	case err := <-done:
		return err
	case <-time.After(callTimeout):
		return errHangs
	}
}

// configure applies the key and the port, and reads the peers.
func (i *Interface) configure(cfg Config) (Device, error) {
	key, err := wgtypes.ParseKey(string(cfg.PrivateKey))
	if err != nil {
		return Device{}, errors.New("the private key of the mesh is invalid")
	}
	var device Device
	err = i.call(func(client *wgctrl.Client) error {
		observed, err := client.Device(i.name)
		if err != nil {
			return err
		}
		device = deviceOf(observed)
		var change wgtypes.Config
		if observed.PrivateKey.PublicKey() != key.PublicKey() {
			change.PrivateKey = &key
		}
		if observed.ListenPort != cfg.Port {
			// WireGuard would close the port that works before it fails to open the new one.
			device.Problem = checkPort(cfg.Port)
			if device.Problem == nil {
				device.Port, change.ListenPort = cfg.Port, &cfg.Port
			}
		}
		if change.PrivateKey == nil && change.ListenPort == nil {
			return nil
		}
		return client.ConfigureDevice(i.name, change)
	})
	if err != nil {
		return Device{}, err
	}
	return device, nil
}

func checkPort(port int) error {
	conn, err := net.ListenUDP("udp", &net.UDPAddr{Port: port})
	if errors.Is(err, syscall.EADDRINUSE) {
		return api.Errorf(api.AddressInUse, "UDP port %d is in use", port).
			WithHint("free it, or choose another one with the member's key cluster.mesh_port")
	} else if err != nil {
		return err
	}
	return conn.Close()
}

func deviceOf(observed *wgtypes.Device) Device {
	device := Device{Name: observed.Name, Implementation: api.MeshKernel, Port: observed.ListenPort, Peers: map[string]Peer{}}
	if observed.Type == wgtypes.Userspace {
		device.Implementation = api.MeshUserspace
	}
	for _, p := range observed.Peers {
		peer := Peer{Received: p.ReceiveBytes, HasSession: p.LastHandshakeTime.Unix() > 0, HasKeepalive: p.PersistentKeepaliveInterval > 0}
		if p.Endpoint != nil {
			at := p.Endpoint.AddrPort()
			peer.Endpoint = netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
		}
		for _, allowed := range p.AllowedIPs {
			address, _ := netip.AddrFromSlice(allowed.IP)
			peer.Addresses = append(peer.Addresses, address)
		}
		device.Peers[p.PublicKey.String()] = peer
	}
	return device
}

// Apply makes the changes in order. A new entry with an endpoint begins a handshake at once.
func (i *Interface) Apply(changes []Change) error {
	var peers []wgtypes.PeerConfig
	for _, c := range changes {
		key, err := wgtypes.ParseKey(c.Key)
		if err != nil {
			return fmt.Errorf("the public key %.80q of a peer: %w", c.Key, err)
		}
		peer := wgtypes.PeerConfig{PublicKey: key, Remove: c.Remove}
		if !c.Remove {
			peer.ReplaceAllowedIPs = true
			for _, address := range c.Addresses {
				peer.AllowedIPs = append(peer.AllowedIPs, *toIPNet(netip.PrefixFrom(address, address.BitLen())))
			}
		}
		// A keepalive without an endpoint would count as a handshake attempt, and delay the first real one by five seconds.
		if c.Endpoint.IsValid() {
			peer.Endpoint, peer.PersistentKeepaliveInterval = net.UDPAddrFromAddrPort(c.Endpoint), new(keepalive)
		}
		peers = append(peers, peer)
	}
	for batch := range slices.Chunk(peers, maxBatch) {
		err := i.call(func(client *wgctrl.Client) error { return client.ConfigureDevice(i.name, wgtypes.Config{Peers: batch}) })
		if err != nil {
			return err
		}
	}
	return nil
}
