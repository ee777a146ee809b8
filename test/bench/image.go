package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime"
)

// writeImage writes an image with busybox and the given number of 32 KiB files.
func writeImage(path string, files int) error {
	return writeImageWith(path, files, map[string]string{"etc/inittab": "::respawn:/bin/sleep 1000\n"})
}

// writeImageWith is writeImage with additional executable files, by path. They must include etc/inittab.
func writeImageWith(path string, files int, scripts map[string]string) error {
	busybox, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	program, err := os.ReadFile(busybox)
	if err != nil {
		return err
	}
	out, err := os.Create(path)
	if err != nil {
		return err
	}
	defer out.Close()
	t := tar.NewWriter(out)
	add := func(h tar.Header, data []byte) {
		h.Size = int64(len(data))
		err = errors.Join(err, t.WriteHeader(&h))
		_, failed := t.Write(data)
		err = errors.Join(err, failed)
	}
	add(tar.Header{Name: "metadata.yaml", Mode: 0o644}, imageMetadata())
	for _, dir := range []string{"", "bin", "sbin", "dev", "proc", "sys", "root", "etc", "srv"} {
		add(tar.Header{Name: "rootfs/" + dir + "/", Typeflag: tar.TypeDir, Mode: 0o755}, nil)
	}
	add(tar.Header{Name: "rootfs/bin/busybox", Mode: 0o755}, program)
	for _, link := range []string{"bin/true", "bin/sh", "bin/sleep", "sbin/init"} {
		add(tar.Header{Name: "rootfs/" + link, Typeflag: tar.TypeSymlink, Linkname: "/bin/busybox", Mode: 0o777}, nil)
	}
	for name, text := range scripts {
		add(tar.Header{Name: "rootfs/" + name, Mode: 0o755}, []byte(text))
	}
	data := make([]byte, 32<<10)
	random := rand.NewChaCha8([32]byte{})
	for i := range files {
		random.Read(data)
		add(tar.Header{Name: fmt.Sprintf("rootfs/srv/%d", i), Mode: 0o644}, data)
	}
	return errors.Join(err, t.Close(), out.Close())
}

func imageMetadata() []byte {
	architecture := map[string]string{"amd64": "x86_64", "arm64": "aarch64"}[runtime.GOARCH]
	return fmt.Appendf(nil, "architecture: %s\ncreation_date: 1767312000\n", architecture)
}

// writeMetadata writes the first file of a split image.
func writeMetadata(path string) error {
	var out bytes.Buffer
	t, text := tar.NewWriter(&out), imageMetadata()
	err := t.WriteHeader(&tar.Header{Name: "metadata.yaml", Mode: 0o644, Size: int64(len(text))})
	_, failed := t.Write(text)
	return errors.Join(err, failed, t.Close(), os.WriteFile(path, out.Bytes(), 0o644))
}
