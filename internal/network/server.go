package network

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"
)

const (
	// firstRetry and lastRetry are the shortest and the longest pause before a server that has ended is started again.
	firstRetry = time.Second
	lastRetry  = 30 * time.Second
	// readyTimeout is how long a server may take to become ready.
	readyTimeout = 30 * time.Second
	// A server that exits crashLimit times in a row, each within stableTime, is reported until it has run that long.
	crashLimit = 3
	stableTime = 10 * time.Second
	// lookTime is the pause between two checks whether the server is ready.
	lookTime = 2 * time.Millisecond
	// stopTime is how long a server may take to end when it is told to. Then it is killed.
	stopTime = 5 * time.Second
	// portTries is how often a new server tries to get its ports, with pauses of portTime. The server of another member
	// that shares the bridge may just be ending.
	portTries = 5
	portTime  = 100 * time.Millisecond
	// saidMost is how much of a server's output is kept, in bytes.
	saidMost = 4096
)

// A server is the DHCP and DNS server of one bridge: a process that is started again when it ends.
type server struct {
	key     string // what it was started with; see serverKey
	raw     string // the file with the administrator's own lines
	pidFile string
	network Network
	args    []string
	log     *slog.Logger
	// shared reports whether another member that shares the bridge runs a server for it. Then this one waits.
	shared func() bool
	// onHealthChange is called when the process cannot be started again, and when it can.
	onHealthChange func()

	stopped, ended chan struct{}
	mu             sync.Mutex
	trouble        error       // why the process cannot be started again; nil while it runs
	process        *os.Process // nil while none is ready
}

// start starts the process. It returns when the process is ready. If that fails, there is no process.
func (s *server) start() error {
	s.stopped, s.ended = make(chan struct{}), make(chan struct{})
	first := make(chan error, 1)
	go func() {
		defer close(s.ended)
		s.run(first)
	}()
	return <-first
}

// run keeps the process running until stop is called. It sends the result of the first start to first. If the first
// start fails, it does not try again.
func (s *server) run(first chan<- error) {
	told := false
	tell := func(err error) {
		if !told {
			told = true
			first <- err
		}
	}
	tries, crashes := 0, 0
	for pause := firstRetry; ; pause = min(2*pause, lastRetry) {
		tries++
		served, err := s.once(func() {
			tell(nil)
			if crashes < crashLimit {
				s.note(nil)
			}
		}, func() {
			crashes = 0
			s.note(nil)
		})
		if s.isStopped() {
			tell(err)
			return
		}
		switch {
		case served:
			pause = firstRetry
			s.log.Warn("the DHCP and DNS server has ended; it is started again", "err", err)
			if crashes++; crashes >= crashLimit {
				s.note(err)
			}
		case s.shared():
			tell(nil)
			s.note(nil)
		case !told && tries < portTries && isPortTaken(err):
			pause = portTime
		case !told:
			tell(err)
			return
		default:
			s.note(err)
		}
		select {
		case <-time.After(pause):
		case <-s.stopped:
			return
		}
	}
}

// isPortTaken reports whether a server has ended because another process has its ports.
func isPortTaken(err error) bool {
	return err != nil && strings.Contains(strings.ToLower(err.Error()), syscall.EADDRINUSE.Error())
}

// note records why the process cannot be started again, or nil if it can.
func (s *server) note(trouble error) {
	s.mu.Lock()
	changed := (s.trouble == nil) != (trouble == nil)
	s.trouble = trouble
	s.mu.Unlock()
	if changed {
		s.onHealthChange()
	}
}

// health returns why the server does not work, or nil if it does.
func (s *server) health() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.trouble
}

func (s *server) isStopped() bool {
	select {
	case <-s.stopped:
		return true
	default:
		return false
	}
}

// once runs the process until it ends or stop is called. It calls ready when the process is ready, and stable
// stableTime later.
func (s *server) once(ready, stable func()) (served bool, err error) {
	if err := ignoreMissing(os.Remove(s.pidFile)); err != nil {
		return false, err
	}
	cmd := exec.Command("dnsmasq", s.args...)
	said := new(words)
	cmd.Stderr, cmd.WaitDelay = said, time.Second
	if err := cmd.Start(); err != nil {
		return false, err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer s.use(nil)
	looks := time.NewTicker(lookTime)
	defer looks.Stop()
	process, timer := cmd.Process, time.After(readyTimeout)
	for began := time.Now(); ; {
		select {
		case err := <-ended:
			return served, s.failure(err, said.String())
		case <-s.stopped:
			return served, endChild(process, ended)
		case <-looks.C:
			if p := s.readyProcess(cmd.Process, time.Since(began)); p != nil {
				process, served, timer = p, true, time.After(stableTime)
				looks.Stop()
				s.use(process)
				ready()
			}
		case <-timer:
			if !served {
				return false, errors.Join(fmt.Errorf("dnsmasq did not become ready within %s", readyTimeout), endChild(process, ended))
			}
			stable()
		}
	}
}

// use notes the process that reload is for. It may have read the hosts just before the last of them was added.
func (s *server) use(process *os.Process) {
	s.mu.Lock()
	s.process = process
	s.mu.Unlock()
	s.reload()
}

// reload makes the process read the hosts again. It does not wait until that is done.
func (s *server) reload() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.process != nil {
		_ = s.process.Signal(syscall.SIGHUP) // this fails if the process has just ended; the next one reads the hosts
	}
}

// endChild ends a process. ended gets a value when the process has ended.
func endChild(process *os.Process, ended <-chan error) error {
	_ = process.Signal(syscall.SIGTERM) // this fails if the process has just ended
	select {
	case <-ended:
	case <-time.After(stopTime):
		_ = process.Kill()
		<-ended
	}
	return nil
}

// stop ends the process and waits until it has ended.
func (s *server) stop() {
	close(s.stopped)
	<-s.ended
}

// failure returns why the server has ended, with its own message if there is one.
func (s *server) failure(err error, said string) error {
	said = strings.TrimPrefix(strings.Join(strings.Fields(said), " "), "dnsmasq: ")
	if said == "" && err == nil {
		return errors.New("the DHCP and DNS server has ended by itself")
	} else if said == "" {
		return fmt.Errorf("the DHCP and DNS server has ended: %w", err)
	}
	said = strings.Replace(said, s.raw, `"raw.dnsmasq"`, 1)
	return fmt.Errorf("the DHCP and DNS server has ended: %s", said)
}

// words keeps the end of a program's output.
type words struct{ text []byte }

func (w *words) Write(p []byte) (int, error) {
	w.text = append(w.text, p...)
	if more := len(w.text) - saidMost; more > 0 {
		w.text = append(w.text[:0], w.text[more:]...)
	}
	return len(p), nil
}

func (w *words) String() string { return string(w.text) }
