package runtime

import (
	"errors"
	"io/fs"
	"os"
)

// Names lists the containers that have been started here, and were not removed since.
func (r *Runtime) Names() ([]string, error) {
	dirs, err := os.ReadDir(r.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var all []string
	for _, dir := range dirs {
		if dir.IsDir() && checkName(dir.Name()) == nil {
			all = append(all, dir.Name())
		}
	}
	return all, err
}
