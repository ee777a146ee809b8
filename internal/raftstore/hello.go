package raftstore

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/resolve"
	"incusd/internal/shared/buildinfo"
	"incusd/internal/state"
)

// ALPN is the protocol name in TLS that tells members' connections from those of the REST API. Both use the one HTTPS
// port.
const ALPN = "incus-raft/1"

// Purposes of a connection.
const (
	purposeRaft = "raft"
	purposeCall = "call"
	// purposeAdopt asks a recovered cluster for its present state, in order to follow it.
	purposeAdopt = "adopt"
)

// helloTime bounds the opening of a connection, both directions together.
const helloTime = 5 * time.Second

// maxHello bounds an opening message, in bytes.
const maxHello = 4096

// A hello is the first message on each connection. TLS proves who the two ends are. The hello names the member that
// the caller wants to speak to, so that a member that took over another's address never answers in its place.
type hello struct {
	Cluster string `json:"cluster"`
	From    string `json:"from"`
	To      string `json:"to"`
	Purpose string `json:"purpose"`
	Ancestry
	// CommandVersion is the newest that the caller's build knows; see checkBuild.
	CommandVersion int `json:"command_version,omitempty"`
	// Copy is the process that the caller knows to be a copy of the member that it calls; see copies.
	Copy int64 `json:"copy,omitempty"`
}

// A welcome answers a hello.
type welcome struct {
	Ancestry
	// CommandVersion has the same meaning as in a hello.
	CommandVersion int `json:"command_version,omitempty"`
	// Build is the version of the daemon that answers.
	Build string     `json:"build,omitempty"`
	Error *api.Error `json:"error,omitempty"`
	// Process identifies the run of the daemon that answers; 0 without a mesh.
	Process int64 `json:"process,omitempty"`
	// Removed is set if the caller is refused because it was removed.
	Removed *state.Removed `json:"removed,omitempty"`
}

// ServerTLS returns the TLS configuration for connections from other members. The listener shows the member's own
// certificate, and requires one from the caller. Who the caller is, and whether it is a member, is decided when its
// hello arrives.
func ServerTLS(own func() *tls.Certificate) *tls.Config {
	return &tls.Config{
		MinVersion:             tls.VersionTLS13,
		GetCertificate:         func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return own(), nil },
		ClientAuth:             tls.RequireAnyClientCert,
		NextProtos:             []string{ALPN},
		SessionTicketsDisabled: true,
	}
}

func clientTLS(own tls.Certificate, peer Peer, now func() time.Time) *tls.Config {
	return &tls.Config{
		MinVersion:         tls.VersionTLS13,
		Certificates:       []tls.Certificate{own},
		NextProtos:         []string{ALPN},
		InsecureSkipVerify: true, // the exact certificate is required instead
		VerifyConnection: func(cs tls.ConnectionState) error {
			if cs.NegotiatedProtocol != ALPN {
				return api.Errorf(api.FingerprintMatch, "the peer is not a cluster member")
			}
			if !peer.shows(cs.PeerCertificates, now()) {
				return api.Errorf(api.FingerprintMatch, "the peer presented the certificate %.12s, expected %.12s",
					fingerprintOf(cs.PeerCertificates), peer.Fingerprint)
			}
			return nil
		},
	}
}

// fingerprintOf returns the fingerprint of the first certificate in chain; "" if there is none.
func fingerprintOf(chain []*x509.Certificate) string {
	if len(chain) == 0 {
		return ""
	}
	sum := sha256.Sum256(chain[0].Raw)
	return hex.EncodeToString(sum[:])
}

// A stream is a connection with the buffer that read its first message. The buffer may already have more.
type stream struct {
	net.Conn
	r *bufio.Reader
	// build and process are what the other side's welcome says about its daemon.
	build   peerBuild
	process int64
}

func (s *stream) Read(p []byte) (int, error) { return s.r.Read(p) }

// writeMessage and readMessage send and receive one line of JSON.
func writeMessage(c net.Conn, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	_, err = c.Write(append(data, '\n'))
	return err
}

