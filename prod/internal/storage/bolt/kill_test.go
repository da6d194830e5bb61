package bolt

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// The updates of this test are numbered, and the content of each follows from its number. The store also holds the
// number of its last update, so any view, snapshot or crash image can be compared with an array.

const slotCount = 1500

// slots holds for each key the number of the update that wrote it, or 0 if it is absent.
type slots [slotCount]uint32

func slotKey(i int) []byte { return fmt.Appendf(nil, "r%05d%s", i, strings.Repeat("k", i*7%150)) }

// slotValue returns a value whose size is on either side of LargeValueBytes.
func slotValue(i int, update uint32) []byte {
	size := []int{0, 5, 60, 99, 100, 101, 300, 2000}[(uint32(i)*31+update)%8]
	unit := fmt.Appendf(nil, "%d/%d ", i, update)
	return bytes.Repeat(unit, size/len(unit)+1)[:size]
}

func lastUpdate(r kv.Reader) uint32 {
	n, _ := strconv.Atoi(string(r.Get([]byte("n"))))
	return uint32(n)
}

// apply makes the changes of an update in s, and also in w unless it is nil.
func (s *slots) apply(update uint32, w kv.Writer) {
	random := rand.New(rand.NewPCG(uint64(update), 1))
	if random.IntN(25) == 0 {
		from := random.IntN(slotCount)
		to := min(slotCount, from+random.IntN(slotCount))
		clear(s[from:to])
		if w != nil {
			kv.DeleteRange(w, slotKey(from), slotKey(to))
		}
	}
	for range random.IntN(120) {
		i := random.IntN(slotCount)
		s[i] = update
		if random.IntN(6) == 0 {
			s[i] = 0
		}
		if w != nil && s[i] == 0 {
			w.Delete(slotKey(i))
		} else if w != nil {
			w.Put(slotKey(i), slotValue(i, update))
		}
	}
	if w != nil {
		w.Put([]byte("n"), fmt.Append(nil, update))
	}
}

func slotsAfter(update uint32) *slots {
	s := new(slots)
	for n := range update {
		s.apply(n+1, nil)
	}
	return s
}

// compare checks a range of keys with scans in both directions, and a sample of them with lookups.
func (s *slots) compare(r kv.Reader, from, to int) error {
	var want, up, down []string
	for i := from; i < to; i++ {
		if s[i] != 0 {
			want = append(want, string(slotKey(i))+string(slotValue(i, s[i])))
		}
	}
	for i := from; i < to; i += 16 {
		got := r.Get(slotKey(i))
		if (got != nil) != (s[i] != 0) || (got != nil && !bytes.Equal(got, slotValue(i, s[i]))) {
			return fmt.Errorf("key %d has %.20q, want the value of update %d", i, got, s[i])
		}
	}

	r.Ascend(slotKey(from), slotKey(to), func(k, v []byte) bool { up = append(up, string(k)+string(v)); return true })
	r.Descend(slotKey(from), slotKey(to), func(k, v []byte) bool {
		down = append(down, string(k)+string(v))
		return true
	})
	slices.Reverse(down)
	if !slices.Equal(up, want) || !slices.Equal(down, want) {
		return fmt.Errorf("keys %d to %d differ: %d ascending, %d descending, want %d", from, to, len(up), len(down),
			len(want))
	}
	return nil
}

// randomOptions returns options for the store at path, whose name selects encryption.
func randomOptions(path string) Options {
	o := DefaultOptions()
	o.FirstRowKey = []byte("r")
	o.LargeValueBytes = 100
	o.CheckpointBytes = 16000 << rand.IntN(5)
	o.SlowDisk, o.VerifyBytes = rand.IntN(2) == 0, rand.Int64N(2)<<30
	if rand.IntN(2) == 0 {
		o.FreeSpace = func() (int64, int64) { return []int64{0, 1 << 20, 1 << 40}[rand.IntN(3)], 1 << 30 }
	}
	if rand.IntN(2) == 0 {
		o.SlowDisk = true
		o.SpareMemory = noSpareMemory
		o.CloseTimeout = rand.N(time.Millisecond)
	}
	if filepath.Base(path) == "encrypted" {
		o.Encryption = encryption.NewKey(make([]byte, encryption.SecretSize))
	}
	return o
}

const victimEnv = "GRANARY_BOLT_KILL_TEST"

