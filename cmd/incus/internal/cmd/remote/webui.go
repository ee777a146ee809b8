package remote

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"

	"github.com/spf13/cobra"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
	"incusd/cmd/incus/internal/gate"
)

// uiPath is the URL path of the web interface.
const uiPath = "/ui/"

// NewWebUICommand returns "incus webui".
func NewWebUICommand(a *cli.App) *cobra.Command {
	var port uint16
	cmd := &cobra.Command{
		Use:   "webui [<remote>:]",
		Short: "Print a link to the web interface",
		Long: "Print a single-use link to the web interface.\n\n" +
			"The browser that opens the link has your permissions until this command is interrupted. It must run\n" +
			"on this host, or connect through an SSH tunnel. A custom interface (INCUS_UI) needs a client\n" +
			"certificate in the browser instead.",
		Example: "  incus webui prod:\n  ssh -t -L 8080:127.0.0.1:8080 server1 incus webui --port 8080",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := a.ConnectOnly(args)
			if err != nil {
				return err
			}
			if err := requireUI(cmd.Context(), c); err != nil {
				return err
			}
			listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				return api.Errorf(api.BadRequest, "%v", err).WithHint("choose another --port, or omit it")
			}
			handler := gate.New(c.Proxy(), uiPath)
			fmt.Fprintf(a.Stdout, "Web server running at: http://%s%s\n", listener.Addr(), handler.Link())
			a.Infof("The link works once, within %.0f minutes. Ctrl-C ends the browser's access.", gate.LinkLifetime.Minutes())
			a.Infof("On another computer, first run: ssh -N -L %d:%s THIS_HOST", listener.Addr().(*net.TCPAddr).Port, listener.Addr())
			a.Infof("For a lasting login, open https://SERVER:8443/ and paste a token from: incus config trust add NAME")
			return serveUntilDone(cmd.Context(), listener, handler)
		},
	}
	cmd.Flags().Uint16Var(&port, "port", 0, "Listen on `PORT` of 127.0.0.1 (default: any free port)")
	return cmd
}

// requireUI fails unless the server trusts this client and has a web interface.
func requireUI(ctx context.Context, c *client.Client) error {
	if _, _, err := c.Cluster(ctx); err != nil {
		return err
	}
	if _, err := c.Query(ctx, http.MethodGet, uiPath, nil, ""); errors.Is(err, api.NotFound) {
		return api.Errorf(api.NotFound, "The server doesn't have a web UI installed").WithHint("upgrade the server, or set INCUS_UI for its daemon")
	}
	return nil
}
