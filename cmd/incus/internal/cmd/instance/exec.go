package instance

import (
	"context"
	"fmt"
	"io"
	"os"
	"path"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"incusd/api"
	"incusd/client"
	"incusd/cmd/incus/internal/cli"
)

// execFlags are the flags of "incus exec" and "incus shell".
type execFlags struct {
	environment                 []string
	mode                        string
	interactive, noninteractive bool
	noStdin                     bool
	user, group                 string
	dir                         string
}

// Values of --mode.
const (
	modeAuto           = "auto"
	modeInteractive    = "interactive"
	modeNonInteractive = "non-interactive"
)

func (f *execFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringArrayVar(&f.environment, "env", nil, "Set an environment variable as `KEY=VALUE` (repeatable)")
	flags.StringVar(&f.mode, "mode", modeAuto, "Terminal `MODE`: auto, interactive or non-interactive")
	flags.BoolVarP(&f.interactive, "force-interactive", "t", false, "Force pseudo-terminal allocation")
	flags.BoolVarP(&f.noninteractive, "force-noninteractive", "T", false, "Disable pseudo-terminal allocation")
	flags.BoolVarP(&f.noStdin, "disable-stdin", "n", false, "Do not forward stdin to the command")
	flags.StringVar(&f.user, "user", "", "Run the command as `USER`: an ID, or a name, which also selects its group and home")
	flags.StringVar(&f.group, "group", "", "Run the command as `GROUP`: an ID or a name")
	flags.StringVar(&f.dir, "cwd", "", "Run the command in `DIRECTORY`")
	cli.MustCompleteFlag(cmd, "mode", cobra.FixedCompletions([]string{modeAuto, modeInteractive, modeNonInteractive}, cli.NoFiles))
}

// wantsTerminal reports whether to allocate a pseudo-terminal for the command.
func (f *execFlags) wantsTerminal(a *cli.App) (bool, error) {
	mode := f.mode
	switch {
	case f.interactive && f.noninteractive:
		return false, api.Errorf(api.BadRequest, "You can't pass -t and -T at the same time")
	case mode != modeAuto && (f.interactive || f.noninteractive):
		return false, api.Errorf(api.BadRequest, "You can't pass -t or -T at the same time as --mode")
	case f.interactive:
		mode = modeInteractive
	case f.noninteractive:
		mode = modeNonInteractive
	}
	switch mode {
	case modeInteractive:
		return !f.noStdin, nil
	case modeNonInteractive:
		return false, nil
	case modeAuto:
		return a.StdinIsTerminal && a.StdoutIsTerminal && !f.noStdin, nil
	}
	return false, api.Errorf(api.BadRequest, "Unknown mode %q", mode).WithHint("use auto, interactive or non-interactive")
}

func execCommand(a *cli.App) *cobra.Command {
	var flags execFlags
	cmd := &cobra.Command{
		Use:   "exec [<remote>:]<instance> [flags] [--] <command> [<argument>...]",
		Short: "Run a command in an instance",
		Long: "Run a command in an instance.\n\n" +
			"The command runs without a shell; for pipes and variables, use sh -c \"...\". A pseudo-terminal is\n" +
			"allocated if both stdin and stdout are terminals. The exit code is that of the command.",
		Example:           "  incus exec web1 -- ls -l /srv\n  incus exec web1 --env LANG=C -- sh -c \"cd /srv && ls\"\n  incus exec web1 bash",
		Args:              cli.ArgsRange(2, -1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runExec(cmd.Context(), a, args[0], args[1:], flags)
		},
	}
	flags.register(cmd)
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return api.Errorf(api.BadRequest, "%v", err).WithHint("put the command's own flags after --: incus exec INSTANCE -- ls -l")
	})
	return cmd
}

func shellCommand(a *cli.App) *cobra.Command {
	var flags execFlags
	cmd := &cobra.Command{
		Use:               "shell [<remote>:]<instance>",
		Short:             "Open a shell in an instance",
		Long:              "Open a root login shell in an instance. This is short for \"incus exec INSTANCE -- su -l\".",
		Example:           "  incus shell web1",
		Args:              cli.ArgsRange(1, 1),
		ValidArgsFunction: a.CompleteInstances(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return runExec(cmd.Context(), a, args[0], []string{"su", "-l"}, flags)
		},
	}
	flags.register(cmd)
	return cmd
}

