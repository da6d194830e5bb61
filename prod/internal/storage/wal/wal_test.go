package wal

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"pgregory.net/rapid"

	"granary/prod/internal/system/durable"
	"granary/sim/testtier"
)

// create returns an empty log in a folder of the test.
func create(t testing.TB, id uint64) (path string, l *Log) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "store")
	l, err := Create(durable.Dir{}, path, id, true)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return path, l
}

func add(t testing.TB, l *Log, records ...string) {
	t.Helper()
	for _, r := range records {
		if err := l.Append(func(b []byte) []byte { return append(b, r...) }); err != nil {
			t.Fatal(err)
		}
	}
}

func replay(path string, id, applied uint64) (all string, err error) {
	var list []string
	_, err = Replay(durable.Dir{}, path, id, applied, func(_ uint64, r []byte) error {
		list = append(list, string(r))
		return nil
	})
	return strings.Join(list, " "), err
}

// TestReplayReturnsAllRecords checks that Replay returns all unapplied records in order, from one or two
// segments (rule 1).
func TestReplayReturnsAllRecords(t *testing.T) {
	path, l := create(t, 7)
	want := func(applied uint64, want string) {
		t.Helper()
		if got, err := replay(path, 7, applied); err != nil || got != want {
			t.Errorf("after segment %d: %q, %v, want %q", applied, got, err, want)
		}
	}
	want(0, "")
	add(t, l, "a", "bcdef")
	want(0, "a bcdef")
	l.Rotate()
	want(0, "a bcdef")
	add(t, l, "g")
	want(0, "a bcdef g")
	want(1, "g")
	l.Rotate()
	add(t, l, "h")
	want(1, "g h")
	want(2, "h")
	want(3, "")
	if got, err := replay(path+"absent", 7, 0); err != nil || got != "" {
		t.Errorf("without files: %q, %v", got, err)
	}
}

// TestOnlyLastRecordMayBeTorn checks that a torn last record is dropped without affecting earlier ones, and
// that corruption of an earlier record is an error (rule 2).
func TestOnlyLastRecordMayBeTorn(t *testing.T) {
	path, l := create(t, 7)
	add(t, l, "first", "second")
	_, before := l.CurrentSegment()
	add(t, l, strings.Repeat("third", 8))
	_, after := l.CurrentSegment()
	file := segmentPath(path, 1)
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	change := func(at int64) {
		t.Helper()
		b := bytes.Clone(whole)
		b[at] ^= 1
		if err := os.WriteFile(file, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for at := before; at < after; at++ {
		change(at)
		if got, err := replay(path, 7, 0); err != nil || got != "first second" {
			t.Fatalf("byte %d of the last record is damaged: %q, %v", at-before, got, err)
		}
	}
	for at := range before {
		change(at)
		got, err := replay(path, 7, 0)
		if !errors.Is(err, ErrDamaged) && !strings.HasPrefix(got, "first second third") { // padding
			t.Fatalf("byte %d is damaged: %q, %v", at, got, err)
		}
	}
	if err := os.WriteFile(file, slices.Concat(whole[:before-align], make([]byte, 512)), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := replay(path, 7, 0); err != nil || got != "first" {
		t.Errorf("the last two records are lost, which cannot be detected: %q, %v", got, err)
	}
	if err := os.WriteFile(file, whole, 0o600); err != nil {
		t.Fatal(err)
	}
	l.Rotate()
	add(t, l, "fourth")
	change(before + headerSize)
	if _, err := replay(path, 7, 0); !errors.Is(err, ErrDamaged) {
		t.Errorf("the last record of a sealed segment is damaged: %v", err)
	}
	if err := os.Remove(file); err != nil {
		t.Fatal(err)
	}
	if _, err := replay(path, 7, 0); !errors.Is(err, ErrDamaged) {
		t.Errorf("a sealed segment is missing: %v", err)
	}
}

// TestStaleRecordsAreIgnored checks that Replay ignores records of another log and of an earlier segment in
// the same file (rule 3).
func TestStaleRecordsAreIgnored(t *testing.T) {
	path, l := create(t, 7)
	add(t, l, "a", "b", "c")
	l.Rotate()
	add(t, l, "d")
	l.Rotate()
	add(t, l, "e") // in the file that had a, b and c
	if got, err := replay(path, 7, 2); err != nil || got != "e" {
		t.Errorf("%q, %v", got, err)
	}
	if got, err := replay(path, 8, 0); err != nil || got != "" {
		t.Errorf("another log: %q, %v", got, err)
	}
	next, err := Create(durable.Dir{}, path, 8, true)
	if err != nil {
		t.Fatal(err)
	}
	defer next.Close()
	add(t, next, "z")
	if got, err := replay(path, 8, 0); err != nil || got != "z" {
		t.Errorf("the next log: %q, %v", got, err)
	}
}

// TestShortFirstRecord checks that a first record too short to hold the previous segment's length is reported
// as corruption.
func TestShortFirstRecord(t *testing.T) {
	path := filepath.Join(t.TempDir(), "store")
	short := segmentID{7, 2}.appendRecord(nil, 0, func(b []byte) []byte { return append(b, "short"...) })
	if err := os.WriteFile(segmentPath(path, 2), short, 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := replay(path, 7, 1); !errors.Is(err, ErrDamaged) {
		t.Errorf("%q, %v", got, err)
	}
}

// TestModel compares the log with an in-memory list of records, across rotations and restarts.
func TestModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp("", "wal")
		if err != nil {
			t.Fatal(err)
		}
		defer os.RemoveAll(dir)
		path := filepath.Join(dir, "store")
		l, err := Create(durable.Dir{}, path, 1, false)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		segments := [][]string{nil}
		for i := range rapid.IntRange(1, 50).Draw(t, "steps") {
			if rapid.IntRange(0, 5).Draw(t, "seal") == 0 && len(segments[len(segments)-1]) > 0 {
				l.Rotate()
				segments = append(segments, nil)
			}
			r := fmt.Sprint(i, strings.Repeat("x", rapid.IntRange(0, 3000).Draw(t, "length")))
			if err := l.Append(func(b []byte) []byte { return append(b, r...) }); err != nil {
				t.Fatal(err)
			}
			last := len(segments) - 1
			segments[last] = append(segments[last], r)
			if i%20 > 0 {
				continue
			}
			applied := max(0, last-rapid.IntRange(0, 1).Draw(t, "unapplied"))
			want := strings.Join(slices.Concat(segments[applied:]...), " ")
			if got, err := replay(path, 1, uint64(applied)); err != nil || got != want {
				t.Fatalf("%.100q, %v, want %.100q", got, err, want)
			}
		}
	})
}

// TestPowerCut checks that earlier records survive, whichever subset of an interrupted Append's pages reaches
// the disk.
func TestPowerCut(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 1))
		path, l := create(t, seed+1)
		l.sync = false // the test decides what is on the disk
		segments := [][]string{nil}
		for range r.IntN(30) {
			if r.IntN(4) == 0 {
				l.Rotate()
				segments = append(segments, nil)
			}
			record := strings.Repeat("y", 1+r.IntN(5)*r.IntN(6000))
			add(t, l, record)
			segments[len(segments)-1] = append(segments[len(segments)-1], record)
		}
		file := segmentPath(path, l.number)
		before, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		last := strings.Repeat("z", 1+r.IntN(30_000))
		add(t, l, last)
		after, err := os.ReadFile(file)
		if err == nil {
			err = os.WriteFile(file, cut(r, before, after), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		applied := max(0, len(segments)-2)
		want := strings.Join(slices.Concat(segments[applied:]...), " ")
		got, err := replay(path, l.log, uint64(applied))
		if err != nil || (got != want && got != strings.TrimSpace(want+" "+last)) {
			t.Fatalf("seed %d: %v; %d bytes, want %d, perhaps with %d more", seed, err, len(got), len(want), len(last))
		}
	}
}

