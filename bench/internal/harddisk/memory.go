//go:build linux

package harddisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"granary/bench/internal/harness"
)

// memoryGroup is a control group that limits the memory of a node, including its page cache.
type memoryGroup struct {
	dir, limitFile, usageFile string
	cacheBytes                atomic.Int64 // if not 0, the limit follows the anonymous memory at this distance
	peakAnonymous             atomic.Int64 // in bytes

	stop    context.CancelFunc
	watcher sync.WaitGroup
}

const version1LimitFile = "memory.limit_in_bytes"

var (
	version1Pattern  = regexp.MustCompile(`:memory:(.*)`)
	anonymousPattern = regexp.MustCompile(`(?m)^(?:rss|anon) (\d+)`)
	cachePattern     = regexp.MustCompile(`(?m)^(?:cache|file) (\d+)`)
)

// newMemoryGroup creates a group without a limit.
func newMemoryGroup(ctx context.Context) (*memoryGroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	// Version 2 allows no limits below a group that has processes, as ours does.
	g, parent := &memoryGroup{limitFile: "memory.max", usageFile: "memory.current"}, "/sys/fs/cgroup"
	if match := version1Pattern.FindSubmatch(own); match != nil {
		g.limitFile, g.usageFile = version1LimitFile, "memory.usage_in_bytes"
		parent = filepath.Join(parent, "memory", string(match[1]))
	}
	if g.dir, err = os.MkdirTemp(parent, "granary-bench"); err != nil {
		return nil, fmt.Errorf("create a control group: %w", err)
	}

	ctx, g.stop = context.WithCancel(ctx)
	g.watcher.Go(func() {
		for harness.Sleep(ctx, 100*time.Millisecond) == nil {
			_ = g.followAnonymousMemory() // the kernel refuses a lower limit while too many pages are dirty
		}
	})
	return g, nil
}

// readStatistic returns the bytes that a pattern captures in the group's statistics.
func (g *memoryGroup) readStatistic(pattern *regexp.Regexp) (int64, error) {
	stat, err := os.ReadFile(filepath.Join(g.dir, "memory.stat"))
	match := pattern.FindSubmatch(stat)
	if match == nil {
		return 0, errors.Join(fmt.Errorf("%s has no memory controller", g.dir), err)
	}
	return strconv.ParseInt(string(match[1]), 10, 64)
}

func (g *memoryGroup) followAnonymousMemory() error {
	anonymous, err := g.readStatistic(anonymousPattern)
	if err != nil {
		return err
	}
	g.peakAnonymous.Store(max(g.peakAnonymous.Load(), anonymous))
	if cache := g.cacheBytes.Load(); cache > 0 {
		return g.limitTotal(anonymous + cache)
	}
	return nil
}

func (g *memoryGroup) limitTotal(bytes int64) error {
	return os.WriteFile(filepath.Join(g.dir, g.limitFile), strconv.AppendInt(nil, bytes, 10), 0)
}

// limitCache limits the memory other than the heap. A fixed total cannot give a node a cache that is smaller than the
// variation of its heap.
func (g *memoryGroup) limitCache(bytes int64) error {
	// A heap can grow by more than the cache between two adjustments of the limit. The node should then wait for the
	// next one, instead of being killed. Only version 1 of control groups offers that choice.
	if g.limitFile == version1LimitFile {
		if err := os.WriteFile(filepath.Join(g.dir, "memory.oom_control"), []byte("1"), 0); err != nil {
			return err
		}
	}
	g.cacheBytes.Store(bytes)
	return g.followAnonymousMemory()
}

// keepCached reads those pages of a file that are cached, every few seconds until stop is called. Some virtual machines
// drop pages that have been idle for a minute, which would leave a node a fraction of its memory. It does nothing while
// the group is nearly full, because the kernel must then choose which pages to evict.
func (g *memoryGroup) keepCached(ctx context.Context, path string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var task sync.WaitGroup
	task.Go(func() {
		for harness.Sleep(ctx, 10*time.Second) == nil {
			if g.readBytes(g.usageFile) < g.readBytes(g.limitFile)/10*9 {
				_ = touchCachedPages(path) // a failure shows in the reported use of memory
			}
		}
	})
	return func() {
		cancel()
		task.Wait()
	}
}

// readBytes returns the number in one of the group's files, or 0 if it has none.
func (g *memoryGroup) readBytes(file string) (n int64) {
	text, _ := os.ReadFile(filepath.Join(g.dir, file))
	_, _ = fmt.Sscan(string(text), &n)
	return n
}

func touchCachedPages(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err := errors.Join(err, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_RANDOM)); err != nil {
		return err
	}
	mapping, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	defer unix.Munmap(mapping)

	// Few pages are looked up at a time, or the node could evict many before they are read.
	var isCached [64]byte
	pageSize, buffer := os.Getpagesize(), make([]byte, 1)
	for at, step := 0, len(isCached)*pageSize; at+step <= len(mapping); at += step {
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapping[at])), uintptr(step),
			uintptr(unsafe.Pointer(&isCached)))
		if errno != 0 {
			return errno
		}
		for i, flags := range isCached {
			if flags&1 == 0 {
				continue
			}
			if _, err := f.ReadAt(buffer, int64(at+i*pageSize)); err != nil {
				return err
			}
		}
	}
	return nil
}

// close removes the group, whose processes must have exited.
func (g *memoryGroup) close() error {
	g.stop()
	g.watcher.Wait()
	return os.Remove(g.dir)
}
