package daemon

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

const (
	// garbageMin is how much any heap may grow between two collections, in bytes.
	garbageMin = 16 << 20
	// goHeapMin is the least goal that Go gives the heap at GOGC=100, in bytes. It grows with GOGC.
	goHeapMin = 4 << 20
	// A node is idle if it allocates less than idleBytes in idleTime.
	idleTime  = 5 * time.Second
	idleBytes = 4 << 20
	// idleSpare is how much unused memory an idle node keeps, in bytes.
	idleSpare = 1 << 20
)

// tuneGarbage sets the pace of Go's garbage collector. By default a small heap is collected many times a
// second under load, and a large one doubles. GOGC in the environment overrides it.
func tuneGarbage(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	percent := 100
	type cycle struct{ _ [16]byte }
	var collected func(*cycle)
	collected = func(*cycle) {
		if now := growth(runtimeBytes("/gc/heap/live"), runtimeBytes("/gc/scan/total")); now != percent {
			percent = now
			debug.SetGCPercent(now)
		}
		runtime.SetFinalizer(&cycle{}, collected)
	}
	collected(nil)
	go shrinkWhenIdle(ctx)
}

// growth returns by how many percent a heap with this many live bytes may grow until the next collection.
// The cost of a collection follows the scanned bytes, to which buffers do not belong. So does the growth.
func growth(live, scanned uint64) int {
	return int(max(10, 100*max(garbageMin, scanned/2)/max(live, goHeapMin)))
}

// shrinkWhenIdle returns garbage and pooled buffers to the system while the node is idle.
func shrinkWhenIdle(ctx context.Context) {
	tick := time.NewTicker(idleTime)
	defer tick.Stop()
	var before, shrunk uint64 // bytes allocated until the last tick, and until the last shrinking
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now := runtimeBytes("/gc/heap/allocs")
		if now-before < idleBytes && now-shrunk > max(idleSpare, runtimeBytes("/gc/heap/live")/4) {
			runtime.GC() // pools are empty after two collections
			debug.FreeOSMemory()
			shrunk = now
		}
		before = now
	}
}

func runtimeBytes(metric string) uint64 {
	sample := []metrics.Sample{{Name: metric + ":bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
