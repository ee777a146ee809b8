package cli

import (
	"context"
	"errors"

	"incusd/api"
	"incusd/client"
)

// A RemotePair is the source and the target of a copy between clusters.
type RemotePair struct {
	Source, Target *client.Client

	app  *App
	mode string
	// listener is the connection to the side that the other connects to.
	listener *Connection
}

// ConnectPair returns clients for the remotes of two arguments, each "[remote:]name". project, if not empty, is that of the
// target. It refuses a server that is too old, which may not verify the copy or protect the source of a move.
func (a *App) ConnectPair(ctx context.Context, source, destination, mode, project string) (p *RemotePair, err error) {
	if mode != api.ModePull && mode != api.ModePush && mode != api.ModeRelay {
		return nil, api.Errorf(api.BadRequest, "Invalid transfer mode %q", mode).WithHint("use pull, push or relay")
	}
	p = &RemotePair{app: a, mode: mode}
	if p.Source, _, err = a.Connect(source); err != nil {
		return nil, err
	}
	p.listener = a.Conn
	if p.Target, _, err = a.Connect(destination); err != nil {
		return nil, err
	}
	if mode == api.ModePush {
		p.listener = a.Conn
	}
	for _, c := range []*client.Client{p.Source, p.Target} {
		if err := RefuseOldServer(ctx, c); errors.Is(err, api.VersionTooOld) {
			return nil, api.AsError(err).WithHint("upgrade both servers (docs/how-to/upgrade.md), or use incus export and incus import")
		} else if err != nil {
			return nil, err
		}
	}
	if project != "" {
		p.Target = p.Target.WithProject(project)
	}
	return p, nil
}

// Copy calls run with a copy that displays its progress after title. The servers first try the address that has worked for
// this client.
func (p *RemotePair) Copy(title string, run func(client.RemoteCopy) error) error {
	line := p.app.StatusLine()
	defer line("")
	address, _ := p.listener.Peer()
	return run(client.RemoteCopy{Source: p.Source, Target: p.Target, Mode: p.mode, Address: address, Progress: func(op *api.Operation) {
		if text := progressText(op); text != "" {
			line(title + ": " + text)
		}
	}})
}
