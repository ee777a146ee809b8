package images

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/config/application"
	"incusd/internal/host/archive"
	"incusd/internal/shared/bounded"
)

// squashMemory is about what unsquashfs takes with the options of withSmallQueues, in bytes. Its default is 512 MiB.
const squashMemory = 64 << 20

func withSmallQueues(args ...string) []string {
	return append([]string{"-da", "24", "-fr", "24"}, args...)
}

// squashedMetadata reads metadata.yaml of an image that is a single squashfs. The disk of the daemon gets nothing of it: a
// small image can have a file that would fill the disk.
func squashedMetadata(ctx context.Context, payer allowance.Payer, file string) (*Metadata, error) {
	release, err := payer(ctx, squashMemory)
	if err != nil {
		return nil, err
	}
	defer release()
	in, err := unsquashfs.Output(ctx, nil, withSmallQueues("-cat", file, metadataFile)...)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	data, err := readSmall(in, metadataFile)
	if err != nil && strings.Contains(err.Error(), "cat: ") || err == nil && len(data) == 0 {
		err = noMetadata()
	}
	if err != nil {
		return nil, err
	}
	return parseMetadata(data)
}

func noMetadata() error {
	return api.Errorf(api.BadRequest, "Metadata tarball is missing metadata.yaml").
		WithHint("a unified squashfs image needs metadata.yaml and a rootfs directory at its top level")
}

// readRegular reads a small file of the metadata, which must not be a link.
func readRegular(dir, name string) ([]byte, error) {
	at := filepath.Join(dir, name)
	info, err := os.Lstat(at)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return nil, noMetadata()
	}
	if err != nil {
		return nil, err
	}
	f, err := os.Open(at)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readSmall(f, name)
}

// unsquashAll unpacks an image that is a single squashfs. into has an empty rootfs. Everything is unpacked beside its place first,
// so that nothing in the image can lead the metadata elsewhere.
func unsquashAll(ctx context.Context, file, into string, b *budget) error {
	aside, err := os.MkdirTemp(into, "image")
	if err != nil {
		return err
	}
	defer os.RemoveAll(aside)
	if err := unsquash(ctx, file, aside, b, metadataFile, application.File, templates, rootfs); err != nil {
		return err
	}
	data, err := readRegular(aside, metadataFile)
	if err != nil {
		return err
	}
	if err := addSmall(into, metadataFile, bytes.NewReader(data)); err != nil {
		return err
	}
	if info, err := os.Lstat(filepath.Join(aside, application.File)); err == nil && info.Mode().IsRegular() {
		if data, err = readRegular(aside, application.File); err != nil {
			return err
		}
		if err := addSmall(into, application.File, bytes.NewReader(data)); err != nil {
			return err
		}
	}
	if info, err := os.Lstat(filepath.Join(aside, templates)); err == nil && info.IsDir() {
		entries, err := os.ReadDir(filepath.Join(aside, templates))
		if err != nil {
			return err
		}
		for _, entry := range entries {
			if !entry.Type().IsRegular() {
				continue
			}
			data, err := readRegular(aside, filepath.Join(templates, entry.Name()))
			if err == nil {
				err = addSmall(into, filepath.Join(templates, entry.Name()), bytes.NewReader(data))
			}
			if err != nil {
				return err
			}
		}
	}
	info, err := os.Lstat(filepath.Join(aside, rootfs))
	if err != nil || !info.IsDir() {
		return api.Errorf(api.BadRequest, "Image is missing a rootfs").WithHint("a unified squashfs image needs metadata.yaml and a rootfs directory at its top level")
	}
	if err := os.Remove(filepath.Join(into, rootfs)); err != nil {
		return err
	}
	return os.Rename(filepath.Join(aside, rootfs), filepath.Join(into, rootfs))
}

