package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"granary/core/rt"
)

const (
	// heapGrowthMin is the minimum heap growth allowed between two garbage collections, in bytes.
	heapGrowthMin = 16 << 20
	// goHeapMin is Go's minimum heap goal at GOGC=100, in bytes. It scales with GOGC.
	goHeapMin = 4 << 20
	// A node is idle if it allocates less than idleBytes per idleInterval.
	idleInterval = 5 * time.Second
	idleBytes    = 4 << 20
	// backgroundBytes covers the allocations of periodic tasks per idleInterval. They are left to the collection that
	// Go runs every two minutes.
	backgroundBytes = 512 << 10
	// idleSpareBytes is the amount of unused memory that an idle node retains.
	idleSpareBytes = 1 << 20
)

// Start adapts the garbage collector's target to the heap size. With Go's default, a small heap is collected
// many times per second under load, and a large one doubles. Setting GOGC disables the tuning.
func Start(env rt.Env) {
	if os.Getenv("GOGC") != "" {
		return
	}
	percent := 100
	type cycle struct{ _ [16]byte }
	var collected func(*cycle)
	collected = func(*cycle) {
		if now := gcPercent(readRuntimeByteMetric("/gc/heap/live"),
			readRuntimeByteMetric("/gc/scan/total")); now != percent {
			percent = now
			debug.SetGCPercent(now)
		}
		runtime.SetFinalizer(&cycle{}, collected)
	}
	collected(nil)
	go releaseMemoryWhenIdle(env)
}

// gcPercent returns the GOGC value for a heap with the given live and scanned bytes. The allowed growth is
// proportional to the scanned bytes, which exclude buffers, because they determine the cost of a collection.
func gcPercent(live, scanned uint64) int {
	return int(max(10, 100*max(heapGrowthMin, scanned/2)/max(live, goHeapMin)))
}

// releaseMemoryWhenIdle returns garbage and pooled buffers to the system when the node becomes idle.
func releaseMemoryWhenIdle(env rt.Env) {
	var tracker workTracker
	for env.Sleep(env.Background(), rt.UntilTick(env, idleInterval)) == nil {
		if tracker.isReleaseDue(readRuntimeByteMetric("/gc/heap/allocs"), readRuntimeByteMetric("/gc/heap/live")) {
			runtime.GC() // emptying a sync.Pool takes two collections
			debug.FreeOSMemory()
		}
	}
}

// workTracker infers from allocations that a node has finished some work.
type workTracker struct {
	allocated uint64 // total bytes at the last call
	work      uint64 // bytes allocated since the last release, in intervals with more than backgroundBytes
}

// isReleaseDue is called once per idleInterval, with the total of allocated bytes and the size of the live heap.
func (w *workTracker) isReleaseDue(allocated, live uint64) bool {
	recent := allocated - w.allocated
	w.allocated = allocated
	if recent > backgroundBytes {
		w.work += recent
	}
	if recent >= idleBytes || w.work <= max(idleSpareBytes, live/4) {
		return false
	}
	w.work = 0
	return true
}

func readRuntimeByteMetric(metric string) uint64 {
	sample := []metrics.Sample{{Name: metric + ":bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
