package instance

import (
	"context"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// detachTimeout is how long the server may take to close a console after the user detaches.
const detachTimeout = 2 * time.Second

// consoleType is the only console type of containers.
const consoleType = "console"

func consoleCommand(a *cli.App) *cobra.Command {
	var force, log, follow bool
	var kind, tail string
	cmd := &cobra.Command{
		Use: "console [<remote>:]<instance>", Short: "Attach to the console of an instance",
		Long: "Attach to the console of an instance, or show its log.\n\n" +
			"The console shows boot messages and usually a login prompt; press Enter to display it. For a shell\n" +
			"without a password, use \"incus shell\".",
		Example:           "  incus console web1\n  incus console web1 --show-log --tail 20 --follow",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: a.OnInstance(func(ctx context.Context, c *client.Client, name string, _ []string) error {
			switch {
			case follow && !log:
				return api.Errorf(api.BadRequest, "--follow requires --show-log")
			case tail != "" && !log:
				return api.Errorf(api.BadRequest, "--tail requires --show-log")
			case tail != "" && tail != "all":
				return tailConsoleLog(ctx, a, c, name, tail, follow)
			case follow:
				return followConsoleLog(ctx, a, c, name, nil)
			case !log:
				return attachConsole(ctx, a, c, name, api.InstanceConsolePost{Type: kind, Force: force}, false)
			}
			return showConsoleLog(ctx, a, c, name)
		}),
	}
	cmd.Flags().BoolVarP(&force, "force", "f", false, "Take over the console from another session")
	cmd.Flags().BoolVar(&log, "show-log", false,
		"Show the console output since the instance started; for an application, also of earlier runs")
	cmd.Flags().BoolVar(&follow, "follow", false, "With --show-log, keep printing new output until the instance stops")
	cmd.Flags().StringVar(&tail, "tail", "", "With --show-log, begin with the last `LINES` lines")
	cmd.Flags().StringVarP(&kind, "type", "t", consoleType, "Console `TYPE`; containers support only console")
	return cmd
}

func showConsoleLog(ctx context.Context, a *cli.App, c *client.Client, name string) error {
	text, err := c.InstanceConsoleLog(ctx, name)
	if err == nil {
		fmt.Fprintf(a.Stdout, "%s\n", plainText(a, text))
	}
	return err
}

// tailConsoleLog prints the last lines of the console log and, with follow, the new output.
func tailConsoleLog(ctx context.Context, a *cli.App, c *client.Client, name, tail string, follow bool) error {
	lines, err := strconv.Atoi(tail)
	if err != nil || lines < 0 {
		return api.Errorf(api.BadRequest, "Invalid value %q for --tail", tail).WithHint("use a number of lines, or all")
	}
	server, _, err := c.Server(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(server.APIExtensions, "console_log_tail") {
		return api.Errorf(api.NotImplemented, "The server does not support --tail").WithHint("omit the flag")
	}
	if follow {
		return followConsoleLog(ctx, a, c, name, &lines)
	}
	text, err := c.InstanceConsoleLogTail(ctx, name, lines)
	if err == nil {
		_, err = plainWriter{a}.Write(text)
	}
	return err
}

// lineEnds matches the ends of lines. An application without a terminal omits the CR, which a terminal in raw mode needs.
var lineEnds = regexp.MustCompile(`\r?\n`)

var terminalControls = regexp.MustCompile(`\x1b\[[0-?]*[ -/]*[@-~]|\r`)

// plainText removes colors and cursor movements from console output, which Stdout would show as garbage on a terminal.
func plainText(a *cli.App, text []byte) []byte {
	if !a.StdoutIsTerminal {
		return text
	}
	return terminalControls.ReplaceAll(text, nil)
}

// requireTerminal fails if stdin is not a terminal. The message matches that of Incus.
func requireTerminal(a *cli.App) error {
	if a.StdinIsTerminal {
		return nil
	}
	return api.Errorf(api.BadRequest, "inappropriate ioctl for device").WithHint("a console needs a terminal; to show its log: incus console INSTANCE --show-log")
}

// attachConsole attaches the terminal to the console of an instance until the user detaches or the instance stops. If
// log is set, it prints the console log first.
func attachConsole(ctx context.Context, a *cli.App, c *client.Client, name string, post api.InstanceConsolePost, log bool) error {
	if err := requireTerminal(a); err != nil {
		return err
	}
	post.Width, post.Height = a.TerminalSize()
	console, err := c.Console(ctx, name, post)
	if err != nil {
		if log && hasFinished(ctx, c, name) {
			return showConsoleLog(ctx, a, c, name)
		}
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	signals, stop := a.NotifySignals()
	defer stop()
	restore, err := a.MakeRaw()
	if err != nil {
		return err
	}
	defer restore()
	fmt.Fprint(a.VerbatimStdout(), "To detach from the console, press: <ctrl>+a q\r\n")
	if log {
		text, err := c.InstanceConsoleLog(ctx, name)
		if err != nil {
			return err
		}
		if _, err := a.VerbatimStdout().Write(lineEnds.ReplaceAll(text, []byte("\r\n"))); err != nil {
			return err
		}
	}
	var once sync.Once
	detached := make(chan struct{})
	detach := func() {
		once.Do(func() {
			close(detached)
			go console.Detach()
			time.AfterFunc(detachTimeout, cancel) // in case the server does not respond
		})
	}
	go func() {
		for {
			select {
			case s := <-signals:
				switch s {
				case unix.SIGWINCH:
					width, height := a.TerminalSize()
					_ = console.Resize(ctx, width, height) // fails only if the console has just closed
				case unix.SIGTSTP, unix.SIGCONT:
				default:
					detach()
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	err = console.Run(ctx, &escapeReader{r: a.Stdin, detach: detach}, a.VerbatimStdout())
	select {
	case <-detached:
		return nil
	default:
	}
	if err != nil {
		fmt.Fprint(a.VerbatimStdout(), "\r\n") // start the error message on a new line
	}
	return err
}

// hasFinished reports whether an instance is an application container that has stopped, as a short job does at once.
func hasFinished(ctx context.Context, c *client.Client, name string) bool {
	i, _, err := c.Instance(ctx, name)
	return err == nil && api.IsApplication(i.Config) && (i.StatusCode == api.Stopped || i.StatusCode == api.Stopping)
}

// An escapeReader handles the console's escape sequence in keyboard input: Ctrl-a q detaches, and Ctrl-a Ctrl-a sends
// one Ctrl-a.
type escapeReader struct {
	r                 io.Reader
	detach            func()
	escaped, detached bool // the last key was Ctrl-a; the user has detached
}

func (k *escapeReader) Read(b []byte) (int, error) {
	for {
		if k.detached { // all preceding input has been sent
			k.detach()
			return 0, io.EOF
		}
		n, err := k.r.Read(b)
		typed := b[:0]
		for _, key := range b[:n] {
			if !k.escaped && key == 1 {
				k.escaped = true
				continue
			}
			k.detached = k.escaped && key == 'q'
			if k.detached {
				break
			}
			k.escaped = false
			typed = append(typed, key)
		}
		if len(typed) > 0 || err != nil {
			return len(typed), err
		}
	}
}
