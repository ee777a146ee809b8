package cli

import (
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// makeRaw switches the terminal on stdin to raw mode.
func makeRaw() (restore func(), err error) {
	before, err := term.MakeRaw(int(os.Stdin.Fd()))
	if err != nil {
		return nil, err
	}
	return func() { _ = term.Restore(int(os.Stdin.Fd()), before) }, nil
}

// terminalSize returns the size of the terminal on stdout, or 0, 0 if unknown.
func terminalSize() (width, height int) {
	width, height, err := term.GetSize(int(os.Stdout.Fd()))
	if err != nil {
		return 0, 0
	}
	return width, height
}

// notifySignals subscribes to SIGWINCH and to the signals that are forwarded to a command in an instance. SIGTTIN and
// SIGTTOU are excluded: a background process that catches them receives them endlessly on terminal access instead of
// stopping.
func notifySignals() (signals <-chan os.Signal, stop func()) {
	c := make(chan os.Signal, 16)
	signal.Notify(c, unix.SIGWINCH, unix.SIGTERM, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGABRT, unix.SIGTSTP,
		unix.SIGUSR1, unix.SIGUSR2, unix.SIGSEGV, unix.SIGCONT)
	return c, func() { signal.Stop(c) }
}

// HasControllingTerminal reports whether this process still has a controlling terminal.
func HasControllingTerminal() bool {
	tty, err := os.OpenFile("/dev/tty", os.O_RDONLY|unix.O_NOCTTY, 0)
	if err != nil {
		return false
	}
	tty.Close()
	return true
}

// readPassword implements System.ReadPassword. It disables echo before prompting, so that fast typing is not displayed,
// and restores the terminal on Ctrl-C.
func readPassword(ask func()) (string, error) {
	fd := int(os.Stdin.Fd())
	before, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	restore := func() { _ = term.Restore(fd, before) }
	defer restore()
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt)
	defer signal.Stop(interrupted)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-interrupted:
			restore()
		case <-done:
		}
	}()
	quiet, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return "", err
	}
	quiet.Lflag &^= unix.ECHO
	if err := unix.IoctlSetTermios(fd, unix.TCSETS, quiet); err != nil {
		return "", err
	}
	ask()
	text, err := term.ReadPassword(fd)
	return string(text), err
}

// SurviveHangup keeps the process running if its terminal closes, until done is called. It is for commands that stop an instance and
// must start it again.
func SurviveHangup() (done func()) {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, unix.SIGHUP, unix.SIGPIPE) // the reader of a pipe exits with the terminal
	return func() { signal.Stop(hangups) }
}
