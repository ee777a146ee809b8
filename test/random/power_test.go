package random

import (
	"os"
	"path/filepath"
	"sync"

	"incusd/internal/clustertest"
	"incusd/internal/host/runtime"
)

// A powerMonitor fails the test when a container starts or exits without a request, or runs twice. It identifies a
// container by the marker that its root volume has at the start, and ignores those without one.
type powerMonitor struct {
	w *world

	mu sync.Mutex
	// running has the marker of each running container.
	running map[placedContainer]string
	// mayExit and mustStayStopped are sets of markers.
	mayExit, mustStayStopped map[string]bool
}

type placedContainer struct{ host, id string }

func newPowerMonitor(w *world) *powerMonitor {
	return &powerMonitor{w: w, running: map[placedContainer]string{}, mayExit: map[string]bool{}, mustStayStopped: map[string]bool{}}
}

func (p *powerMonitor) watch(s *clustertest.Server) {
	s.Containers.OnPower = func(spec runtime.Spec, running bool) {
		p.mu.Lock()
		defer p.mu.Unlock()
		if at := (placedContainer{s.Host, spec.Name}); running {
			p.started(at, spec)
		} else {
			p.exited(at)
		}
	}
}

func (p *powerMonitor) started(at placedContainer, spec runtime.Spec) {
	data, _ := os.ReadFile(filepath.Join(spec.Root, rootMarker))
	marker := string(data)
	for other, otherMarker := range p.running {
		if other.id == at.id || marker != "" && marker == otherMarker {
			p.fail("%s (%s) runs twice, on %s and %s", spec.Hostname, marker, other.host, at.host)
		}
	}
	if p.mustStayStopped[marker] {
		p.fail("%s (%s) was started on %s without a request", spec.Hostname, marker, at.host)
	}
	p.running[at] = marker
}

func (p *powerMonitor) exited(at placedContainer) {
	if marker := p.running[at]; marker != "" && !p.mayExit[marker] {
		p.fail("the container with %s was stopped on %s without a request", marker, at.host)
	}
	delete(p.running, at)
}

func (p *powerMonitor) fail(format string, args ...any) {
	p.w.logf("FAILURE: "+format, args...)
	p.w.t.Errorf(format, args...)
}

func (p *powerMonitor) set(markers map[string]bool, value bool, items []*item) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, i := range items {
		markers[i.marker] = value
	}
}

// allowExit allows containers to exit until the result is called.
func (p *powerMonitor) allowExit(items ...*item) (end func()) {
	p.set(p.mayExit, true, items)
	return func() { p.set(p.mayExit, false, items) }
}

func (p *powerMonitor) allowStart(items ...*item)  { p.set(p.mustStayStopped, false, items) }
func (p *powerMonitor) forbidStart(items ...*item) { p.set(p.mustStayStopped, true, items) }

func (p *powerMonitor) mayStart(c *item) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.mustStayStopped[c.marker]
}

func (p *powerMonitor) isRunning(c *item) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, marker := range p.running {
		if marker == c.marker {
			return true
		}
	}
	return false
}

// cutPower kills the containers of a server. None of them has exited without cause.
func (p *powerMonitor) cutPower(s *clustertest.Server) {
	p.mu.Lock()
	for at := range p.running {
		if at.host == s.Host {
			delete(p.running, at)
		}
	}
	p.mu.Unlock()
	s.Containers.PowerCut()
}
