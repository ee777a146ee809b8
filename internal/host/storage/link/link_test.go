package link

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
)

type end = func(context.Context, *Conn) error

func ignore(int) error { return nil }

func await(_ context.Context, c *Conn) error { return c.Receive(new(string)) }

// both runs two ends, the first with ctx, and returns their errors.
func both(ctx context.Context, a, b io.ReadWriteCloser, first, second end) (error, error) {
	result := make(chan error)
	go func() { result <- Run(context.Background(), b, second) }()
	return Run(ctx, a, first), <-result
}

type keptOpen struct{ net.Conn }

func (keptOpen) Close() error { return nil }

func TestStreamCarriesSeveralTransfersWithABusyPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		data := bytes.Repeat([]byte("0123456"), dataSize)
		for range 2 {
			sent, received := both(t.Context(), keptOpen{a}, keptOpen{b}, func(_ context.Context, c *Conn) error {
				time.Sleep(5 * StallTimeout)
				return c.SendData(ignore, func(w io.Writer) error { _, err := w.Write(data); return err })
			}, func(_ context.Context, c *Conn) error {
				return c.ReceiveData(ignore, func(r io.Reader) error {
					got, err := io.ReadAll(r)
					if !bytes.Equal(got, data) {
						t.Errorf("received %d other bytes", len(got))
					}
					return err
				})
			})
			if sent != nil || received != nil {
				t.Fatal(sent, received)
			}
		}
	})
}

func TestReceiversErrorStopsTheSender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := net.Pipe()
		sent, _ := both(t.Context(), a, b, func(_ context.Context, c *Conn) error {
			return c.SendData(ignore, func(w io.Writer) (err error) {
				for err == nil {
					_, err = w.Write(make([]byte, dataSize))
				}
				return err
			})
		}, func(context.Context, *Conn) error {
			synctest.Wait()
			return api.Errorf(api.DiskFull, "Full").WithHint("free space")
		})
		if !errors.Is(sent, api.DiskFull) || api.AsError(sent).Hint != "free space" {
			t.Errorf("the sender got %v", sent)
		}
	})
}

// A markingStream is a Filter that marks the errors that pass it.
type markingStream struct{ net.Conn }

func (markingStream) FilterSent(err error) error { return errors.New("sent " + err.Error()) }

func (markingStream) FilterReceived(err *api.Error) error {
	return errors.New("received " + err.Message)
}

func TestFilterRewritesErrorsInBothDirections(t *testing.T) {
	a, b := net.Pipe()
	own, got := both(t.Context(), markingStream{a}, markingStream{b}, func(context.Context, *Conn) error { return errors.New("failure") }, await)
	if own.Error() != "failure" || got.Error() != "received sent failure" {
		t.Errorf("the ends have got %q and %q", own, got)
	}
}

func TestCancellationEndsBothEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Hour, cancel)
		a, b := net.Pipe()
		if own, other := both(ctx, a, b, await, await); !errors.Is(own, context.Canceled) || !errors.Is(other, api.Unavailable) {
			t.Errorf("got %v and %v", own, other)
		}
	})
}

func TestSilentPeerFailsABlockedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, _ := net.Pipe()
		begun := time.Now()
		err := Run(t.Context(), a, func(_ context.Context, c *Conn) error { return c.Send("unread") })
		if took := time.Since(begun); err != errStalled || took > StallTimeout+closeTimeout {
			t.Errorf("after %s: %v", took, err)
		}
	})
}

type recorded struct {
	io.Reader
	io.Writer
}

func (recorded) Close() error { return nil }

func FuzzFrames(f *testing.F) {
	f.Add([]byte("m\x00\x00\x00\x02\"\"d\x00\x00\x00\x01xe\x00\x00\x00\x00c\x00\x00\x00\x00"))
	f.Add([]byte("m\x00\x00\x00\x02\"\"d\x00\x00\x00\x01xc\x00\x00\x00\x00"))
	f.Add([]byte("x\x00\x00\x00\x02{}"))
	f.Fuzz(func(t *testing.T, frames []byte) {
		err := Run(t.Context(), recorded{bytes.NewReader(frames), io.Discard}, func(ctx context.Context, c *Conn) error {
			if err := await(ctx, c); err != nil {
				return err
			}
			return c.ReceiveData(ignore, func(r io.Reader) error { _, err := io.Copy(io.Discard, r); return err })
		})
		if err == nil && !bytes.Contains(frames, []byte("e\x00")) {
			t.Error("a stream without its end was accepted")
		}
	})
}
