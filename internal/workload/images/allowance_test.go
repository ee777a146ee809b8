package images

import (
	"bytes"
	"errors"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/testenv/registry"
)

func TestTransfersOfAProjectShareItsQuotaAndDelayNoOtherProject(t *testing.T) {
	m, r := withRegistry(t)
	m.addProject("red", "limits.disk=30MiB")
	m.addProject("blue", "limits.disk=30MiB")
	slow := version(t, "slow")
	r.Push(t, "slow:latest", slow)
	for _, name := range []string{"cached", "a", "b", "c"} {
		r.Push(t, name+":latest", version(t, name))
	}
	m.mustResolve("red", inRegistry(r, "cached"))
	stalled, resume := make(chan struct{}, attempts), make(chan struct{})
	r.SetTamper(func(_ http.ResponseWriter, _ *http.Request, blob []byte) bool {
		if bytes.Equal(blob, slow.Layers[0].Blob) {
			stalled <- struct{}{}
			<-resume
		}
		return false
	})
	var pulls sync.WaitGroup
	defer pulls.Wait()
	defer close(resume)
	pull := func(name string) (firstProgress string) {
		texts := make(chan string, 1000)
		pulls.Go(func() {
			_, err := m.ResolveWith(t.Context(), m.Local(), "red", inRegistry(r, name), nil, func(text string) { texts <- text })
			if err != nil {
				t.Error(err)
			}
			texts <- "finished"
		})
		select {
		case firstProgress = <-texts:
		case <-stalled:
		}
		return firstProgress
	}
	pull("slow")
	for _, name := range []string{"a", "b", "c"} {
		if text := pull(name); !strings.HasPrefix(text, "Waiting for other") {
			t.Errorf("%s: %s", name, text)
		}
	}
	impatient := allowance.WithQueue(t.Context(), allowance.Queue{})
	if _, err := m.ReceiveImport(impatient, "red", "", bytes.NewReader(registry.Tar(t))); !errors.Is(err, api.TooMany) {
		t.Errorf("an import beside the pull: %v", err)
	}
	if scratch, _ := filepath.Glob(filepath.Join(m.cfg.Dir, incoming, "*")); len(scratch) != 1 {
		t.Errorf("the pulls use %v", scratch)
	}
	m.mustResolve("red", inRegistry(r, "cached"))
	m.mustResolve("blue", inRegistry(r, "a"))
}

func TestProjectWithAQuotaKeepsOneIncompleteDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, m := newImageServer(t), newCluster(t).member("id1")
		s.inMemory(m)
		m.addProject("red", "limits.disk=30MiB")
		s.act(func(w http.ResponseWriter, r *http.Request, data []byte) bool {
			if isRoot(r) {
				_, _ = w.Write(data[:100_000])
				panic(http.ErrAbortHandler)
			}
			return false
		})
		for _, serial := range []string{"20260101", "20260102", "20260103"} {
			s.publish(t, serial, big+serial)
			if _, err := m.resolve("red", s.source("tiny")); !errors.Is(err, api.Unavailable) {
				t.Fatal(err)
			}
		}
		if kept, _ := filepath.Glob(filepath.Join(m.cfg.Dir, partial, "*")); len(kept) != 1 {
			t.Errorf("%v are kept", kept)
		}
	})
}

func TestSharedImageDoesNotWaitForTheExtractionsOfItsFirstProject(t *testing.T) {
	m, r := withRegistry(t)
	m.addProject("red")
	m.addProject("blue")
	r.Push(t, "app:latest", version(t, "app"))
	row := m.mustResolve("red", inRegistry(r, "app"))
	m.mustResolve("blue", inRegistry(r, "app"))
	for _, project := range []string{"red", "blue"} {
		if _, err := m.allowances.memory.Take(t.Context(), project, UnpackMemory, nil); err != nil {
			t.Fatal(err)
		}
	}
	impatient := allowance.WithQueue(t.Context(), allowance.Queue{})
	if err := m.Unpack(impatient, row.Fingerprint, t.TempDir(), 0, func(string) {}); err != nil {
		t.Error(err)
	}
}
