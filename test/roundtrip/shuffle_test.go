package roundtrip

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// shuffled returns an uncompressed archive with its index, states and streams in a random order, as if it had been repacked.
func shuffled(t *testing.T, random *rand.Rand, archive []byte) []byte {
	var parts [][]byte
	from := bytes.NewReader(archive)
	entries := tar.NewReader(from)
	for start, last := 0, ""; ; {
		head, err := entries.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		_, err = io.Copy(io.Discard, entries)
		must(t, err)
		end := (len(archive) - from.Len() + 511) / 512 * 512
		elements := strings.Split(head.Name, "/")
		part := elements[1]
		if strings.HasSuffix(part, "snapshots") {
			part += "/" + elements[2]
		}
		if part != last {
			parts, last = append(parts, nil), part
		}
		parts[len(parts)-1] = append(parts[len(parts)-1], archive[start:end]...)
		start = end
	}
	random.Shuffle(len(parts), func(a, b int) { parts[a], parts[b] = parts[b], parts[a] })

	var top bytes.Buffer
	must(t, tar.NewWriter(&top).WriteHeader(&tar.Header{Name: "backup/", Typeflag: tar.TypeDir}))
	return slices.Concat(top.Bytes(), slices.Concat(parts...), make([]byte, 1024))
}
