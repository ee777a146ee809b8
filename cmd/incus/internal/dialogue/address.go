package dialogue

import (
	"context"
	"errors"
	"fmt"
	"net"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/preseed"
	"incusd/cmd/incus/internal/prompt"
)

// AskAddress asks for the address of this server until the server can use it, and returns it with a port. An address that may be
// a mistake is accepted when it is entered twice. For an address behind NAT, AskAddress sets core.https_address in p to a wildcard.
func (d *Dialogue) AskAddress(ctx context.Context, p *preseed.Preseed) (string, error) {
	fallback := d.defaultHost()
	var doubted string
	for {
		question := "What IP address or DNS name should be used to reach this server?"
		if fallback != "" {
			question += " [default=" + fallback + "]"
		}
		text, err := d.Text(ctx, question+": ", fallback, cli.ValidateAddress)
		if err != nil {
			return "", err
		}
		address := d.withPort(text)
		trial, err := d.tryAddress(ctx, address)
		switch {
		case err != nil:
			return "", err
		case trial.Problem == "":
			return address, nil
		case address == doubted:
			if trial.Problem == api.AddressNotLocal {
				p.SetConfig("core.https_address", d.wildcardFor(address))
			}
			return address, nil
		case !d.canAskAgain(ctx, address, trial):
			return d.decideForScript(p, address, trial)
		}
		if text == fallback {
			fallback = d.app.LocalAddress()
		}
		if trial.Problem == api.AddressUnusable {
			d.PrintInvalid(errors.New(trial.Message))
			continue
		}
		doubted = address
		fmt.Fprintf(d.ErrOut, "%s.\n%s\n", trial.Message, addressAdvice[trial.Problem])
	}
}

var addressAdvice = map[string]string{
	api.AddressLoopbackName: "Enter this server's IP address. If all other servers resolve the name to this server, enter the name again to keep it.",
	api.AddressNotLocal:     "Enter an address of this server. If a router translates this one to it (one-to-one NAT), enter it again to keep it.",
}

// defaultHost returns the host of the first address that the server listens on, or else an address of an interface.
func (d *Dialogue) defaultHost() string {
	if addresses := d.server.Environment.Addresses; len(addresses) > 0 {
		if host, _, _ := net.SplitHostPort(addresses[0]); host != "" {
			return host
		}
	}
	return d.app.LocalAddress()
}

// withPort completes an answer. If the server already listens on that host, an answer without a port keeps the current one.
func (d *Dialogue) withPort(text string) string {
	if addresses := d.server.Environment.Addresses; len(addresses) > 0 {
		if host, _, err := net.SplitHostPort(addresses[0]); err == nil && text == host {
			return addresses[0]
		}
	}
	return client.CanonicalAddress(text)
}

// tryAddress asks the daemon, which may have another network and another /etc/hosts than this process.
func (d *Dialogue) tryAddress(ctx context.Context, address string) (*api.AddressTrial, error) {
	trial, err := d.client.TryAddress(ctx, address)
	if errors.Is(err, api.NotFound) { // Incus
		return &api.AddressTrial{}, nil
	}
	return trial, err
}

// canAskAgain reports whether a repeated question would get its own answer. The next line of a script may instead be the answer
// to the next question, which is yes or no. A script that has sent no line yet is only asked again if the address cannot work.
func (d *Dialogue) canAskAgain(ctx context.Context, address string, trial *api.AddressTrial) bool {
	if d.IsTerminal() {
		return true
	}
	next, ok := d.PeekAhead(ctx)
	if !ok {
		return !d.mayWork(address, trial)
	}
	_, isAnswer := prompt.ParseYesNo(next, false)
	return !isAnswer
}

// mayWork reports whether an address can work in spite of its problem, without a change of the server.
func (d *Dialogue) mayWork(address string, trial *api.AddressTrial) bool {
	listensOnAll := d.server.Config["core.https_address"] == d.wildcardFor(address)
	return trial.Problem == api.AddressLoopbackName || trial.Problem == api.AddressNotLocal && listensOnAll
}

// decideForScript accepts an address with a problem if it may work, and otherwise fails.
func (d *Dialogue) decideForScript(p *preseed.Preseed, address string, trial *api.AddressTrial) (string, error) {
	switch {
	case trial.Problem == api.AddressLoopbackName:
		d.app.Warnf("%s; all other servers must resolve the name to this server", trial.Message)
		return address, nil
	case d.mayWork(address, trial):
		p.SetConfig("core.https_address", d.wildcardFor(address))
		return address, nil
	case trial.Problem == api.AddressNotLocal:
		return "", api.Errorf(api.AddressInUse, "%s", trial.Message).
			WithHint("give an address of this server; behind one-to-one NAT, give the address twice")
	}
	return "", cli.Errorf(api.AddressInUse, "%s", trial.Message)
}

// wildcardFor returns a wildcard address with the port of address: the one that the server has, if there is one.
func (d *Dialogue) wildcardFor(address string) string {
	_, port, _ := net.SplitHostPort(address) // withPort has added one
	current := d.server.Config["core.https_address"]
	if preseed.WildcardPort(current) == port {
		return current
	}
	return ":" + port
}
