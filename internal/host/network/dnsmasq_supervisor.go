package network

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"incusd/internal/base/durable"
	"incusd/internal/base/wait"
	"incusd/internal/shared/bounded"
)

const (
	// minBackoff and maxBackoff bound the delay before an exited dnsmasq is restarted.
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
	// readyTimeout is how long a server may take to become ready.
	readyTimeout = 30 * time.Second
	// A server that exits crashLimit times in a row, each within stableTime, is reported until it has run that long.
	crashLimit = 3
	stableTime = 10 * time.Second
	// pollInterval is the time between two readiness checks.
	pollInterval = 2 * time.Millisecond
	// stopTimeout is how long dnsmasq may take to exit after SIGTERM. Then it is killed.
	stopTimeout = 5 * time.Second
	// bindAttempts limits the attempts of a new dnsmasq to bind its ports, bindInterval apart; see isTransient.
	bindAttempts = 5
	bindInterval = 100 * time.Millisecond
	// maxOutput is how much of the output of dnsmasq is kept, in bytes.
	maxOutput = 4096
	// The exit codes of dnsmasq for a problem with network access, and for a miscellaneous one.
	exitNetwork, exitMiscellaneous = 2, 5
)

// A server supervises the dnsmasq of one bridge, and restarts it when it exits.
type server struct {
	key     string // what it was started with; see serverKey
	raw     string // the file with the administrator's own lines
	pidFile string
	// logFile receives the log of the process; empty if that is left to syslog.
	logFile string
	// processFile is written for each process; see adoptable.
	processFile string
	// adopted is the PID of a process that already runs; 0 if one must be started.
	adopted int
	network Network
	args    []string
	log     *slog.Logger
	// shared reports whether another member that shares the bridge runs a server for it. Then this one waits.
	shared func() bool
	// onHealthChange is called when a restart fails, and when one succeeds again.
	onHealthChange func()

	stopped, exited chan struct{}
	detached        bool // set before stopped is closed, if the process is to keep running
	mu              sync.Mutex
	healthErr       error       // why the process cannot be started again; nil while it runs
	process         *os.Process // nil while none is ready
}

// start starts the process. It returns when the process is ready. If that fails, there is no process.
func (s *server) start() error {
	s.stopped, s.exited = make(chan struct{}), make(chan struct{})
	first := make(chan error, 1)
	go func() {
		defer close(s.exited)
		defer s.relayLog()()
		s.run(first)
	}()
	return <-first
}

// run keeps the process running until stop is called. It sends the result of the first start to first. If the first
// start fails, it does not retry.
func (s *server) run(first chan<- error) {
	reported := false
	report := func(err error) {
		if !reported {
			reported = true
			first <- err
		}
	}
	tries, crashes := 0, 0
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		tries++
		served, err := s.runOnce(func() {
			report(nil)
			if crashes < crashLimit {
				s.setHealth(nil)
			}
		}, func() {
			crashes = 0
			s.setHealth(nil)
		})
		if wait.IsClosed(s.stopped) {
			report(err)
			return
		}
		switch {
		case served:
			pause = minBackoff
			s.log.Warn("dnsmasq exited; restarting it", "err", err)
			crashes++
			if crashes >= crashLimit {
				s.setHealth(err)
			}
		case s.dropPIDFile(err):
			pause = bindInterval
		case s.shared():
			report(nil)
			s.setHealth(nil)
		case !reported && tries < bindAttempts && isTransient(err):
			pause = bindInterval
		case !reported:
			report(err)
			return
		default:
			s.setHealth(err)
		}
		select {
		case <-time.After(pause):
		case <-s.stopped:
			return
		}
	}
}

// isTransient reports whether dnsmasq has exited for a cause that may be gone in a moment. The dnsmasq of another
// member that shares the bridge may just be exiting. And dnsmasq fails if any interface of the host is deleted, or many
// addresses change, while it lists them.
func isTransient(err error) bool {
	exit, ok := errors.AsType[*exec.ExitError](err)
	return ok && (exit.ExitCode() == exitNetwork || exit.ExitCode() == exitMiscellaneous)
}

// isPortTaken reports whether dnsmasq has exited because its ports are in use.
func isPortTaken(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), syscall.EADDRINUSE.Error())
}

