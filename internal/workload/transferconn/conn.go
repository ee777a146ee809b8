// Package transferconn connects the two ends of a volume transfer: between members, or between the pools of one. The protocol on the
// connection belongs to package storage.
package transferconn

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"incusd/api"
	"incusd/internal/peer"
	"incusd/internal/state"
)

// protocol is the value of the Upgrade header.
const protocol = "incusd-transfer"

// A member accepts a CopyRequest at these paths, which the ID of an instance or a custom volume follows.
const (
	InstancePath = "/internal/instances/copy/"
	VolumePath   = "/internal/volumes/copy/"
)

// A CopyRequest asks a member to be the sending end of a copy.
type CopyRequest struct {
	// Snapshot is the ID of a snapshot to send instead of the volume with its snapshots.
	Snapshot string `json:"snapshot,omitempty"`
	// AllowInconsistent lets a container run while its root volume is read.
	AllowInconsistent bool `json:"allow_inconsistent,omitempty"`
	// Volumes are sent after the root volume of an instance, and are captured together with it.
	Volumes []CopiedVolume `json:"volumes,omitempty"`
	// Verify is api.RemoteCopyPost.Verify. No member asks another one for it.
	Verify bool `json:"-"`
}

// A CopiedVolume is a custom volume that is copied with an instance or, unless Snapshot is empty, its snapshot with that ID.
type CopiedVolume struct {
	ID       string `json:"id"`
	Snapshot string `json:"snapshot,omitempty"`
}

// An End is the sending or the receiving end of a round. It closes conn.
type End = func(ctx context.Context, conn io.ReadWriteCloser) error

// Dial posts a request to a member, and returns the connection that the member has accepted. It fails as peer.Open does.
func Dial(ctx context.Context, transport http.RoundTripper, member *state.Member, path string, body any) (io.ReadWriteCloser, error) {
	header := http.Header{"Connection": {"Upgrade"}, "Upgrade": {protocol}}
	response, err := peer.Open(ctx, transport, peer.Call{Method: http.MethodPost, Address: member.Address, Path: path, Agent: peer.Agent, Header: header, Body: body})
	if err != nil {
		return nil, err
	}
	conn, ok := response.Body.(io.ReadWriteCloser)
	if !ok || response.StatusCode != http.StatusSwitchingProtocols {
		response.Body.Close()
		return nil, api.Errorf(api.Unavailable, "Cluster member %q did not accept the transfer", member.Name).WithHint("check incus cluster list, then retry")
	}
	return conn, nil
}

// Accept answers a request of Dial, whose body has been read.
func Accept(w http.ResponseWriter) (io.ReadWriteCloser, error) {
	conn, _, err := http.NewResponseController(w).Hijack() // the caller sends nothing before the answer
	if err != nil {
		return nil, err
	}
	_ = conn.SetDeadline(time.Time{}) // a failure shows in the write
	// The end that uses the connection notices if this fails.
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nUpgrade: "+protocol+"\r\nConnection: Upgrade\r\n\r\n")
	return conn, nil
}

// Local connects two ends on this member, and waits for both. It prefers the sender's error, unless the sender has only
// noticed that the receiver is gone.
func Local(ctx context.Context, send, receive End) error {
	a, b := net.Pipe()
	sent := make(chan error)
	go func() {
		err := send(ctx, a)
		a.Close()
		sent <- err
	}()
	err := receive(ctx, b)
	b.Close()
	sendErr := <-sent
	if errors.Is(sendErr, api.Unavailable) && !errors.Is(err, api.Unavailable) {
		return cmp.Or(err, sendErr)
	}
	return cmp.Or(sendErr, err)
}