// cut returns a file of which only some pages were written since before.
func cut(r *rand.Rand, before, after []byte) []byte {
	const page = 4096
	size := len(after)
	if r.IntN(3) == 0 {
		size = len(before)
	}
	b := make([]byte, size)
	copy(b, before)
	for at := 0; at < size; at += page {
		if r.IntN(2) == 0 {
			copy(b[at:min(at+page, size)], after[at:])
		}
	}
	return b
}

// A large record can be appended and replayed, and Remove deletes all files.
func TestLargeAndRemove(t *testing.T) {
	path, l := create(t, 7)
	large := strings.Repeat("0123456789", 300_000)
	add(t, l, large, "small")
	if got, err := replay(path, 7, 0); err != nil || got != large+" small" {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	for range 2 {
		if err := RemoveFiles(path); err != nil {
			t.Error(err)
		}
	}
	if left, _ := filepath.Glob(path + "*"); left != nil {
		t.Errorf("left: %v", left)
	}
}

// FuzzReplay: no file makes Replay panic, or return a record that was not written to it.
//
//fuzz:others
func FuzzReplay(f *testing.F) {
	s := segmentID{7, 1}
	two := s.appendRecord(s.appendRecord(nil, 0, func(b []byte) []byte { return append(b, "first"...) }), 0,
		func(b []byte) []byte { return append(b, "second"...) })
	f.Add(two)
	f.Add(two[:len(two)-5])
	f.Fuzz(func(t *testing.T, file []byte) {
		end, err := s.replayRecords(logFile{content: file}, 0, func(record []byte) error {
			if len(record) == 0 || !bytes.Contains(file, record) {
				t.Errorf("record %q", record)
			}
			return nil
		})
		if end < 0 || end > int64(len(file))+align || (err != nil && !errors.Is(err, ErrDamaged)) {
			t.Errorf("ends at %d of %d: %v", end, len(file), err)
		}
	})
}

func BenchmarkAppend(b *testing.B) {
	_, l := create(b, 1)
	record := make([]byte, 5000)
	for b.Loop() {
		if _, used := l.CurrentSegment(); used > 8<<20 {
			l.Rotate()
		}
		if err := l.Append(func(b []byte) []byte { return append(b, record...) }); err != nil {
			b.Fatal(err)
		}
	}
}

func TestOnlyWritesAreRepeated(t *testing.T) {
	path, l := create(t, 7)
	var limit syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_FSIZE, &limit)
	if err != nil || syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 500_000, Max: limit.Max}) != nil {
		t.Fatal("cannot limit the size of files")
	}
	defer syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit)
	calls := 0
	l.MakeRoom = func(error) bool {
		calls++
		return syscall.Setrlimit(syscall.RLIMIT_FSIZE, &limit) == nil
	}
	add(t, l, "a", "b")
	if got, err := replay(path, 7, 0); err != nil || got != "a b" {
		t.Errorf("replayed %q, %v", got, err)
	}

	defer durable.Intercept(func(durable.Op, func() error) error { return syscall.EDQUOT })()
	if err := l.Append(func(b []byte) []byte { return append(b, 'c') }); err == nil || calls != 1 {
		t.Errorf("a refused sync returned %v, after %d calls of MakeRoom", err, calls)
	}
}