// dropPIDFile disables the PID file if dnsmasq has exited because the disk has no space for it, and reports whether it did.
func (s *server) dropPIDFile(err error) bool {
	i := slices.Index(s.args, "--pid-file="+s.pidFile)
	if i < 0 || err == nil || !strings.Contains(strings.ToLower(err.Error()), pidFile+": "+syscall.ENOSPC.Error()) {
		return false
	}
	s.args = slices.Clone(s.args)
	s.args[i] = "--pid-file="
	return true
}

// setHealth records why the process cannot be restarted, or nil if it can.
func (s *server) setHealth(healthErr error) {
	s.mu.Lock()
	changed := (s.healthErr == nil) != (healthErr == nil)
	s.healthErr = healthErr
	s.mu.Unlock()
	if changed {
		s.onHealthChange()
	}
}

// health returns why the server does not work, or nil if it does.
func (s *server) health() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.healthErr
}

// runOnce runs the process until it exits or stop is called. It calls ready when the process is ready, and stable
// stableTime later.
func (s *server) runOnce(ready, stable func()) (served bool, err error) {
	if pid := s.adopted; pid != 0 {
		s.adopted = 0
		if served, err := s.watchAdopted(pid, ready); served {
			return true, err
		}
	}
	if err := errors.Join(durable.IgnoreMissing(os.Remove(s.pidFile)), durable.IgnoreMissing(os.Remove(s.processFile))); err != nil {
		return false, err
	}
	cmd := exec.Command("dnsmasq", slices.Concat(s.args, s.logArgs())...)
	cmd.Env = append(os.Environ(), "LC_ALL=C.UTF-8", "LANGUAGE=") // its messages are matched in English; names may be international
	output := &bounded.Tail{Limit: maxOutput}
	cmd.Stderr, cmd.WaitDelay = output, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // signals for the daemon's process group must not reach it
	if err := cmd.Start(); err != nil {
		return false, err
	}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	defer s.setProcess(nil)
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	process, timer := cmd.Process, time.After(readyTimeout)
	for began := time.Now(); ; {
		select {
		case err := <-exited:
			return served, s.failure(err, output.String())
		case <-s.stopped:
			if served && s.detached {
				return true, nil
			}
			return served, stopChild(process, exited)
		case <-ticker.C:
			if p := s.readyProcess(cmd.Process, time.Since(began)); p != nil {
				process = p
				served = true
				timer = time.After(stableTime)
				ticker.Stop()
				_ = os.WriteFile(s.processFile, []byte(processRecord(process.Pid, s.key)), 0o600) // without it, the next daemon restarts dnsmasq
				s.setProcess(process)
				ready()
			}
		case <-timer:
			if !served {
				return false, errors.Join(fmt.Errorf("dnsmasq did not become ready within %s", readyTimeout), stopChild(process, exited))
			}
			stable()
		}
	}
}

// setProcess records the process that reload signals. It may have read the host files just before the last one was
// added.
func (s *server) setProcess(process *os.Process) {
	s.mu.Lock()
	s.process = process
	s.mu.Unlock()
	s.reload()
}

// reload makes the process reread the host files. It does not wait for that.
func (s *server) reload() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		_ = s.process.Signal(syscall.SIGHUP) // this fails if the process has just ended; the next one reads the hosts
	}
}

// stopChild stops a child process. exited receives a value when the process has exited.
func stopChild(process *os.Process, exited <-chan error) error {
	_ = process.Signal(syscall.SIGTERM) // this fails if the process has just ended
	select {
	case <-exited:
	case <-time.After(stopTimeout):
		_ = process.Kill()
		<-exited
	}
	return nil
}

// stop ends the supervision. Unless the process is detached, it stops it and waits for it to exit.
func (s *server) stop() {
	close(s.stopped)
	<-s.exited
}

// failure returns why dnsmasq has exited, with its own message if there is one.
func (s *server) failure(err error, output string) error {
	output = strings.TrimPrefix(strings.Join(strings.Fields(output), " "), "dnsmasq: ")
	if output == "" && err == nil {
		return errors.New("dnsmasq exited unexpectedly")
	} else if output == "" {
		return fmt.Errorf("dnsmasq exited: %w", err)
	}
	output = strings.Replace(output, s.raw, `"raw.dnsmasq"`, 1)
	return &exitMessage{output: output, exit: err}
}

// An exitMessage is the exit of a dnsmasq that has printed its cause.
type exitMessage struct {
	output string
	exit   error // the result of waiting for the process
}

func (e *exitMessage) Error() string { return "dnsmasq exited: " + e.output }
func (e *exitMessage) Unwrap() error { return e.exit }
