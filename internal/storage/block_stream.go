package storage

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"

	"incusd/api"
)

// The stream of a block volume is blockMagic, the size as a big-endian int64, and then for each chunk either zeroMark, or
// dataMark and the data.
const (
	blockMagic = "incusblk"
	zeroMark   = 'z'
	dataMark   = 'd'
)

var errBlockStream = api.Errorf(api.BadRequest, "The stream is not that of a block volume")

func sendBlocks(ctx context.Context, path string, w io.Writer) error {
	file, size, err := openImage(path)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := w.Write(binary.BigEndian.AppendUint64([]byte(blockMagic), uint64(size))); err != nil {
		return err
	}
	return readChunks(ctx, file, size, func(_ int64, chunk []byte) error {
		if isZero(chunk) {
			_, err := w.Write([]byte{zeroMark})
			return err
		}
		if _, err := w.Write([]byte{dataMark}); err != nil {
			return err
		}
		_, err := w.Write(chunk)
		return err
	})
}

// receiveBlocks returns the image in a stream of sendBlocks.
func receiveBlocks(r io.Reader) (size int64, image io.Reader, err error) {
	var header [len(blockMagic) + 8]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return 0, nil, truncated(err)
	}
	if string(header[:len(blockMagic)]) != blockMagic {
		return 0, nil, errBlockStream
	}
	return int64(binary.BigEndian.Uint64(header[len(blockMagic):])), &blockReader{stream: bufio.NewReader(r)}, nil
}

// A blockReader decodes the chunks of a stream. Its caller stops at the size of the image.
type blockReader struct {
	stream *bufio.Reader
	mark   byte // of the current chunk
	left   int  // bytes of the current chunk
}

func (b *blockReader) Read(p []byte) (n int, err error) {
	if b.left == 0 {
		if b.mark, err = b.stream.ReadByte(); err != nil {
			return 0, err
		}
		b.left = chunkSize
	}
	switch p = p[:min(len(p), b.left)]; b.mark {
	case zeroMark:
		n = copy(p, zeroChunk[:])
	case dataMark:
		n, err = b.stream.Read(p)
	default:
		err = errBlockStream
	}
	b.left -= n
	return n, err
}
