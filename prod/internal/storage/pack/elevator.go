package pack

import (
	"context"
	"slices"
	"sort"
	"sync"
)

const (
	// readAheadSize is how far a sequential read on a hard disk reads ahead, so that the disk has work between two
	// turns.
	readAheadSize = 1 << 20
	// nearPages is the distance up to which a read counts as continuing another.
	nearPages = 2 << 20 / PageSize
	// gapReadsMax is the largest gap within a run, as a multiple of the length of the read that follows it. A download
	// requests 16 blocks at a time, which were stored only roughly in order, and perhaps among other blocks.
	gapReadsMax = 32
	// runPagesMax is how much may be read sequentially while reads elsewhere wait. It takes about 30 ms.
	runPagesMax = 4 << 20 / PageSize
)

// elevator admits one read at a time, in ascending order of position, and starts again at the lowest. A sequential run
// is interrupted after runPagesMax, so that a small read waits for that much of each large one, and no more.
type elevator struct {
	mu       sync.Mutex
	isBusy   bool
	waiting  []*turn // sorted by position
	from, to int64   // the pages of the last read
	run      int64   // pages read in the current run
}

type turn struct {
	from, to int64
	admitted chan bool // receives whether the read is sequential
}

// extendsRun reports whether a read is close enough to the end of a run to count as a part of it.
func (t *turn) extendsRun(end int64) bool {
	return t.from <= end+max(nearPages, gapReadsMax*(t.to-t.from))
}

// enter waits for the turn of a read, and reports whether it continues the previous one. Unless it fails, the caller
// must call leave.
func (e *elevator) enter(ctx context.Context, position, pages int64) (isSequential bool, err error) {
	t := e.enqueue(position, pages)
	select {
	case isSequential = <-t.admitted:
		return isSequential, nil
	case <-ctx.Done():
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	if i := slices.Index(e.waiting, t); i >= 0 {
		e.waiting = slices.Delete(e.waiting, i, i+1)
	} else {
		e.admitNextLocked()
	}
	return false, ctx.Err()
}

func (e *elevator) enqueue(position, pages int64) *turn {
	t := &turn{from: position, to: position + pages, admitted: make(chan bool, 1)}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.waiting = slices.Insert(e.waiting, e.searchLocked(position+1), t)
	if !e.isBusy {
		e.admitNextLocked()
	}
	return t
}

func (e *elevator) leave() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.admitNextLocked()
}

// searchLocked returns the index of the first waiting read at or after a position.
func (e *elevator) searchLocked(position int64) int {
	return sort.Search(len(e.waiting), func(i int) bool { return e.waiting[i].from >= position })
}

func (e *elevator) admitNextLocked() {
	e.isBusy = len(e.waiting) > 0
	if !e.isBusy {
		return
	}
	i := e.searchLocked(e.from)
	if e.run >= runPagesMax {
		// Skip the rest of the run, including its gaps. If a download were interrupted for its own later blocks, its
		// two halves would keep interrupting each other.
		for end := e.to; i < len(e.waiting) && e.waiting[i].extendsRun(end); i++ {
			end = e.waiting[i].to
		}
	}
	i %= len(e.waiting)

	t := e.waiting[i]
	e.waiting = slices.Delete(e.waiting, i, i+1)
	isSequential := t.from >= e.from-nearPages && t.from <= e.to+nearPages
	if t.from < e.from-nearPages || !t.extendsRun(e.to) {
		e.run = 0
	}
	e.from = t.from
	e.to = t.to
	e.run = e.run + t.to - t.from
	t.admitted <- isSequential
}
