package link

import "io"

// SendData sends what write writes as one stream. observe is called with the size of each frame.
func (c *Conn) SendData(observe func(n int) error, write func(io.Writer) error) error {
	w := &dataWriter{c, observe, newFrame(frameData, nil)}
	if err := write(w); err != nil {
		return err
	}
	if err := w.flush(); err != nil {
		return err
	}
	return c.write(newFrame(frameDataEnd, nil))
}

type dataWriter struct {
	conn    *Conn
	observe func(int) error
	frame   []byte
}

func (w *dataWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		n := min(len(p)-written, headerSize+dataSize-len(w.frame))
		w.frame = append(w.frame, p[written:written+n]...)
		written += n
		if len(w.frame) == headerSize+dataSize {
			err = w.flush()
		}
	}
	return written, err
}

func (w *dataWriter) flush() error {
	frame := w.frame
	w.frame = frame[:headerSize]
	if len(frame) == headerSize {
		return nil
	}
	if err := w.conn.write(frame); err != nil {
		return err
	}
	return w.observe(len(frame) - headerSize)
}

// ReceiveData calls read with a stream of SendData, which it must consume. The reader returns io.EOF only at the end of a
// complete stream.
func (c *Conn) ReceiveData(observe func(n int) error, read func(io.Reader) error) error {
	r := &dataReader{conn: c, observe: observe}
	if err := read(r); err != nil {
		return err
	}
	switch _, err := r.Read(make([]byte, 1)); err {
	case io.EOF:
		return nil
	case nil:
		return ErrProtocol
	default:
		return err
	}
}

type dataReader struct {
	conn            *Conn
	observe         func(int) error
	payload, unread []byte
	err             error
}

func (r *dataReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 && r.err == nil {
		r.err = r.fill()
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *dataReader) fill() error {
	if len(r.payload) == dataSize {
		select {
		case r.conn.free <- r.payload:
		default:
		}
	}
	f, err := r.conn.next()
	r.payload, r.unread = f.payload, f.payload
	switch {
	case err != nil:
		return err
	case f.kind == frameDataEnd:
		return io.EOF
	case f.kind != frameData:
		return ErrProtocol
	}
	return r.observe(len(f.payload))
}
