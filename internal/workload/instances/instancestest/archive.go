package instancestest

import (
	"archive/tar"
	"context"
	"io"

	"incusd/api"
	"incusd/internal/host/storage"
)

// NativeFormat says that no pool has one.
func (*Host) NativeFormat(storage.Pool) storage.NativeFormat { return storage.NativeFormat{} }

// SendNative fails with api.NotImplemented.
func (*Host) SendNative(context.Context, storage.Pool, storage.Volume, []storage.NamedSnapshot, []byte, func(), *tar.Writer) error {
	return api.NotImplemented
}

// ReceiveNative fails with api.NotImplemented.
func (*Host) ReceiveNative(
	context.Context, storage.Pool, storage.Volume, []storage.NamedSnapshot, storage.TarReader, map[int]storage.Filler,
) error {
	return api.NotImplemented
}

// CreateBlockVolume fails with api.NotImplemented.
func (*Host) CreateBlockVolume(context.Context, storage.Pool, storage.Volume, int64, io.Reader) error {
	return api.NotImplemented
}
