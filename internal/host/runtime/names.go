package runtime

import (
	"errors"
	"io/fs"
	"os"

	"incusd/internal/base/collect"
)

// Names lists the containers that have been started here, and were not removed since.
func (r *Runtime) Names() ([]string, error) {
	dirs, err := os.ReadDir(r.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	containers := collect.Filter(dirs, func(dir os.DirEntry) bool { return dir.IsDir() && checkName(dir.Name()) == nil })
	return collect.Map(containers, os.DirEntry.Name), err
}
