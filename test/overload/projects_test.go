package overload

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"incusd/internal/workload/exports"
	"incusd/test/internal/binaries"
	"incusd/test/internal/servers"
)

// The requests go through another member, which forwards them.
//
//test:long
func TestStalledImportsAndExportsDelayOnlyTheirProject(t *testing.T) {
	members := servers.New(t, binaries.Dir, 2)
	servers.Form(members)
	s, dir := members[0], t.TempDir()
	run := func(command string) string { return s.Incus(strings.Fields(command)...) }
	data := make([]byte, 16<<20) // more than the buffers between the client and the member
	rand.Read(data)
	if err := os.WriteFile(dir+"/data", data, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"storage create p dir --target m1", "storage create p dir --target m2", "storage create p dir", "project create blue",
		"storage volume create p v --target m2",
		"storage volume file push " + dir + "/data p v/data", "storage volume export p v " + dir + "/v.tar --compression none",
	} {
		run(command)
	}
	archive, err := os.ReadFile(dir + "/v.tar")
	if err != nil {
		t.Fatal(err)
	}
	var clients sync.WaitGroup
	background := func(command string, stdin io.Reader, stdout io.Writer) {
		cmd := exec.Command(filepath.Join(s.Bin, "incus"), strings.Fields(command)...)
		cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = s.Env(), stdin, stdout, t.Output()
		clients.Go(func() {
			if err := cmd.Run(); err != nil {
				t.Errorf("%s: %v", command, err)
			}
		})
	}
	g := &gate{open: make(chan struct{})}
	defer clients.Wait()
	defer close(g.open)
	for n := range exports.MaxImports + 2 {
		stalling := io.MultiReader(bytes.NewReader(archive[:2<<20]), g, bytes.NewReader(archive[2<<20:]))
		background(fmt.Sprintf("storage volume import p - copy%d --target m2", n), stalling, nil)
	}
	const maxExports = exports.ExportMemory / (32 << 20) // with zstd
	for range maxExports + 2 {
		background("storage volume export p v - --compression zstd", nil, g)
	}
	isSaturated := func() error {
		imports := strings.Count(run("operation list -f csv"), "Restoring custom volume backup")
		if imports != exports.MaxImports || g.writes.Load() != maxExports {
			return fmt.Errorf("%d imports and %d exports are running", imports, g.writes.Load())
		}
		return nil
	}
	servers.Eventually(t, "the project uses its allowances", isSaturated)
	run("storage volume import p " + dir + "/v.tar v --target m2 --project blue")
	run("storage volume export p v " + dir + "/blue.tar --project blue")
	if err := isSaturated(); err != nil {
		t.Error(err)
	}
}

// A gate is an empty reader and a discarding writer, which block until it is opened.
type gate struct {
	open   chan struct{}
	writes atomic.Int32
}

func (g *gate) Read([]byte) (int, error) {
	<-g.open
	return 0, io.EOF
}

func (g *gate) Write(p []byte) (int, error) {
	g.writes.Add(1)
	<-g.open
	return len(p), nil
}
