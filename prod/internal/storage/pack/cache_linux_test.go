package pack

import (
	"os"
	"testing"

	"granary/sim/testtier"
)

// While memory is scarce, older content leaves the page cache after writes and after reads.
func TestContentLeavesPageCache(t *testing.T) {
	testtier.SkipSlow(t)
	const size, count = 1 << 20, 2 * cachedBytesMax >> 20
	isScarce := true
	cache := &CacheLimiter{IsMemoryScarce: func() bool { return isScarce }}
	f := &fixture{t: t, opts: Options{Dir: t.TempDir(), Cache: cache}}
	if !IsSupported(f.opts.Dir) {
		t.Skip("the file system may not be able to evict pages")
	}
	f.crash()

	// The kernel may evict any page by itself, and may keep one that is busy, so only some eviction is required.
	expectEviction := func(after string) {
		file, err := os.Open(f.packPaths()[0])
		f.must(err)
		defer file.Close()
		if isCached(file, 0, count/2*size) {
			t.Errorf("all old content is cached after %s", after)
		}
	}
	for n := range count {
		f.write(testHash(n), make([]byte, size))
	}
	expectEviction("writes")
	for n := range count {
		f.read(testHash(n))
	}
	expectEviction("reads")

	isScarce = false
	oldest := cache.recent[0]
	f.read(testHash(0))
	if cache.recent[0] != oldest {
		t.Error("content was evicted although there is enough memory")
	}
}
