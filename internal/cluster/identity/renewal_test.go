package identity

import (
	"errors"
	"testing"

	"incusd/api"
	"incusd/internal/controller"
	"incusd/internal/raftstore"
)

type unopenedStore struct{ controller.Store }

func (unopenedStore) Local() *raftstore.View { return raftstore.UnloadedView(nil) }

// The empty view does not show whether this server is a member, whose pending key must not be overwritten.
func TestCertificateIsNotReplacedBeforeTheDatabaseIsOpen(t *testing.T) {
	r := &Renewer{env: controller.Env{Store: unopenedStore{}}}
	if err := r.Replace(t.Context(), "", ""); !errors.Is(err, api.Unavailable) {
		t.Errorf("got %v", err)
	}
}
