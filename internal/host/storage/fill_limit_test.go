package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"incusd/api"
	"incusd/internal/base/durable/reserve"
	"incusd/internal/host/archive"
)

// announcingFiller creates up to count files of one MiB with write, and counts them in written.
func announcingFiller(count int, written *int, write func(path string) error) Filler {
	return func(ctx context.Context, dir string) error {
		for *written = 0; *written < count; *written++ {
			err := write(filepath.Join(dir, fmt.Sprint(*written)))
			if archive.IsFull(err) {
				return api.Errorf(api.DiskFull, "%v", err)
			}
			if err := cmp.Or(err, reserve.FromContext(ctx).Spend(mebibyte)); err != nil {
				return err
			}
		}
		return nil
	}
}

func TestConformanceFillIsStoppedAtTheSize(t *testing.T) {
	withRealPools(t, func(t *testing.T, m *Manager, p Pool) {
		v := Volume{ID: "v", Project: "default", Name: "v", Config: map[string]string{"size": "16MiB"}, FillLimit: LimitAlways}
		var written int
		random := func(path string) error { return writeRandom(path, 1) }
		err := m.CreateVolume(t.Context(), p, v, announcingFiller(60, &written, random))
		if !errors.Is(err, ErrSizeExceeded) || written > 18 {
			t.Errorf("after %d MiB: %v", written, err)
		}
		requireEmptyPool(t, m, p)

		unannounced := func(_ context.Context, dir string) error { return writeRandom(dir+"/file", 17) }
		if err := m.CreateVolume(t.Context(), p, v, unannounced); !errors.Is(err, ErrSizeExceeded) && !errors.Is(err, api.DiskFull) {
			t.Errorf("data that were not announced: %v", err)
		}

		holesAndLinks := func(path string) error {
			if first := filepath.Join(filepath.Dir(path), "0"); path != first {
				return os.Link(first, path)
			}
			return errors.Join(writeRandom(path, 4), os.Truncate(path, gibibyte))
		}
		must(t, m.CreateVolume(t.Context(), p, v, announcingFiller(30, &written, holesAndLinks)))
		must(t, deleteAll(m, p))
	})
}

func TestFillLimitCountsCompressedDataAndNestedSubvolumes(t *testing.T) {
	withPools(t, []string{"btrfs"}, func(t *testing.T, m *Manager, p Pool) {
		config := map[string]string{"size": "8MiB", compressionKey: "zstd"}
		v := Volume{ID: "v", Project: "default", Name: "v", Config: config, FillLimit: LimitLikePool}
		var written int
		inSubvolume := func(path string) error {
			return errors.Join(CreateSubvolumes(filepath.Dir(path), []string{filepath.Base(path)}), writeRandom(path+"/file", 1))
		}
		err := m.CreateVolume(t.Context(), p, v, announcingFiller(40, &written, inSubvolume))
		if !errors.Is(err, ErrSizeExceeded) || written > 10 {
			t.Errorf("after %d MiB: %v", written, err)
		}
		text := func(path string) error { return os.WriteFile(path, bytes.Repeat([]byte("text"), mebibyte/4), 0o600) }
		must(t, m.CreateVolume(t.Context(), p, v, announcingFiller(30, &written, text)))
	})
}

func TestPoolThatIgnoresSizesLimitsAFillOnlyOnRequest(t *testing.T) {
	withPools(t, []string{"dir"}, func(t *testing.T, m *Manager, p Pool) {
		v := Volume{ID: "v", Project: "default", Name: "v", Config: map[string]string{"size": "1MiB"}, FillLimit: LimitLikePool}
		must(t, m.CreateVolume(t.Context(), p, v, announcingFiller(4, new(int), func(path string) error { return writeRandom(path, 1) })))
	})
}

func TestFillThatAnnouncesNothingIsMeasuredEverySecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meter := &fillMeter{size: 5 * mebibyte, measuredAt: time.Now(), usage: func() (int64, error) { return 6 * mebibyte, nil }}
		must(t, meter.spend(0))
		time.Sleep(time.Second)
		if err := meter.spend(0); !errors.Is(err, ErrSizeExceeded) {
			t.Errorf("a volume full of inodes: %v", err)
		}
	})
}
