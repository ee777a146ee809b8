package hooks

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"

	"incusd/internal/base/collect"
	"incusd/internal/base/wait"
	"incusd/internal/shared/bounded"
	"incusd/internal/shared/textfmt"
)

// A Run is one execution of a hook.
type Run struct {
	// ID is unique, and consists of letters, digits and hyphens.
	ID   string
	Hook string
	// Package is the path of the file for Upgrade.
	Package string
}

// A State says how far a Run has come.
type State int

const (
	NotStarted State = iota
	Running
	Exited
	// Lost says that no exit status will come: the hook was killed with the shell that awaited it, as by a reboot, or the shell
	// could not write the status.
	Lost
)

// A Result is the state of a Run, with its exit status once it has Exited, and the end of its output.
type Result struct {
	State      State
	ExitStatus int
	Output     string
}

const (
	// startTimeout limits the wait for systemd to start a unit.
	startTimeout = 2 * time.Minute
	startPoll    = 10 * time.Millisecond
	// keptOutput is the length of a Result's output, in bytes.
	keptOutput = 2000
)

// The files in the directory of a run.
const (
	scriptFile = "run.sh"
	pidFile    = "pid"
	outputFile = "output"
	statusFile = "status"
)

// Start starts a hook, and returns once it runs. It deletes the results of earlier runs, so the caller checks Busy first.
func (h *Host) Start(ctx context.Context, run Run) error {
	command, err := h.command(run.Hook)
	if err != nil {
		return err
	}
	if run.Package != "" {
		file, err := filepath.Abs(run.Package)
		if err != nil {
			return err
		}
		command = append(command, file)
	}
	script, err := h.writeScript(run.ID, command)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if h.isUnit {
		err = startUnit(ctx, run, script)
	} else {
		err = startDetached(script)
	}
	if err != nil {
		return err
	}
	for h.Result(run.ID).State == NotStarted {
		if !wait.Sleep(ctx, startPoll) {
			return fmt.Errorf("%s has not recorded its start: %w", script, ctx.Err())
		}
	}
	return nil
}

// writeScript creates the directory of a run, with a script that runs the command and records its result. The arguments are in the
// script, because systemd would expand variables in them.
func (h *Host) writeScript(id string, command []string) (path string, err error) {
	if err := os.RemoveAll(h.runs); err != nil {
		return "", err
	}
	dir := filepath.Join(h.runs, id)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return "", err
	}
	// The shell overwrites these blanks in place, which needs no space on a disk that the hook has filled.
	if err := os.WriteFile(filepath.Join(dir, statusFile), []byte("    "), 0o600); err != nil {
		return "", err
	}
	file := func(name string) string { return textfmt.ShellQuote(filepath.Join(dir, name)) }
	lines := []string{
		"set -C", // a restart of the unit must not repeat the hook
		"cd / && echo $$ >" + file(pidFile) + " || exit",
		"unset NOTIFY_SOCKET WATCHDOG_PID WATCHDOG_USEC",
		// needrestart would restart the unit after an update of libc.
		"export NEEDRESTART_SUSPEND=1 INCUS_DIR=" + textfmt.ShellQuote(h.stateDir),
		strings.Join(collect.Map(command, textfmt.ShellQuote), " ") + " </dev/null >" + file(outputFile) + " 2>&1",
		"echo $? 1<>" + file(statusFile),
	}
	path = filepath.Join(dir, scriptFile)
	return path, os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600)
}

// startUnit runs a script in a transient unit. What the hook leaves in the background, such as a delayed reboot, outlives the unit.
func startUnit(ctx context.Context, run Run, script string) error {
	cmd := exec.CommandContext(ctx, "systemd-run", "--quiet", "--collect", "--unit=incusd-"+run.Hook+"-"+run.ID, "--service-type=exec",
		"--property=KillMode=process", "/bin/sh", strings.ReplaceAll(script, "$", "$$"))
	if _, messages, err := bounded.Run(cmd); err != nil {
		return fmt.Errorf("systemd-run: %w: %s", err, strings.TrimSpace(messages))
	}
	return nil
}

func startDetached(script string) error {
	cmd := exec.Command("/bin/sh", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // it only reaps the shell, whose result is in its files
	return nil
}

// Result returns the state of a run. It works after a restart of the daemon or the host.
func (h *Host) Result(id string) Result {
	dir := filepath.Join(h.runs, id)
	pid, hasStarted := readNumber(filepath.Join(dir, pidFile))
	if !hasStarted {
		return Result{}
	}
	// The script's path tells its shell from a later process with that ID. The shell is checked first, because it writes the
	// status before it exits.
	arguments, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	status, hasExited := readNumber(filepath.Join(dir, statusFile))
	result := Result{State: Lost, ExitStatus: status, Output: readEnd(filepath.Join(dir, outputFile))}
	if hasExited {
		result.State = Exited
	} else if strings.Contains(string(arguments), filepath.Join(id, scriptFile)) {
		result.State = Running
	}
	return result
}

// Busy returns the directory of a run that has not ended; "" if there is none.
func (h *Host) Busy() string {
	runs, _ := os.ReadDir(h.runs) // it is missing before the first run
	for _, run := range runs {
		if h.Result(run.Name()).State == Running {
			return filepath.Join(h.runs, run.Name())
		}
	}
	return ""
}

func readNumber(path string) (n int, ok bool) {
	text, _ := os.ReadFile(path) // a missing file has no number either
	n, err := strconv.Atoi(strings.TrimSpace(string(text)))
	return n, err == nil
}

// readEnd returns the last keptOutput bytes of a file as printable text; "" if it cannot be read.
func readEnd(path string) string {
	file, err := os.Open(path)
	if err != nil {
		return ""
	}
	defer file.Close()
	_, _ = file.Seek(-keptOutput, io.SeekEnd) // a shorter file is read from its start
	end, _ := io.ReadAll(io.LimitReader(file, keptOutput))
	return strings.TrimSpace(strings.Map(printable, strings.ReplaceAll(strings.ToValidUTF8(string(end), ""), "\r\n", "\n")))
}

// printable drops the characters that would control a terminal. A carriage return, as in a progress display, begins a line.
func printable(c rune) rune {
	switch {
	case c == '\r':
		return '\n'
	case unicode.IsControl(c) && c != '\n' && c != '\t':
		return -1
	}
	return c
}
