package gctune

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// heapGrowthMin is the minimum heap growth allowed between two garbage collections, in bytes.
	heapGrowthMin = 16 << 20
	// goHeapMin is Go's minimum heap goal at GOGC=100, in bytes. It scales with GOGC.
	goHeapMin = 4 << 20
	// A node is idle if it allocates less than idleBytes per idleInterval.
	idleInterval = 5 * time.Second
	idleBytes    = 4 << 20
	// idleSpareBytes is the amount of unused memory that an idle node retains.
	idleSpareBytes = 1 << 20
)

// Start adapts the garbage collector's target to the heap size. With Go's default, a small heap is collected
// many times per second under load, and a large one doubles. Setting GOGC disables the tuning.
func Start(ctx context.Context) {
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
	go releaseMemoryWhenIdle(ctx)
}

// gcPercent returns the GOGC value for a heap with the given live and scanned bytes. The allowed growth is
// proportional to the scanned bytes, which exclude buffers, because they determine the cost of a collection.
func gcPercent(live, scanned uint64) int {
	return int(max(10, 100*max(heapGrowthMin, scanned/2)/max(live, goHeapMin)))
}

// releaseMemoryWhenIdle returns garbage and pooled buffers to the system while the node is idle.
func releaseMemoryWhenIdle(ctx context.Context) {
	tick := time.NewTicker(idleInterval)
	defer tick.Stop()
	var before, shrunk uint64 // total bytes allocated at the last tick and at the last shrink
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := readRuntimeByteMetric("/gc/heap/allocs")
		if now-before < idleBytes && now-shrunk > max(idleSpareBytes, readRuntimeByteMetric("/gc/heap/live")/4) {
			runtime.GC() // emptying a sync.Pool takes two collections
			debug.FreeOSMemory()
			shrunk = now
		}
		before = now
	}
}

func readRuntimeByteMetric(metric string) uint64 {
	sample := []metrics.Sample{{Name: metric + ":bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
