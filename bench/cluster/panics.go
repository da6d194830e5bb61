package cluster

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"granary/sim/paniclog"
)

// logs holds the log of every process that this program has started. The files stay open, so that they can be read
// after a scenario has removed its directory.
var logs struct {
	sync.Mutex
	files []*os.File
}

// OpenLog opens the file to which a process appends its output, and registers it for CheckPanics. A node that is
// restarted gets the same file. The caller must not close it.
func OpenLog(path string) (*os.File, error) {
	logs.Lock()
	defer logs.Unlock()
	if wanted, err := os.Stat(path); err == nil {
		for _, f := range logs.files {
			if info, err := f.Stat(); err == nil && os.SameFile(info, wanted) {
				return f, nil
			}
		}
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err == nil {
		logs.files = append(logs.files, f)
	}
	return f, err
}

// CheckPanics returns an error if any process that this program has started has logged a panic. Every program that
// starts nodes calls it before it reports success.
func CheckPanics() error { return checkLogs("") }

// CheckPanicsIn is like CheckPanics, but only for the logs below a directory, which may have been removed.
func CheckPanicsIn(dir string) error {
	return checkLogs(filepath.Clean(dir) + string(filepath.Separator))
}

func checkLogs(pathPrefix string) error {
	logs.Lock()
	defer logs.Unlock()
	var errs []error
	for _, f := range logs.files {
		if !strings.HasPrefix(f.Name(), pathPrefix) {
			continue
		}
		output, err := io.ReadAll(io.NewSectionReader(f, 0, math.MaxInt64))
		if err = errors.Join(err, paniclog.Check(string(output))); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", f.Name(), err))
		}
	}
	return errors.Join(errs...)
}