// TestMain runs the test binary as a victim, to be killed by its parent, if victimEnv names a store.
func TestMain(m *testing.M) {
	if path := os.Getenv(victimEnv); path != "" {
		runVictim(path)
		return
	}
	os.Exit(m.Run())
}

// victim commits, reads, compacts and takes snapshots concurrently. It reports each event in a line with a word and
// a number. Its tasks pace themselves by the number of acknowledged updates.
type victim struct {
	store   *Store
	history sync.Map // from the number of an update to the *slots after it

	mu       sync.Mutex
	advanced sync.Cond
	acked    uint32 // the highest acknowledged update
	closeAt  uint32 // the update after which the store is closed
}

func exitIfFailed(err error) {
	if err != nil && !errors.Is(err, kv.ErrClosed) && !errors.Is(err, ErrNoRoom) {
		fmt.Fprintln(os.Stderr, "victim:", err)
		os.Exit(1)
	}
}

func runVictim(path string) {
	// Reporting the syncs lets the parent strike within Open, Close and checkpoints. A killed process needs none.
	durable.Intercept(func(op durable.Op, perform func() error) error {
		fmt.Println("sync 0")
		if op.Kind == durable.AtomicCommit {
			return perform()
		}
		return nil
	})
	store, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), path, randomOptions(path))
	exitIfFailed(err)
	v := &victim{store: store}
	v.advanced.L = &v.mu
	exitIfFailed(store.View(func(r kv.Reader) error { v.acked = lastUpdate(r); return nil }))
	v.history.Store(v.acked, slotsAfter(v.acked))
	v.closeAt = v.acked + 20 + rand.Uint32N(200)

	for _, task := range []func() error{v.update, v.update, v.update, v.compact, v.snapshot, v.splitCheckpoint,
		v.renewFilter, func() error { return v.view(1) }, func() error { return v.view(40) }} {
		go func() {
			for v.awaitUpdates(0) < v.closeAt {
				exitIfFailed(task())
			}
		}()
	}
	v.awaitUpdates(v.closeAt)
	exitIfFailed(store.Close())
	fmt.Println("closed 0")
}

// awaitUpdates waits for n more acknowledged updates or the end of the run, and returns the highest one.
func (v *victim) awaitUpdates(n uint32) uint32 {
	v.mu.Lock()
	defer v.mu.Unlock()
	for target := min(v.acked+n, v.closeAt); v.acked < target; {
		v.advanced.Wait()
	}
	return v.acked
}

func (v *victim) slotsAfter(update uint32) *slots {
	s, _ := v.history.Load(update)
	return s.(*slots)
}

// update commits the next update, or makes other changes and then refuses them.
func (v *victim) update() error {
	var n uint32
	refused := errors.New("refused")
	err := v.store.Update(context.Background(), func(w kv.Writer) error {
		n = lastUpdate(w) + 1
		next := *v.slotsAfter(n - 1)
		if rand.IntN(8) == 0 {
			next.apply(rand.Uint32(), w)
			return refused
		}
		next.apply(n, w)
		v.history.Store(n, &next)
		return nil
	})
	if errors.Is(err, refused) {
		return nil
	} else if err != nil {
		return err
	}

	fmt.Println("update", n)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.acked = max(v.acked, n)
	v.advanced.Broadcast()
	return nil
}

// view checks a view after holding it open for up to the given number of updates.
func (v *victim) view(updatesMax uint32) error {
	acked := v.awaitUpdates(0)
	return v.store.View(func(r kv.Reader) error {
		v.awaitUpdates(1 + rand.Uint32N(updatesMax))
		v.store.values.closeAll() // a cached descriptor would hide a premature removal
		n, from := lastUpdate(r), rand.IntN(slotCount)
		if n < acked {
			return fmt.Errorf("a view has update %d, but %d was acknowledged before it", n, acked)
		}
		fmt.Println("view", n)
		return v.slotsAfter(n).compare(r, from, min(slotCount, from+rand.IntN(300)))
	})
}

// splitCheckpoint gives the next checkpoint many transactions, as in a large store.
func (v *victim) splitCheckpoint() error {
	v.awaitUpdates(1)
	v.store.treeMu.Lock()
	defer v.store.treeMu.Unlock()
	v.store.batchSize = batchInitial
	return nil
}