// runExec runs a command in the instance arg and returns its exit code as a cli.ExitError.
func runExec(ctx context.Context, a *cli.App, arg string, command []string, flags execFlags) error {
	isTerminal, err := flags.wantsTerminal(a)
	if err != nil {
		return err
	}
	environment, err := cli.ParseKeyValues(flags.environment)
	if err != nil {
		return err
	}
	if term := a.Getenv("TERM"); term != "" && environment["TERM"] == "" {
		environment["TERM"] = term
	}
	c, name, err := a.ConnectInstance(arg)
	if err != nil {
		return err
	}
	post := api.InstanceExecPost{
		Command: command, Interactive: isTerminal, Environment: environment, Cwd: flags.dir,
	}
	if err := setExecUser(ctx, c, name, flags, &post); err != nil {
		return err
	}
	if isTerminal {
		post.Width, post.Height = a.TerminalSize()
	}
	signals, stop := a.NotifySignals()
	defer stop()
	// Ansible and similar tools detect a missing or stopped instance from the end of stderr.
	a.OmitHints = !a.StderrIsTerminal
	process, err := c.Exec(ctx, name, post)
	if err != nil {
		return err
	}
	stdin := a.Stdin
	if flags.noStdin {
		stdin = nil
	}
	// From here on, signals are forwarded to the command and do not terminate this process.
	code, err := streamProcess(context.WithoutCancel(ctx), a, process, stdin, signals, isTerminal)
	if err != nil && code == exitNotFound {
		err = api.AsError(err).WithHint("%s", notFoundHint(arg, command[0]))
	}
	if err != nil {
		a.PrintError(err)
	}
	if code == 0 && err == nil {
		return nil
	}
	return cli.ExitError{Code: code}
}

// exitNotFound is the exit code for a missing program. A shell also exits with it if its own last command was missing.
const exitNotFound = 127

// notFoundHint returns the next step after a program in an instance has ended with exitNotFound.
func notFoundHint(instance, program string) string {
	if strings.Contains(program, " ") {
		return fmt.Sprintf("%q is taken as the name of one program; for a command line: incus exec %s -- sh -c '...'", program, instance)
	}
	hint := fmt.Sprintf("the instance lacks %q, or a command that it ran", program)
	if name := path.Base(program); name == "bash" || name == "su" {
		hint += fmt.Sprintf("; small images have only sh: incus exec %s -- sh", instance)
	}
	return hint
}

// streamProcess connects the streams of a process and forwards signals to it. It aborts if forwarding fails.
func streamProcess(ctx context.Context, a *cli.App, process *client.Process, stdin io.Reader, signals <-chan os.Signal, isTerminal bool) (int, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for {
			select {
			case s := <-signals:
				if forwardSignal(ctx, a, process, s, isTerminal) != nil && s != unix.SIGWINCH {
					cancel()
				}
			case <-ctx.Done():
				return
			}
		}
	}()
	if isTerminal && a.StdinIsTerminal {
		restore, err := a.MakeRaw()
		if err != nil {
			return 1, err
		}
		defer restore()
	}
	return process.Run(ctx, stdin, a.VerbatimStdout(), a.VerbatimStderr())
}

// forwardSignal forwards a signal to a process, or resizes its terminal on SIGWINCH.
func forwardSignal(ctx context.Context, a *cli.App, process *client.Process, s os.Signal, isTerminal bool) error {
	number, _ := s.(unix.Signal)
	switch {
	case number == unix.SIGWINCH && isTerminal:
		width, height := a.TerminalSize()
		return process.Resize(ctx, width, height)
	case number == unix.SIGWINCH:
		return nil
	case number == unix.SIGHUP && !cli.HasControllingTerminal():
		number = unix.SIGTERM // the terminal was closed, and many programs exit only on SIGTERM
	}
	return process.Signal(ctx, int(number))
}
