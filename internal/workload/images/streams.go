package images

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"incusd/api"
	"incusd/internal/base/allowance"
	"incusd/internal/base/lock"
	"incusd/internal/raftstore"
	"incusd/internal/shared/simplestreams"
	"incusd/internal/state"
)

const (
	// indexTTL is how long the index of an image server is cached.
	indexTTL = time.Hour
	// maxRemoteAliases, MaxWaitingListings and listingTimeout bound RemoteAliases.
	maxRemoteAliases   = 2000
	MaxWaitingListings = 8
	listingTimeout     = 45 * time.Second
	// maxLists is how many lists are kept in memory. Together they take no more than one may.
	maxLists = 8
)

// lists caches the indexes of image servers.
type lists struct {
	mu sync.Mutex
	of map[state.ImageSource]list // by server and certificate
	// fetches has the last request of each project.
	fetches lock.Map[*listFetch]
}

type list struct {
	images []*simplestreams.Image
	at     time.Time
}

func listKey(from Source) state.ImageSource {
	return state.ImageSource{Server: from.Server, Certificate: from.Certificate, PublicOnly: from.PublicOnly}
}

func (l *lists) get(from Source) (list, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	known, ok := l.of[listKey(from)]
	return known, ok
}

func (l *lists) put(from Source, new list) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.of, listKey(from))
	memory := simplestreams.Memory(new.images...)
	for _, other := range l.of {
		memory += simplestreams.Memory(other.images...)
	}
	if l.of == nil || len(l.of) >= maxLists || memory > simplestreams.MaxImagesMemory {
		l.of = map[state.ImageSource]list{}
	}
	l.of[listKey(from)] = new
}

// forget invalidates a cached index.
func (l *lists) forget(from Source) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.of, listKey(from))
}

// listOf returns the images of a server. Unless fresh is set, they may be an hour old, or older if the server does not
// answer.
func (s *Service) listOf(ctx context.Context, client *http.Client, from Source, fresh bool) ([]*simplestreams.Image, error) {
	known, ok := s.lists.get(from)
	if ok && !fresh && s.cfg.Now().Sub(known.at).Abs() < indexTTL {
		return known.images, nil
	}
	server, err := simplestreams.New(from.Server, client, s.cfg.Agent)
	if err != nil {
		return nil, err
	}
	images, err := s.fetchList(ctx, server, from)
	if err != nil && ok && !fresh && ctx.Err() == nil {
		s.cfg.Log.Warn("image server is unreachable; using the cached index", "server", from.Server, "err", err)
		return known.images, nil
	}
	return images, err
}

// A listFetch is the outcome of a request for the images of a server.
type listFetch struct {
	source state.ImageSource
	err    error
}

// fetchList asks a server for its images. A project asks one server at a time. Its requests for the same server that have waited
// meanwhile share the outcome, so that they do not time out one after the other.
func (s *Service) fetchList(ctx context.Context, server *simplestreams.Server, from Source) ([]*simplestreams.Image, error) {
	before := s.lists.fetches.Get(from.payer)
	release, err := s.allowances.indexes.Take(ctx, from.payer, 1, nil)
	if err != nil {
		return nil, err
	}
	defer release()
	if last := s.lists.fetches.Get(from.payer); last != before && last.source == listKey(from) {
		if known, ok := s.lists.get(from); ok || last.err != nil {
			return known.images, last.err
		}
	}
	images, err := server.Images(ctx)
	if err == nil {
		s.lists.put(from, list{images, s.cfg.Now()})
	}
	if ctx.Err() == nil {
		s.lists.fetches.Set(from.payer, &listFetch{listKey(from), err})
	}
	return images, err
}

// RemoteAliases returns the shortest alias of each image on a simplestreams server that has this member's architecture, sorted by
// name. It reaches only the servers from which the requestor may download into the project.
func (s *Service) RemoteAliases(
	ctx context.Context, view *raftstore.View, project, server string, by *api.EventRequestor,
) ([]api.ImageAlias, error) {
	from := Source{ImageSource: state.ImageSource{Server: server, Protocol: protocolStreams, PublicOnly: view.IsLimited(by)}, payer: project}
	client, err := s.httpClient(view, project, from)
	if err != nil {
		return nil, err
	}
	defer client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()
	ctx = allowance.WithQueue(ctx, allowance.Queue{Length: MaxWaitingListings, Timeout: listingTimeout})
	images, err := s.listOf(ctx, client, from, true) // the cache may have a server that only another project can reach
	if err != nil {
		return nil, err
	}
	aliases := []api.ImageAlias{}
	for _, i := range images {
		if len(i.Aliases) > 0 && slices.Index(s.cfg.Architectures, i.Architecture) == 0 && len(aliases) < maxRemoteAliases {
			name := slices.MinFunc(i.Aliases, func(a, b string) int { return len(a) - len(b) })
			description := fmt.Sprintf("%.255s", i.Properties["description"])
			aliases = append(aliases, api.ImageAlias{Name: fmt.Sprintf("%.255s", name), Description: description})
		}
	}
	slices.SortFunc(aliases, func(a, b api.ImageAlias) int { return strings.Compare(a.Name, b.Name) })
	return aliases, nil
}

// streamed finds an image on a server that speaks simplestreams.
func (s *Service) streamed(ctx context.Context, client *http.Client, from Source, fresh bool) (*offer, error) {
	images, err := s.listOf(ctx, client, from, fresh)
	if err != nil {
		return nil, err
	}
	found, err := simplestreams.Find(images, from.Alias, s.cfg.Architectures)
	if err != nil {
		return nil, errStale{err}
	}
	o := &offer{fingerprint: found.Fingerprint, filename: path.Base(found.Files[0].Path), size: found.Size(), properties: found.Properties}
	for _, file := range found.Files {
		o.files = append(o.files, remoteFile{url: simplestreams.FileURL(from.Server, file.Path), sha256: file.SHA256, size: file.Size, label: "rootfs"})
	}
	if len(o.files) == 2 {
		o.files[0].label = metadataName
	}
	return o, nil
}
