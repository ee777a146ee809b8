package api

import (
	"net/http"
	"testing"

	"incusd/api"
)

func TestVolumeOfAProtectedInstanceIsNotRebuilt(t *testing.T) {
	const rebuild = "/1.0/storage-pools/local/volumes/custom/data/rebuild"
	b, _, _ := withAttachedVolume(t)
	b.send("PATCH", "/1.0/instances/c1", `{"config":{"security.protection.delete":"true"}}`, http.StatusOK)
	wantRefusal(t, b.do(request{method: "POST", path: rebuild, body: "{}"}), http.StatusBadRequest, api.InUse, "delete protection")
	b.send("PATCH", "/1.0/instances/c1", `{"config":{"security.protection.delete":"false"}}`, http.StatusOK)
	if op := b.through("POST", rebuild, "{}"); op.Err != "" {
		t.Error(op.Err)
	}
}
