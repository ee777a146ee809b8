package simplestreams

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"incusd/api"
)

// Limits of one server, in bytes. The list of the public server has some MiB.
const (
	// MaxLists limits its index, and its lists together.
	MaxLists = 32 << 20
	// MaxListMemory limits the memory for decoding one of these files.
	MaxListMemory = 128 << 20
	// MaxImagesMemory limits the Memory of its images.
	MaxImagesMemory = 48 << 20
)

// A Server is an image server.
type Server struct {
	url    string
	agent  string
	client *http.Client
}

// New returns the server at a URL, which must begin with https://. client is that of NewClient. agent is sent as the
// User-Agent.
func New(server string, client *http.Client, agent string) (*Server, error) {
	u, err := url.Parse(server)
	if err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return nil, api.Errorf(api.BadRequest, "Invalid image server URL: %q", server).WithHint("use an https:// URL, such as https://images.example.com")
	}
	return &Server{url: strings.TrimRight(server, "/"), agent: agent, client: client}, nil
}

// Images returns the images that the server lists.
func (s *Server) Images(ctx context.Context) ([]*Image, error) {
	data, err := s.read(ctx, "streams/v1/index.json", MaxLists)
	if err != nil {
		return nil, err
	}
	paths, err := lists(data)
	if err != nil {
		return nil, s.failed(err)
	}
	if len(paths) == 0 {
		return nil, s.failed(errors.New("its index contains no image list"))
	}
	var files [][]byte
	room := MaxLists
	for _, path := range paths {
		if data, err = s.read(ctx, path, room); err != nil {
			return nil, err
		}
		files = append(files, data)
		room -= max(len(data), 64<<10) // which also bounds the number of requests
	}
	images, err := Parse(files...)
	if err != nil {
		return nil, s.failed(err)
	}
	return images, nil
}

func (s *Server) failed(err error) error {
	if known, ok := errors.AsType[*api.Error](err); ok {
		return known // such as the refusal of a Guard
	}
	if outer, ok := errors.AsType[*url.Error](err); ok {
		err = outer.Err // it repeats the address
	}
	failure := api.Errorf(api.Unavailable, "Failed getting images of %s: %v", s.url, err)
	if errors.As(err, new(*tls.CertificateVerificationError)) || errors.Is(err, errWrongCertificate) {
		return failure.WithHint("if you trust the server, save its certificate as ~/.config/incus/servercerts/REMOTE.crt")
	}
	return failure.WithHint("check the address of the image server, or try again later")
}

func (s *Server) read(ctx context.Context, path string, room int) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	body, err := s.open(ctx, path)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	data, err := io.ReadAll(io.LimitReader(body, int64(room)+1))
	if err == nil && len(data) > room {
		err = fmt.Errorf("its lists are larger than %d MiB", MaxLists>>20)
	}
	if err != nil {
		return nil, s.failed(err)
	}
	return data, nil
}

// FileURL returns the URL of a file whose path is relative to that of its server.
func FileURL(server, path string) string {
	return strings.TrimRight(server, "/") + "/" + (&url.URL{Path: path}).EscapedPath()
}

// open returns a file of the server. It fails with api.NotFound if the server has none at the path, and with
// api.Unavailable if the server cannot be reached. The caller must close the file.
func (s *Server) open(ctx context.Context, path string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, FileURL(s.url, path), nil)
	if err != nil {
		return nil, s.failed(err)
	}
	req.Header.Set("User-Agent", s.agent)
	resp, err := s.client.Do(req)
	if err != nil {
		return nil, s.failed(err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	resp.Body.Close()
	if resp.StatusCode == http.StatusNotFound {
		return nil, api.Errorf(api.NotFound, "Unable to fetch %s/%s: resource not found", s.url, path)
	}
	return nil, s.failed(errors.New(resp.Status))
}
