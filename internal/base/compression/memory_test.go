package compression

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"os/exec"
	"strings"
	"testing"

	"incusd/api"
	"incusd/internal/base/allowance"
)

func TestDecompressorTakesItsWindowFromTheAllowance(t *testing.T) {
	for command, want := range map[string]int64{
		"gzip": fixedMemory, "zstd": usualMemory, "zstd --long": MaxMemory, "xz -0": usualMemory, "xz -0 -T2": usualMemory,
		"xz --lzma2=preset=0,dict=32MiB": MaxMemory, "xz -0 -Flzma": usualMemory, "xz -Flzma --lzma1=preset=0,dict=32MiB": MaxMemory,
	} {
		args := strings.Fields(command)
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Stdin = bytes.NewReader(make([]byte, 1<<20))
		data, err := cmd.Output()
		if errors.Is(err, exec.ErrNotFound) {
			continue
		}
		f, ok := Detect(data)
		if !ok || f.memory(data) != want {
			t.Fatalf("%s needs %d bytes: %v", command, f.memory(data), err)
		}
		ctx, payer := allowance.WithQueue(t.Context(), allowance.Queue{}), (&allowance.Limiter{PerOwner: want}).Payer("red")
		for range 2 {
			r, err := f.Open(ctx, payer, bufio.NewReader(bytes.NewReader(data)))
			if err != nil {
				t.Fatalf("%s: %v", command, err)
			}
			if _, err := payer(ctx, 1); !errors.Is(err, api.TooMany) {
				t.Errorf("%s has left memory: %v", command, err)
			}
			_, err = io.Copy(io.Discard, r)
			if err := errors.Join(err, r.Close()); err != nil {
				t.Errorf("%s: %v", command, err)
			}
		}
	}
}

func FuzzHeadHasAClassOfMemory(f *testing.F) {
	f.Add([]byte("\xfd7zXZ\x00\x00\x04\xe6\xd6\xb4\x46\x02\x00\x21\x01\x16\x00\x00\x00"))
	f.Add([]byte("\x28\xb5\x2f\xfd\x04\x88"))
	f.Fuzz(func(t *testing.T, head []byte) {
		for _, format := range formats {
			if memory := format.memory(head); memory < fixedMemory || memory > MaxMemory {
				t.Errorf("%s needs %d bytes", format.Extension, memory)
			}
		}
	})
}

func TestCompressorGivesUpThreadsButNotItsLevel(t *testing.T) {
	const limit = 192 << 20
	for text, fits := range map[string]bool{"gzip -9": true, "zstd -19": true, "xz -7 -T0": true, "xz -8": false, "lzma -9": false} {
		wanted, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		got, err := wanted.Within(limit)
		if errors.Is(err, api.ProjectLimit) == fits || fits && (got.Memory() > limit || got.level != wanted.level) {
			t.Errorf("%s: level %d with %d bytes: %v", text, got.level, got.Memory(), err)
		}
	}
}
