package api

import (
	"errors"
	"fmt"
	"net"
	"testing"

	"github.com/pkg/sftp"

	"incusd/api"
)

func TestListingOfADirectoryEndsAtItsLimit(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	go func() { _ = sftp.NewRequestServer(far, sftp.InMemHandler()).Serve() }()
	replies := &limitedReplies{Reader: near}
	client, err := sftp.NewClientPipe(replies, near)
	for n := 0; n < 500 && err == nil; n++ {
		err = client.Mkdir(fmt.Sprint("/", n))
	}
	if err != nil {
		t.Fatal(err)
	}
	files := fileSession{client, replies}
	if names, err := files.list(t.Context(), "/", MaxListing); len(names) != 500 || err != nil {
		t.Errorf("%d names: %v", len(names), err)
	}
	limit := replies.read.Load() + 1000
	if _, err := files.list(t.Context(), "/", limit); !errors.Is(err, api.TooLarge) || replies.read.Load() > limit+20_000 {
		t.Errorf("%d bytes beyond the limit were read: %v", replies.read.Load()-limit, err)
	}
}
