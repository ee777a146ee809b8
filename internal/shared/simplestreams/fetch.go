package simplestreams

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"strings"

	"incusd/api"
)

// Fetch writes a file of an image to out. It fails if the file is another one than the list says.
func (s *Server) Fetch(ctx context.Context, f File, out io.Writer) error {
	in, err := s.open(ctx, f.Path)
	if err != nil {
		return err
	}
	defer in.Close()
	sum := sha256.New()
	if _, err := io.Copy(io.MultiWriter(out, sum), in); err != nil {
		return s.failed(err)
	}
	if got := hex.EncodeToString(sum.Sum(nil)); !strings.EqualFold(got, f.SHA256) {
		return api.Errorf(api.Conflict, "%s has the hash %s, expected %s", FileURL(s.url, f.Path), got, f.SHA256).
			WithHint("the server may be updating its files; try again later")
	}
	return nil
}
