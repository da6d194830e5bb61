package bolt

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"

	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/fdlimit"
)

const (
	// openFilesMax is the number of value files that are kept open, unless descriptors are scarce.
	openFilesMax = 512
	// descriptorWait is how long a read waits for a file descriptor if the process has none left.
	descriptorWait = 5 * time.Second
)

// errValueDamaged means that a value is lost, as opposed to being inaccessible to this process.
var errValueDamaged = errors.New("damaged value")

// valueFileCache reads value files through a bounded set of descriptors. It is safe for concurrent use.
type valueFileCache struct {
	storeDir durable.Dir // holds dir
	dir      string

	mu    sync.Mutex
	files map[fileID]*os.File
}

func newValueFileCache(storeDir durable.Dir, storePath string) *valueFileCache {
	return &valueFileCache{storeDir: storeDir, dir: storePath + ValueDirSuffix, files: map[fileID]*os.File{}}
}

// readValue reads and verifies the value of key. buf must have the size of the entry.
//
// Errors: errValueDamaged. Any other error, including a read error, is no evidence of damage.
func (c *valueFileCache) readValue(buf, key []byte, ref valueRef) ([]byte, error) {
	const pause = 10 * time.Millisecond
	for waited := time.Duration(0); ; {
		f, err := c.openFile(ref.file)
		if err == nil {
			_, err = f.ReadAt(buf, int64(ref.offset))
		}
		switch {
		case err == nil:
			if e, size, intact := decodeEntry(buf); intact && size == len(buf) && bytes.Equal(e.Key, key) {
				return e.Value, nil
			}
			err = errors.New("checksum mismatch")
		case errors.Is(err, fs.ErrClosed): // evicted by another reader
			continue
		case fdlimit.IsExhausted(err):
			waited += pause
			if waited > descriptorWait {
				return nil, err
			}
			c.closeAll()
			time.Sleep(pause)
			continue
		case durable.IsReadError(err):
			c.closeFile(ref.file) // a stale descriptor would keep failing after the drive has recovered
			return nil, err
		case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.ENOMEM):
			return nil, err
		}
		return nil, fmt.Errorf("%w at offset %d of %s: %v", errValueDamaged, ref.offset, ref.file.pathIn(c.dir), err)
	}
}

// openFile returns an open file, which may be closed at any time. os.File lets reads in progress finish.
func (c *valueFileCache) openFile(id fileID) (*os.File, error) {
	c.mu.Lock()
	f := c.files[id]
	c.mu.Unlock()
	if f != nil {
		return f, nil
	}
	f, err := c.storeDir.Open(id.pathIn(c.dir))
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked(id) // another reader may have opened it too
	limit := min(openFilesMax, fdlimit.Current()/8)
	for victim := range c.files { // in random order
		if len(c.files) < limit {
			break
		}
		c.closeLocked(victim)
	}
	c.files[id] = f
	return f, nil
}

func (c *valueFileCache) closeLocked(id fileID) {
	if f := c.files[id]; f != nil {
		f.Close()
		delete(c.files, id)
	}
}

func (c *valueFileCache) closeFile(id fileID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeLocked(id)
}

func (c *valueFileCache) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.files {
		c.closeLocked(id)
	}
}

// closeVanishedFiles closes the files that something else has deleted, and reports whether there were any. Their
// descriptors would otherwise hide the loss from reads and scrubs until the next restart.
func (c *valueFileCache) closeVanishedFiles() (found bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.files {
		if _, err := c.storeDir.Stat(id.pathIn(c.dir)); errors.Is(err, fs.ErrNotExist) {
			c.closeLocked(id)
			found = true
		}
	}
	return found
}

// removeFile deletes a value file that no reader needs. It ignores a missing file.
func (c *valueFileCache) removeFile(id fileID) error {
	c.closeFile(id)
	return c.storeDir.RemoveAll(id.pathIn(c.dir))
}