// renewFilter builds a filter, which the views then use, and later compares it with the tree.
func (v *victim) renewFilter() error {
	err := v.store.Verify(context.Background(), VerifyOptions{CheckRecords: func(kv.Reader) error {
		v.awaitUpdates(rand.Uint32N(5))
		return nil
	}})
	if err != nil {
		return err
	}
	v.awaitUpdates(1 + rand.Uint32N(30))
	return compareFilterWithTree(v.store)
}

func (v *victim) compact() error {
	v.awaitUpdates(1 + rand.Uint32N(10))
	defer fmt.Println("compaction 0")
	if rand.IntN(3) == 0 {
		return v.store.Compact(context.Background(), func(context.Context, int64) error { return nil })
	}
	return compactAll(v.store, func() { v.awaitUpdates(rand.Uint32N(3)) })
}

// snapshot takes a snapshot that is named after an update which it must contain.
func (v *victim) snapshot() error {
	acked := v.awaitUpdates(1 + rand.Uint32N(20))
	path := snapshotPath(v.store.path, acked)
	err := writeLinkedSnapshot(v.store, path, func() { v.awaitUpdates(rand.Uint32N(30)) })
	if err == nil {
		fmt.Println("snapshot", acked)
	}
	return err
}

func snapshotPath(store string, update uint32) string {
	return filepath.Join(store+".snapshots", fmt.Sprint(update))
}

// killVictim runs a victim, and kills it after the given number of events, unless it ends first. It returns the
// numbers that were reported for each kind of event.
func killVictim(t *testing.T, path string, events int) map[string][]uint32 {
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env, cmd.Stderr = append(os.Environ(), victimEnv+"="+path), os.Stderr
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}

	reported := map[string][]uint32{}
	for lines := bufio.NewScanner(out); lines.Scan(); events-- {
		if events == 0 {
			cmd.Process.Kill()
		}
		var kind string
		var n uint32
		if _, err := fmt.Sscan(lines.Text(), &kind, &n); err != nil {
			t.Errorf("the victim printed %q", lines.Text())
		}
		reported[kind] = append(reported[kind], n)
	}
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() > 0 {
		t.Fatalf("the victim failed: %v", err)
	}
	return reported
}

// verifySlots checks a store that is not open, and returns its last update, which must be at least acked.
func verifySlots(t *testing.T, path string, opts Options, acked uint32) (n uint32) {
	t.Helper()
	report, err := CheckFile(path, opts, func(r kv.Reader) error {
		n = lastUpdate(r)
		return slotsAfter(n).compare(r, 0, slotCount)
	})
	if err != nil || report.DamagedValues > 0 || n < acked {
		t.Fatalf("%s has update %d, and %d was acknowledged: %+v: %v", path, n, acked, report, err)
	}
	return n
}

// TestKilledAtRandom kills a busy store again and again, and sometimes restores one of its snapshots. Every view,
// snapshot and crash image must have the exact content of an update that is at least as new as those acknowledged.
func TestKilledAtRandom(t *testing.T) {
	for _, name := range []string{"plain", "encrypted"} {
		m, path := &model{t: t}, filepath.Join(t.TempDir(), name)
		m.store, _ = open(t, path, randomOptions(path))
		m.must(m.store.Close())
		acked, counts := uint32(0), map[string]int{}
		for life := range testtier.Repetitions(6, 150) {
			m.must(errors.Join(os.RemoveAll(path+".snapshots"), os.Mkdir(path+".snapshots", 0o700)))
			events := killVictim(t, path, rand.IntN([]int{800, 200, 8}[life%3])) // the shortest end in Open
			for kind, list := range events {
				counts[kind] += len(list)
			}

			opts := randomOptions(path)
			acked = verifySlots(t, path, opts, slices.Max(append(events["update"], acked)))
			for _, least := range events["snapshot"] {
				snapshot := snapshotPath(path, least)
				if n := verifySlots(t, snapshot, opts, least); rand.IntN(8) == 0 {
					m.must(errors.Join(RemoveFiles(path), os.Rename(snapshot, path),
						os.Rename(snapshot+ValueDirSuffix, path+ValueDirSuffix)))
					acked = n
					counts["restore"]++
				}
			}

			switch rand.IntN(4) {
			case 0:
				dropFreelist(t, path) // as a crash leaves a store with many free pages
			case 1:
				m.store, _ = open(t, path, opts)
				m.must(m.store.checkpointTask.Wait())
				m.verifyUsage()
				m.must(m.store.Close())
			}
		}
		t.Log(name, counts)
	}
}