// unsquash unpacks a squashfs into an empty directory. If parts are named, it unpacks these only.
func unsquash(ctx context.Context, file, into string, b *budget, parts ...string) error {
	if err := unsquashfs.Check(); err != nil {
		return err
	}
	release, err := b.payer(ctx, squashMemory)
	if err != nil {
		return err
	}
	defer release()
	args := append(withSmallQueues("-no-progress", "-info", "-force", "-xattrs", "-dest", into, file), parts...)
	cmd := exec.CommandContext(ctx, "unsquashfs", args...)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	var said bounded.Messages
	cmd.Stderr = &said
	names, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return err
	}
	exceeded := supervise(cmd.Process, names, b)
	err = cmd.Wait()
	var exit *exec.ExitError
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case exceeded != nil:
		return exceeded
	case strings.Contains(said.String(), "No space left on device"), strings.Contains(said.String(), "Disk quota exceeded"):
		return api.Errorf(api.DiskFull, "Unable to unpack image, run out of disk space").
			WithHint("free space on the storage pool, or give the volume a larger size")
	case errors.As(err, &exit) && exit.ExitCode() == 2 && onlyDevices(said.String()):
		// Everything was unpacked but the devices, which the container gets from the server.
	case err != nil:
		return damaged(fmt.Errorf("unsquashfs: %w: %.500s", err, strings.TrimSpace(said.String())))
	}
	return removeDevices(into)
}

// superviseInterval is how often the output of unsquashfs is measured.
const superviseInterval = 5 * time.Millisecond

// supervise charges the output of unsquashfs to a budget until the process exits, and kills it if the budget is
// exceeded. names is its standard output, with a line per entry. The sizes in a listing of the image would not do, since
// they include holes and count each hard link.
func supervise(process *os.Process, names io.Reader, b *budget) error {
	var entries atomic.Int64
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		buffer := make([]byte, 32<<10)
		for {
			n, err := names.Read(buffer)
			entries.Add(int64(bytes.Count(buffer[:n], []byte("\n"))))
			if err != nil {
				return
			}
		}
	}()
	tick := time.NewTicker(superviseInterval)
	defer tick.Stop()
	for spent, running := int64(0), true; running; {
		select {
		case <-tick.C:
		case <-exited:
			running = false
		}
		total := max(spent, bytesWritten(process.Pid)+entries.Load()*archive.EntryCost)
		if err := whilePaused(process, func() error { return b.Spend(total - spent) }); err != nil {
			_ = process.Kill() // it may have exited
			<-exited
			return err
		}
		spent = total
	}
	return nil
}

// whilePaused calls f, and stops a process for as long as f takes beyond superviseInterval. A budget that waits for a flush
// would otherwise be overrun meanwhile.
func whilePaused(process *os.Process, f func() error) error {
	stopped := make(chan struct{})
	timer := time.AfterFunc(superviseInterval, func() {
		_ = process.Signal(syscall.SIGSTOP) // it may have exited
		close(stopped)
	})
	err := f()
	if !timer.Stop() {
		<-stopped
		_ = process.Signal(syscall.SIGCONT)
	}
	return err
}

// bytesWritten returns how many bytes a process has written; 0 if the kernel has no I/O accounting.
func bytesWritten(pid int) (n int64) {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	_, rest, _ := strings.Cut(string(data), "wchar:")
	_, _ = fmt.Sscan(rest, &n)
	return n
}

// onlyDevices reports whether all complaints of unsquashfs are about device nodes that it could not make.
func onlyDevices(said string) bool {
	for line := range strings.Lines(said) {
		line = strings.TrimSpace(line)
		if line != "" && !strings.Contains(line, "character device") && !strings.Contains(line, "block device") {
			return false
		}
	}
	return true
}

// removeDevices removes the device nodes of a root file system. A container gets its devices from the server.
func removeDevices(root string) error {
	return filepath.WalkDir(root, func(at string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type()&fs.ModeDevice == 0 {
			return err
		}
		return os.Remove(at)
	})
}
