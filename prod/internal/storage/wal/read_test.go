package wal

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"granary/prod/internal/system/durable"
	"granary/sim/testtier"
)

// A failing drive may deliver a page only once. The summary must still agree with the records (rule 3).
func TestSummaryAgreesWithRecords(t *testing.T) {
	path, l := create(t, 7)
	add(t, l, "a")
	defer func() { readAt = (*os.File).ReadAt }()
	found, err := Replay(durable.Dir{}, path, 7, 0, func(uint64, []byte) error {
		readAt = func(f *os.File, b []byte, offset int64) (int, error) {
			if f.Name() == segmentPath(path, 1) {
				return 0, &os.PathError{Op: "read", Path: f.Name(), Err: syscall.EIO}
			}
			return f.ReadAt(b, offset)
		}
		return nil
	})
	if err != nil || found.Last != 1 || found.Foreign != nil {
		t.Errorf("last segment %d, foreign files %v: %v", found.Last, found.Foreign, err)
	}
}

// TestBadSector checks rule 4, and that only the records that touch the unreadable page are given up.
func TestBadSector(t *testing.T) {
	testtier.SkipSlow(t)
	rapid.Check(t, func(rt *rapid.T) {
		path, l := create(t, 7)
		l.sync = false
		defer l.RemoveFiles()
		defer l.Close()
		badSegment := rapid.Uint64Range(1, 2).Draw(rt, "segment")
		badPage := rapid.Int64Range(0, 5).Draw(rt, "page") * pageSize

		var all, readable []string
		isUnused := false
		for segment := uint64(1); segment <= 2; segment++ {
			for _, size := range rapid.SliceOfN(rapid.IntRange(0, 2*int(pageSize)), 1, 6).Draw(rt, "sizes") {
				record := fmt.Sprint(len(all), strings.Repeat("x", size))
				from := l.used
				add(t, l, record)
				all = append(all, record)
				if segment != badSegment || l.used <= badPage || from >= badPage+pageSize {
					readable = append(readable, record)
				}
			}
			isUnused = isUnused || (segment == badSegment && l.used+headerSize <= badPage)
			l.Rotate()
		}
		restore := FailReadsForTest(segmentPath(path, badSegment), badPage+512)
		defer restore()

		got, err := replay(path, 7, 0)
		if isUnused && (err != nil || got != strings.Join(all, " ")) {
			rt.Fatalf("the page is unused, but the replay is incomplete: %v", err)
		}
		if !isUnused && (!errors.Is(err, ErrUnreadable) || errors.Is(err, ErrDamaged)) {
			rt.Fatalf("the page may hold records, but the replay returns %v", err)
		}

		salvaged := 0
		if err := Salvage(path, 7, 0, func([]byte) { salvaged++ }); err == nil || salvaged != len(readable) {
			rt.Fatalf("salvaged %d of %d readable records: %v", salvaged, len(readable), err)
		}

		remains, err := ReadRemains(path, 7, 0)
		if err != nil || remains.HasGap == isUnused {
			rt.Fatalf("gap: %v, unused page: %v, error: %v", remains.HasGap, isUnused, err)
		}
		for i, record := range remains.Leading {
			if string(record) != all[i] {
				rt.Fatalf("leading record %d lies behind a gap", i)
			}
		}

		restore()
		if err := Rewrite(path, 7, 0, slices.Concat(remains.Leading, remains.Later)); err != nil {
			rt.Fatal(err)
		}
		if got, err := replay(path, 7, 0); err != nil || got != strings.Join(readable, " ") {
			rt.Fatalf("the rewritten log does not have exactly the readable records: %v", err)
		}
	})
}
