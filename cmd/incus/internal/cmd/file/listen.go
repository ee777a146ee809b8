package file

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"
)

// handshakeTimeout bounds an SSH handshake, including the time to type the password.
const handshakeTimeout = 2 * time.Minute

// listenFlags are the flags of the SSH server.
type listenFlags struct {
	address, user string
	noAuth        bool
}

// An sshServer gives SSH clients the SFTP subsystem of one instance or volume, and nothing else.
type sshServer struct {
	tree   *tree
	name   string
	config ssh.ServerConfig
	tasks  sync.WaitGroup
	mu     sync.Mutex // serializes output
}

// listen runs an SSH server until ctx ends.
func (t *tree) listen(ctx context.Context, name string, flags listenFlags) error {
	probe, err := t.open(ctx, name) // so that a wrong name fails here, and not in the SFTP client
	if err != nil {
		return err
	}
	probe.Close()
	s := &sshServer{tree: t, name: name}
	login, err := s.configure(flags)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", cmp.Or(flags.address, "127.0.0.1:0"))
	if err != nil {
		return err
	}
	defer s.tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { listener.Close() })
	if flags.noAuth {
		t.app.Warnf("everybody who can connect to %s has root access to the files", listener.Addr())
	}
	s.printf(t.app.Stdout, "SSH SFTP listening on %s\n%s", listener.Addr(), login)
	for {
		conn, err := listener.Accept()
		switch {
		case err == nil:
			s.tasks.Go(func() { s.serveConn(ctx, conn) })
		case ctx.Err() != nil:
			return nil
		default:
			return err
		}
	}
}

// configure generates the host key and the credentials, and returns the line that tells the user how to log in.
func (s *sshServer) configure(flags listenFlags) (login string, err error) {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return "", err
	}
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		return "", err
	}
	s.config.AddHostKey(signer)
	s.config.NoClientAuth = flags.noAuth
	if flags.noAuth {
		return "Login without username and password", nil
	}
	user, password := cmp.Or(flags.user, strings.ToLower(rand.Text()[:8])), rand.Text()[:16]
	s.config.PasswordCallback = func(client ssh.ConnMetadata, given []byte) (*ssh.Permissions, error) {
		if subtle.ConstantTimeCompare(given, []byte(password)) != 1 || client.User() != user {
			return nil, errors.New("wrong user name or password")
		}
		return nil, nil
	}
	return fmt.Sprintf("Login with username %q and password %q", user, password), nil
}

func (s *sshServer) printf(to io.Writer, format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	fmt.Fprintf(to, format+"\n", args...)
}

func (s *sshServer) serveConn(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	s.printf(s.tree.app.Stdout, "SSH client connected %q", conn.RemoteAddr())
	defer s.printf(s.tree.app.Stdout, "SSH client disconnected %q", conn.RemoteAddr())
	timer := time.AfterFunc(handshakeTimeout, cancel)
	_, channels, requests, err := ssh.NewServerConn(conn, &s.config)
	timer.Stop()
	if err != nil {
		s.printf(s.tree.app.Stderr, "SSH handshake with client %q failed: %q", conn.RemoteAddr(), err.Error())
		return
	}
	s.tasks.Go(func() { ssh.DiscardRequests(requests) })
	for offer := range channels {
		if offer.ChannelType() != "session" {
			_ = offer.Reject(ssh.UnknownChannelType, "only SFTP sessions are supported") // it fails only if the client has left
		} else if channel, requests, err := offer.Accept(); err == nil {
			s.tasks.Go(func() { s.serveSession(ctx, channel, requests) })
		}
	}
}

// serveSession refuses every request but the first for the SFTP subsystem.
func (s *sshServer) serveSession(ctx context.Context, channel ssh.Channel, requests <-chan *ssh.Request) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer channel.Close()
	started := false
	for req := range requests {
		var subsystem struct{ Name string }
		if started || req.Type != "subsystem" || ssh.Unmarshal(req.Payload, &subsystem) != nil || subsystem.Name != "sftp" {
			_ = req.Reply(false, nil)
			continue
		}
		files, err := s.tree.open(ctx, s.name)
		if err != nil {
			s.printf(s.tree.app.Stderr, "Cannot open the files of %s: %v", s.name, err)
		}
		started = err == nil
		if req.Reply(started, nil) != nil || !started {
			return
		}
		s.tasks.Go(func() { s.relay(channel, files) })
	}
}

// relay connects a channel to an SFTP session until either ends.
func (s *sshServer) relay(channel ssh.Channel, files io.ReadWriteCloser) {
	clientDone := make(chan struct{})
	s.tasks.Go(func() {
		if _, err := io.Copy(files, channel); err == nil {
			close(clientDone)
		}
		files.Close()
	})
	_, _ = io.Copy(channel, files)
	var exit struct{ Status uint32 } // scp fails without one
	select {
	case <-clientDone:
	default:
		exit.Status = 1
	}
	_, _ = channel.SendRequest("exit-status", false, ssh.Marshal(exit))
	channel.Close()
}
