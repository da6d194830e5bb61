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

	"granary/bench/internal/harness"
)

// memoryGroup is a control group that limits the memory of a node, including its page cache.
type memoryGroup struct {
	dir, limitFile string
	cacheBytes     atomic.Int64 // if not 0, the limit follows the anonymous memory at this distance
	peakAnonymous  atomic.Int64 // in bytes

	stop    context.CancelFunc
	watcher sync.WaitGroup
}

var (
	version1Pattern  = regexp.MustCompile(`:memory:(.*)`)
	anonymousPattern = regexp.MustCompile(`(?m)^(?:rss|anon) (\d+)`)
)

// newMemoryGroup creates a group without a limit.
func newMemoryGroup(ctx context.Context) (*memoryGroup, error) {
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return nil, err
	}
	// Version 2 allows no limits below a group that has processes, as ours does.
	g, parent := &memoryGroup{limitFile: "memory.max"}, "/sys/fs/cgroup"
	if match := version1Pattern.FindSubmatch(own); match != nil {
		g.limitFile, parent = "memory.limit_in_bytes", filepath.Join(parent, "memory", string(match[1]))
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

func (g *memoryGroup) followAnonymousMemory() error {
	stat, err := os.ReadFile(filepath.Join(g.dir, "memory.stat"))
	match := anonymousPattern.FindSubmatch(stat)
	if match == nil {
		return errors.Join(fmt.Errorf("%s has no memory controller", g.dir), err)
	}
	anonymous, _ := strconv.ParseInt(string(match[1]), 10, 64)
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
	g.cacheBytes.Store(bytes)
	return g.followAnonymousMemory()
}

// close removes the group, whose processes must have exited.
func (g *memoryGroup) close() error {
	g.stop()
	g.watcher.Wait()
	return os.Remove(g.dir)
}
