package volumes

import (
	"bytes"
	"encoding/binary"
	"io"
	"slices"
	"testing"
)

func packet(kind byte, body string) []byte {
	return append(append(binary.BigEndian.AppendUint32(nil, uint32(len(body)+1)), kind), body...)
}

// FuzzFramer checks that the packets of a stream do not depend on how it is split.
func FuzzFramer(f *testing.F) {
	f.Add(slices.Concat(packet(1, "abcd"), packet(6, ""), packet(5, "xyz")), uint8(2))
	f.Add([]byte{0, 0, 0, 0, 0, 255, 255, 255, 255, 3, 1}, uint8(0))
	f.Fuzz(func(t *testing.T, stream []byte, size uint8) {
		var want, got []byte
		for rest := stream; len(rest) >= 5; {
			want = append(want, rest[4])
			rest = rest[min(uint64(len(rest)), 4+max(uint64(binary.BigEndian.Uint32(rest)), 1)):]
		}
		var frames framer
		for chunk := range slices.Chunk(stream, int(size)+1) {
			for len(chunk) > 0 {
				n, kind, typed := frames.next(chunk)
				if chunk = chunk[n:]; typed {
					got = append(got, kind)
				}
			}
		}
		if !bytes.Equal(got, want) {
			t.Errorf("got the types %v, want %v", got, want)
		}
	})
}

// echoServer responds to each request with that request.
type echoServer struct{ bytes.Buffer }

func (*echoServer) Close() error { return nil }

func TestSessionHoldsTheWriteLockUntilTheResponse(t *testing.T) {
	held := 0
	s := &fileSession{server: &echoServer{}, lock: func() (func(), error) { held++; return func() { held-- }, nil }}
	read, write := packet(5, "read"), packet(6, "write")
	if _, err := s.Write(slices.Concat(read, write, write)); err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ bytes, held int }{{len(read), 2}, {len(write), 1}} {
		if _, err := io.ReadFull(s, make([]byte, step.bytes)); err != nil || held != step.held {
			t.Fatalf("%d locks are held, want %d: %v", held, step.held, err)
		}
	}
	s.shutdown()
	if _, err := s.Write(write); err == nil || held != 0 {
		t.Errorf("after the end, %d locks are held: %v", held, err)
	}
}