func readMessage(r *bufio.Reader, v any) error {
	line, err := r.ReadSlice('\n')
	if err != nil {
		return err
	}
	if len(line) > maxHello {
		return errors.New("handshake message is too long")
	}
	return json.Unmarshal(line, v)
}

// dial opens a connection to a member for one purpose. It blocks until the member has accepted it or ctx ends; see
// openInTurn for the timeouts.
func (s *Store) dial(ctx context.Context, id, purpose string) (net.Conn, error) {
	return s.dialWith(ctx, id, purpose, s.openInTurn)
}

// An opener is Link.open or Store.openInTurn.
type opener func(link Link, ctx context.Context, peer Peer, purpose string) (*stream, error)

func (s *Store) dialWith(ctx context.Context, id, purpose string, open opener) (net.Conn, error) {
	peer, ok := s.peer(id)
	if !ok {
		return nil, api.Errorf(api.MemberNotFound, "no member has the ID %s", id)
	}
	return s.dialPeer(ctx, peer, purpose, open)
}

func (s *Store) dialPeer(ctx context.Context, peer Peer, purpose string, open opener) (net.Conn, error) {
	if err := s.excluded(); err != nil && purpose != purposeAdopt {
		return nil, err
	}
	link, dialed := s.link(), time.Now()
	link.copied = s.copies.known(peer.ID)
	st, err := open(link, ctx, peer, purpose)
	if err == nil && s.copies.observe(peer.ID, st.process, dialed) {
		st.Close() // the next hello tells it
		return nil, api.Errorf(api.MemberCopied, "a copy of the member's host has answered")
	}
	if err == nil {
		s.builds.Set(peer.ID, st.build)
		if refusal := s.checkBuild(peer.ID, st.build.knows); refusal != nil {
			st.Close()
			return nil, refusal
		}
		return st, nil
	}
	s.overrides.missed(peer.ID, peer.Address)
	if refused, ok := errors.AsType[*refusedError](err); ok {
		s.splitBrain.observe(peer.ID, link.Ancestry.relationOf(refused.Ancestry))
		if link.Ancestry.acceptsRemovalFrom(refused.Ancestry) {
			s.learnRemoval(refused.Removed)
		}
		if link.Ancestry.relationOf(refused.Ancestry) == ancestryNewer {
			s.learnFenced(peer.ID, refused.welcome.Error)
		}
	}
	return nil, err
}

// openInTurn is Link.open with one handshake per address at a time. Otherwise the dials of repeated elections can
// occupy an overloaded host so that each times out, and no leader is ever elected. A handshake must begin within
// Timing.Call, and then has as long again, so that a dead connection delays the others little. After one that took that
// long, the next has helloTime.
func (s *Store) openInTurn(link Link, ctx context.Context, peer Peer, purpose string) (*stream, error) {
	// This limit is for a name that was never resolved. Each attempt has its own.
	ctx, cancel := context.WithTimeout(ctx, 2*helloTime)
	defer cancel()
	return resolve.ConnectMember(ctx, link.Names, peer.ID, peer.Address, func(ctx context.Context, address string) (*stream, error) {
		at := peer
		at.Address = address
		return s.openAddressInTurn(link, ctx, at, purpose)
	})
}

func (s *Store) openAddressInTurn(link Link, ctx context.Context, peer Peer, purpose string) (*stream, error) {
	begin, cancel := context.WithTimeout(ctx, min(helloTime, s.cfg.Timing.Call))
	defer cancel()
	raw, err := link.Dial(begin, peer.Address)
	if err != nil {
		return nil, err
	}
	unlock, err := s.handshakes.LockContext(begin, peer.Address)
	if err != nil {
		raw.Close()
		return nil, &connectedError{peer.Address, err}
	}
	defer unlock()
	timeout := min(helloTime, s.cfg.Timing.Call)
	if _, slow := s.slowHandshakes.LoadAndDelete(peer.Address); slow {
		timeout = helloTime
	}
	began := time.Now()
	ctx, cancel = context.WithTimeout(ctx, timeout)
	defer cancel()
	st, err := link.handshake(ctx, raw, peer, purpose)
	if time.Since(began) >= s.cfg.Timing.Call {
		s.slowHandshakes.Store(peer.Address, true)
	}
	return st, err
}

