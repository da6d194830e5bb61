package disktest

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"pgregory.net/rapid"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
)

// crashModel tracks, for each file of a script, the contents that may legally be found after a crash. nil
// stands for an absent file.
type crashModel struct {
	versions [fileCount][][]byte
	next     int
}

func newCrashModel() *crashModel {
	l := &crashModel{}
	for f := range l.versions {
		l.versions[f] = [][]byte{nil}
	}
	return l
}

// applyOp runs one write, batch or remove on the disk and updates the legal versions. A batch writes three
// consecutive files. During a write both the old and new versions are legal, and afterwards only the new one.
// A removal need not survive a crash.
func (cm *crashModel) applyOp(ctx context.Context, env rt.Env, d block.Disk, o diskOp) (err error) {
	if o.Kind == "remove" {
		cm.versions[o.File] = append(cm.versions[o.File], nil)
		if err := d.Remove(ctx, testHash(o.File)); err != nil {
			return err
		}
		return wantFile(ctx, d, testHash(o.File), nil)
	}

	files := []local.File{cm.addVersion(o.File, o.Size)}
	var errs []error
	if o.Kind == "batch" {
		files = append(files, cm.addVersion(o.File+1, o.Size), cm.addVersion(o.File+2, o.Size))
		errs = local.WriteAll(ctx, env, d, files)
	} else {
		errs = []error{d.Write(ctx, files[0].Hash, files[0].Data)}
	}
	for i, writeErr := range errs {
		if writeErr == nil {
			versions := &cm.versions[(o.File+i)%fileCount]
			*versions = (*versions)[len(*versions)-1:]
			writeErr = wantFile(ctx, d, files[i].Hash, (*versions)[0])
		}
		err = errors.Join(err, writeErr)
	}
	return err
}

// addVersion makes a new content legal for file f, modulo fileCount, and returns a copy to write.
func (cm *crashModel) addVersion(f, size int) local.File {
	f %= fileCount
	cm.next++
	cm.versions[f] = append(cm.versions[f], testContent(cm.next, size))
	return local.File{Hash: testHash(f), Data: testContent(cm.next, size)}
}

// checkRecovered checks that every file is a complete copy of one of its legal versions. That version then
// becomes the only legal one, because every file visible on a freshly opened disk must be durable.
func (cm *crashModel) checkRecovered(ctx context.Context, d block.Disk) error {
	present := diskModel{}
	for f := range cm.versions {
		found, err := cm.matchVersion(ctx, d, f)
		if err != nil {
			return err
		}
		cm.versions[f] = [][]byte{found}
		if found != nil {
			present[testHash(f)] = found
		}
	}
	return wantListing(ctx, d, present.list())
}

func (cm *crashModel) matchVersion(ctx context.Context, d block.Disk, f int) ([]byte, error) {
	got, err := d.Read(ctx, testHash(f), nil)
	isAbsent := errors.Is(err, block.ErrNotFound)
	if err != nil && !isAbsent {
		return nil, err
	}
	for _, v := range cm.versions[f] {
		if (v == nil) == isAbsent && string(got) == string(v) {
			return v, nil
		}
	}
	return nil, fmt.Errorf("file %d: %d bytes, error %v: %.4x is none of the legal versions %.4x", f, len(got), err,
		got, cm.versions[f])
}

// runAndCrash runs a script, crashes at the nth crash point, and checks the recovered disk. It reports
// whether the crash interrupted the script.
func (cm *crashModel) runAndCrash(m DiskHarness, n int, script []diskOp) (bool, error) {
	failure := error(nil)
	interrupted := m.Crash(n, func(ctx context.Context, env rt.Env, d block.Disk) {
		for i, o := range script {
			if err := cm.applyOp(ctx, env, d, o); err != nil {
				failure = fmt.Errorf("call %d, %+v: %w", i, o, err)
				return
			}
		}
	})

	if failure != nil {
		return interrupted, failure
	}
	failure = errors.New("the check of the recovered disk did not finish")
	m.Run(func(ctx context.Context, _ rt.Env, d block.Disk) { failure = cm.checkRecovered(ctx, d) })
	if failure != nil {
		return interrupted, fmt.Errorf("after the crash at %d: %w", n, failure)
	}
	return interrupted, nil
}

// testCrash crashes one script at every crash point in turn. It reuses the disk, so each run starts from the
// state that the previous crash left.
func testCrash(t *testing.T, m DiskHarness) {
	script := []diskOp{
		{"write", 2, 9000}, {"write", 2, 5000}, {"write", 3, 100}, {"remove", 3, 0}, {"write", 3, 4096},
		{"write", 0, 0}, {"remove", 2, 0}, {"write", 1, 70_000},
	}

	l := newCrashModel()
	n := 0
	for ; n < crashPointsMax; n++ {
		interrupted, err := l.runAndCrash(m, n, script)
		if err != nil {
			t.Fatal(err)
		}
		if !interrupted {
			break
		}
	}

	if n < len(script) || n == crashPointsMax {
		t.Fatalf("implausible count of %d crash points for a script of %d calls", n, len(script))
	}
}

func testCrashRandom(t *testing.T, m DiskHarness) {
	l := newCrashModel()
	rapid.Check(t, func(t *rapid.T) {
		script := drawPlan(t, 6, "write", "write", "batch", "remove")
		if _, err := l.runAndCrash(m, rapid.IntRange(0, 300).Draw(t, "instant"), script); err != nil {
			t.Fatal(err)
		}
	})
}

// testFailedSync fails each sync of an overwriting Write in turn.
func testFailedSync(t *testing.T, m DiskHarness) {
	l := newCrashModel()
	n := 0
	for failed := true; failed; n++ {
		if n > 10 {
			t.Fatal("a Write with more than 10 syncs")
		}
		mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
			return l.applyOp(ctx, env, d, diskOp{"write", 2, 9000})
		})

		m.FailSync(n)
		mustRunOnMachine(t, m, func(ctx context.Context, env rt.Env, d block.Disk) error {
			err := l.applyOp(ctx, env, d, diskOp{"write", 2, 7000})
			failed = err != nil
			if !failed {
				return nil
			}
			return l.wantWritesRefused(ctx, d, err)
		})

		if m.Crash != nil {
			m.Crash(0, func(context.Context, rt.Env, block.Disk) {})
		}
		mustRunOnMachine(t, m, func(ctx context.Context, _ rt.Env, d block.Disk) error {
			return l.checkRecovered(ctx, d)
		})
	}

	if n < 2 {
		t.Fatal("a Write without a sync")
	}
}

// wantWritesRefused checks a disk whose last Write failed with err: either the old or the new file is
// present, and all further writes are refused.
func (cm *crashModel) wantWritesRefused(ctx context.Context, d block.Disk, err error) error {
	if !errors.Is(err, block.ErrDisk) {
		return fmt.Errorf("a failed sync: %w, want ErrDisk", err)
	}
	if _, err := cm.matchVersion(ctx, d, 2); err != nil {
		return err
	}
	for _, f := range []int{2, 4, 2} {
		if err := d.Write(ctx, testHash(f), testContent(99, 10)); !errors.Is(err, block.ErrDisk) {
			return fmt.Errorf("write after a failed sync: %v, want ErrDisk", err)
		}
	}
	_, err = cm.matchVersion(ctx, d, 2)
	return errors.Join(err, wantFile(ctx, d, testHash(4), nil))
}
