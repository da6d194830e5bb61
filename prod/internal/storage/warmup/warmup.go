// Package warmup reads a file into the page cache if random reads of it are slow.
//
// A memory-mapped B+tree is read one page at a time. A hard disk delivers about 120 scattered pages a second, but
// 35,000 in sequence, so reading the whole file is much faster than waiting for the pages that are needed.
//
// A Warmer does nothing until it is told of a slow read. It then times a few reads at random positions, which shows
// whether the disk is the cause, and not a long scan or a lack of CPU time. An SSD passes this probe even if nothing
// is cached. The file is read only if it fits into the memory that the machine and the container have to spare, which
// is known only on Linux.
//
// The kernel may evict pages again at any time. A pass is repeated only once the readers together have waited as long
// as the previous pass took, so a file that is seldom read causes few passes.
package warmup

import (
	"context"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// slowRead is the duration from which a read may have waited for a seek.
const slowRead = 2 * time.Millisecond

const (
	// A file is cold if slowProbesMin of probeCount reads are slow. That is about one page in a hundred, which matters
	// because one seek takes as long as several small writes.
	probeCount, slowProbesMin = 512, 4
	// A read that takes uncachedRead or longer has reached the disk. After fastMissesMax of those that were not slow,
	// the probe ends, because the disk needs no help.
	uncachedRead, fastMissesMax = 30 * time.Microsecond, 32
	// probeInterval is the least time between two probes.
	probeInterval = time.Second
	// tooLargeCredit is how long readers must have waited before a file that does not fit is probed again. Its reads
	// stay slow, and each probe adds seeks.
	tooLargeCredit = 30 * time.Second

	// A pass requests one window at a time. Other reads wait behind it, so it is normally small. But it also waits
	// behind them, so it grows as far as needed to reach passBytesPerSecond.
	windowBytesMin, windowBytesMax = 2 << 20, 16 << 20
	passBytesPerSecond             = 50e6
	// reportedPassMin is the duration of the shortest pass that is reported. An overloaded machine can delay enough
	// probes to make a cached file seem cold, and the pass then ends at once.
	reportedPassMin = 100 * time.Millisecond
)

// file is a file whose reads can be timed. Errors are not reported, since the file's real readers will meet them.
type file interface {
	// timeRead reads one byte, and returns how long that took.
	timeRead(offset int64) time.Duration
	// load reads a range into the page cache, and returns how long that took.
	load(offset, length int64) time.Duration
}

// Warmer watches one file. It is safe for concurrent use.
type Warmer struct {
	path     string
	onPass   func(bytes int64, took time.Duration)
	cold     atomic.Bool
	tooLarge atomic.Bool
	credit   atomic.Int64 // nanoseconds of the last pass that slow reads have yet to match
	wake     chan struct{}
	cancel   context.CancelFunc
	task     sync.WaitGroup
}

// Start returns a Warmer for the file at path, which it probes at once in the background. The file may be replaced at
// any time. onPass, unless nil, is called after the whole file has been read, if that took 100 ms or longer.
func Start(path string, onPass func(bytes int64, took time.Duration)) *Warmer {
	ctx, cancel := context.WithCancel(context.Background())
	w := &Warmer{path: path, onPass: onPass, wake: make(chan struct{}, 1), cancel: cancel}
	w.task.Go(func() { w.run(ctx) })
	return w
}

// ObserveRead reports how long some reads of the file took. It does not block.
func (w *Warmer) ObserveRead(took time.Duration) {
	if took >= slowRead && w.credit.Add(-int64(took)) <= 0 {
		select {
		case w.wake <- struct{}{}:
		default:
		}
	}
}

// IsCold reports whether the latest probe found the file cold, and it has not been read since.
func (w *Warmer) IsCold() bool { return w.cold.Load() }

// IsTooLarge reports whether the latest probe found the file cold, and too large for the memory.
func (w *Warmer) IsTooLarge() bool { return w.tooLarge.Load() }

// Stop ends the background work, and waits for the read in progress.
func (w *Warmer) Stop() {
	w.cancel()
	w.task.Wait()
}

func (w *Warmer) run(ctx context.Context) {
	for {
		if f, err := os.Open(w.path); err == nil {
			if info, err := f.Stat(); err == nil {
				w.warmIfCold(ctx, osFile{f}, info.Size(), SpareMemory)
			}
			f.Close()
		}

		select {
		case <-time.After(probeInterval):
		case <-ctx.Done():
			return
		}

		select {
		case <-w.wake:
		case <-ctx.Done():
			return
		}
	}
}

// warmIfCold probes a file and reads it if that helps.
func (w *Warmer) warmIfCold(ctx context.Context, f file, size int64, spareMemory func() int64) {
	cold := isCold(f, size)
	w.cold.Store(cold)
	tooLarge := cold && !Fits(size, spareMemory())
	w.tooLarge.Store(tooLarge)
	if tooLarge {
		w.credit.Store(int64(tooLargeCredit))
	}
	if !cold || tooLarge {
		return
	}

	var took time.Duration
	for offset, window := int64(0), int64(windowBytesMin); offset < size; {
		if ctx.Err() != nil {
			return
		}
		step := f.load(offset, min(window, size-offset))
		offset, took = offset+window, took+step
		window = min(max(int64(step.Seconds()*passBytesPerSecond), windowBytesMin), windowBytesMax)
	}

	w.cold.Store(false)

	// Reads that were slow during the pass are no reason for another one.
	w.credit.Store(int64(took))
	select {
	case <-w.wake:
	default:
	}
	if w.onPass != nil && took >= reportedPassMin {
		w.onPass(size, took)
	}
}

func isCold(f file, size int64) bool {
	slow, fastMisses := 0, 0
	for i := 0; i < probeCount && slow < slowProbesMin && fastMisses < fastMissesMax && size > 0; i++ {
		if took := f.timeRead(rand.Int64N(size)); took >= slowRead {
			slow++
		} else if took >= uncachedRead {
			fastMisses++
		}
	}
	return slow == slowProbesMin
}

// osFile implements file.
type osFile struct{ *os.File }

func (f osFile) timeRead(offset int64) time.Duration {
	began := time.Now()
	_, _ = f.ReadAt(make([]byte, 1), offset)
	return time.Since(began)
}

func (f osFile) load(offset, length int64) time.Duration {
	began := time.Now()
	Request(f.File, offset, length)
	f.timeRead(offset + length - 1) // waits for the last request
	return time.Since(began)
}