func (s *Store) link() Link {
	return Link{
		ID: s.cfg.ID, ClusterID: s.cfg.ClusterID, Ancestry: s.ancestry(), Certificate: *s.cfg.Certificate(), Dial: s.cfg.Dial,
		Names: s.cfg.Names, Now: s.cfg.Now,
	}
}

// A Link is what a server needs to open connections to members of its cluster.
type Link struct {
	// ID is the server's own member ID.
	ID, ClusterID string
	Ancestry      Ancestry
	Certificate   tls.Certificate
	Dial          func(ctx context.Context, address string) (net.Conn, error)
	// Names resolves the host names of members. If it is nil, Dial does.
	Names *resolve.Cache
	// Now is the clock by which endorsements are verified; time.Now if nil.
	Now func() time.Time

	// padding enlarges the ClientHello; see pathmtu.Func.
	padding []string
	// copied is for hello.Copy.
	copied int64
}

// open opens a connection to peer. It blocks until the peer has accepted it or ctx ends.
func (l Link) open(ctx context.Context, peer Peer, purpose string) (*stream, error) {
	return resolve.ConnectMember(ctx, l.Names, peer.ID, peer.Address, l.opener(peer, purpose))
}

// openDirectly is open without the mesh.
func (l Link) openDirectly(ctx context.Context, peer Peer, purpose string) (*stream, error) {
	return resolve.Connect(ctx, l.Names, peer.Address, l.opener(peer, purpose))
}

// opener returns the function that opens a connection to peer at one of its IP addresses.
func (l Link) opener(peer Peer, purpose string) resolve.OpenFunc[*stream] {
	return func(ctx context.Context, address string) (*stream, error) {
		raw, err := l.Dial(ctx, address)
		if err != nil {
			return nil, err
		}
		return l.handshake(ctx, raw, peer, purpose)
	}
}

// handshake authenticates a new connection, and closes it on failure.
func (l Link) handshake(ctx context.Context, raw net.Conn, peer Peer, purpose string) (*stream, error) {
	if l.Now == nil {
		l.Now = time.Now
	}
	config := clientTLS(l.Certificate, peer, l.Now)
	config.NextProtos = append(config.NextProtos, l.padding...)
	conn := tls.Client(raw, config)
	st, err := openStream(ctx, conn, hello{
		Cluster: l.ClusterID, From: l.ID, To: peer.ID, Purpose: purpose, Ancestry: l.Ancestry, CommandVersion: state.CommandVersion,
		Copy: l.copied,
	})
	if err != nil {
		conn.Close()
		return nil, &connectedError{peer.Address, err}
	}
	return st, nil
}

func openStream(ctx context.Context, conn *tls.Conn, h hello) (*stream, error) {
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); ok {
		conn.SetDeadline(deadline)
	}
	if err := writeMessage(conn, h); err != nil {
		return nil, err
	}
	st := &stream{Conn: conn, r: bufio.NewReaderSize(conn, maxHello)}
	var w welcome
	if err := readMessage(st.r, &w); err != nil {
		return nil, err
	}
	if w.Error != nil {
		return nil, &refusedError{w}
	}
	st.build = peerBuild{version: w.Build, knows: w.CommandVersion}
	st.process = w.Process
	return st, conn.SetDeadline(time.Time{})
}

// A refusedError means that the right member was reached, which has proved who it is, and that it refused the
// connection.
type refusedError struct{ welcome }

func (e *refusedError) Error() string { return e.welcome.Error.Error() }
func (e *refusedError) Unwrap() error { return e.welcome.Error }

// Authenticated implements resolve.OpenFunc. A server that has the key, but is not the member, may be a copy of its host.
func (e *refusedError) Authenticated() bool { return e.welcome.Error.Reason != api.MemberNotFound }

// An Endpoint passes the incoming connections of one listener to the local databases of this process: the one in use and,
// during a join, the new one.
type Endpoint struct {
	stores sync.Map // a *Store by member ID
}

// Serve answers one connection that negotiated ALPN, until it ends.
func (e *Endpoint) Serve(conn *tls.Conn) {
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(helloTime))
	st := &stream{Conn: conn, r: bufio.NewReaderSize(conn, maxHello)}
	var h hello
	if err := readMessage(st.r, &h); err != nil {
		return
	}
	s, answer := e.welcome(h, conn.ConnectionState().PeerCertificates)
	if called, ok := e.attached(h.To); ok && h.From != h.To && answer.Error != nil && answer.Error.Reason == api.NotAuthorized {
		called.hints.refused(conn.RemoteAddr())
	}
	if err := writeMessage(conn, answer); err != nil || answer.Error != nil {
		return
	}
	conn.SetDeadline(time.Time{})
	if known, ok := conn.NetConn().(interface{ Recognized(who string) }); ok {
		known.Recognized(h.From) // the listener keeps room for members
	}
	s.suggestSource(h.From, conn.RemoteAddr())
	s.serveStream(st, h)
}

// welcome answers the hello of a caller that has shown the certificates of chain. It returns the store that is
// called, or nil for an unauthenticated caller.
func (e *Endpoint) welcome(h hello, chain []*x509.Certificate) (*Store, *welcome) {
	s, answer := e.admit(h, chain)
	if answer == nil {
		answer = &welcome{}
	}
	if s != nil {
		answer.Ancestry = s.ancestry()
		answer.CommandVersion = state.CommandVersion
		answer.Build = buildinfo.Version()
		if s.fsm.state.View().HasMesh() {
			answer.Process = s.process
		}
	}
	return s, answer
}

// admit returns the local database that is called, and the answer to a caller that is refused. The store is nil if the
// caller has not proved to be a member or a former one, because strangers must not learn the cluster's ancestry.
func (e *Endpoint) admit(h hello, chain []*x509.Certificate) (*Store, *welcome) {
	s, ok := e.attached(h.To)
	if !ok || s.cfg.ClusterID != h.Cluster || s.removed() {
		return nil, &welcome{Error: api.Errorf(api.MemberNotFound, "this server is not member %s of cluster %s", h.To, h.Cluster)}
	}
	peer, ok := s.peer(h.From)
	if !ok {
		s.askAbout(h.From)
	}
	if !ok || !peer.shows(chain, s.cfg.Now()) {
		refusal := s.refusal(h.From, fingerprintOf(chain))
		if refusal.Removed != nil {
			return s, refusal // a removed member must learn which ancestry removed it
		}
		return nil, refusal
	}
	if refusal := s.admitMember(h); refusal != nil {
		return s, &welcome{Error: refusal}
	}
	if refusal := s.checkBuild(h.From, h.CommandVersion); refusal != nil {
		return s, &welcome{Error: refusal}
	}
	return s, nil
}

// admitMember decides about a connection from a member that has proved its key. It returns nil if the member is
// admitted.
func (s *Store) admitMember(h hello) *api.Error {
	view := s.fsm.state.View()
	m, hasRow := view.Member(h.From)
	own := s.ancestry()
	refusal, newer := checkAncestry(own, view, h.Ancestry)
	s.splitBrain.observe(h.From, own.relationOf(h.Ancestry))
	switch {
	case !newer || !hasRow || m.State != state.MemberActive:
	case m.Fenced == 0:
		s.learnFenced(h.From, refusal)
	default:
		s.askIfNewer(h.From)
	}
	if refusal == nil && hasRow && m.Fenced != 0 && h.Incarnation < m.Fenced {
		refusal = fencedBy(view) // the member was fenced, and comes back with an empty local database
	}
	if refusal == nil && h.Copy == s.process {
		s.Fence(errCopy(view.MemberName(s.cfg.ID)))
	}
	if h.Purpose == purposeAdopt {
		return nil // a member of an earlier ancestry asks how it can follow this one
	}
	if reason := s.fenceReason.Load(); reason != nil && refusal == nil {
		refusal = reason
	}
	return refusal
}
