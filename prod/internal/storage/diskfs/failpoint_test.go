//go:build failpoints

package diskfs

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	pingcap "github.com/pingcap/failpoint"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/disktest"
	"granary/core/store/block/local"
	"granary/prod/internal/system/failpoint"
	"granary/prod/internal/system/powercut"
	"granary/prod/internal/system/sched"
)

const prefix = "diskfs/"

// writeSteps are the durable steps of a Write, in order.
var writeSteps = []string{"create", "write", "sync", "rename", "folder"}

// atEveryPoint calls f with the name of every failpoint of a Write.
func atEveryPoint(f func(name string)) {
	for _, step := range writeSteps {
		f(step + "-before")
		f(step + "-after")
	}
}

// onStep calls f at every failpoint, without this package's prefix, until the returned function is called.
func onStep(t testing.TB, f func(name string)) (off func()) {
	t.Helper()
	err := pingcap.EnableCall(failpoint.Every, func(name string) {
		if strings.HasPrefix(name, prefix) || strings.HasPrefix(name, "pack/") {
			f(strings.TrimPrefix(name, prefix))
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := pingcap.Disable(failpoint.Every); err != nil {
			t.Error(err)
		}
	}
}

// TestOrderOfSteps checks the order of the durable steps, on which crash atomicity depends (rule 1).
func TestOrderOfSteps(t *testing.T) {
	m := newMachine(t)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		var got, want []string
		atEveryPoint(func(name string) { want = append(want, name) })
		off := onStep(t, func(name string) { got = append(got, name) })
		err := d.Write(ctx, block.Hash{1}, []byte("x"))
		off()
		if err != nil || strings.Join(got, " ") != strings.Join(want, " ") {
			t.Errorf("error %v, steps %v", err, got)
		}
	})
}

// A block file that another upload has stored costs the same steps as a new one, so that a client cannot time
// them.
func TestRewriteOfFileTakesSameSteps(t *testing.T) {
	newMachine(t).run(func(ctx context.Context, env rt.Env, d block.Disk) {
		var steps [2]string
		for i := range steps {
			file := local.File{Hash: block.Hash{1}, Data: []byte("x"), IsRewrite: i > 0}
			off := onStep(t, func(name string) { steps[i] += name + " " })
			mustSucceed(t, local.WriteAll(ctx, env, d, []local.File{file})...)
			off()
		}
		if steps[0] != steps[1] {
			t.Errorf("a new block takes %q, and a known one %q", steps[0], steps[1])
		}
	})
}

// findOrderViolations returns how a disk breaks the order of durable steps. A file that matters is written to
// a temporary name, synced, renamed, and the folder synced. After a failed sync nothing more is written.
func findOrderViolations(t *testing.T, noSync bool) error {
	m := newMachine(t)
	m.opts.NoSync = noSync
	_, d, stop := m.open()
	defer stop()
	ctx := context.Background()
	var steps []string
	off := onStep(t, func(name string) {
		if step, ok := strings.CutSuffix(name, "-after"); ok {
			steps = append(steps, step)
		}
	})
	err := d.Write(ctx, block.Hash{1}, []byte("x"))
	off()
	if err != nil || strings.Join(steps, " ") != strings.Join(writeSteps, " ") {
		return fmt.Errorf("a write did %v: %w", steps, err)
	}
	if err := pingcap.Enable(prefix+"folder-before", `1*return("EIO")`); err != nil {
		t.Fatal(err)
	}
	defer pingcap.Disable(prefix + "folder-before")
	for range 2 {
		if err := d.Write(ctx, block.Hash{2}, []byte("x")); !errors.Is(err, block.ErrDisk) {
			return fmt.Errorf("a write after a failed sync: %w", err)
		}
	}
	return nil
}

// TestCrashSafetyRequiresSyncs runs the durability check on a disk, and verifies that the check fails without
// syncs.
func TestCrashSafetyRequiresSyncs(t *testing.T) {
	if err := findOrderViolations(t, false); err != nil {
		t.Error(err)
	}
	if err := findOrderViolations(t, true); err == nil {
		t.Error("a disk that does not sync passes: the test cannot fail")
	}
}

// TestErrorAtEveryPoint injects an error at each failpoint. It checks the files, the returned error, and
// whether the disk rejects further writes (rules 1 and 4).
func TestErrorAtEveryPoint(t *testing.T) {
	for _, errno := range []string{"EIO", "ENOSPC"} {
		atEveryPoint(func(name string) {
			t.Run(errno+" "+name, func(t *testing.T) { errorAt(t, name, errno) })
		})
	}
}

func errorAt(t *testing.T, name, errno string) {
	ctx := context.Background()
	h, other := block.Hash{1}, block.Hash{1, 1}
	m := newMachine(t)
	var failures atomic.Int32
	m.opts.Failed = func(error) { failures.Add(1) }
	_, d, stop := m.open()
	if err := d.Write(ctx, h, []byte("old")); err != nil {
		t.Fatal(err)
	}

	if err := pingcap.Enable(prefix+name, fmt.Sprintf("1*return(%q)", errno)); err != nil {
		t.Fatal(err)
	}
	err := d.Write(ctx, h, []byte("new"))
	if err := pingcap.Disable(prefix + name); err != nil {
		t.Fatal(err)
	}

	renamed := strings.HasPrefix(name, "folder") || name == "rename-after"
	sticky := strings.HasPrefix(name, "folder") || (strings.HasPrefix(name, "sync") && errno == "EIO")
	full := errno == "ENOSPC" && !sticky
	if errors.Is(err, block.ErrDiskFull) != full || errors.Is(err, block.ErrDisk) == full {
		t.Errorf("error %v, want disk full: %v", err, full)
	}
	content := map[bool]string{false: "old", true: "new"}[renamed]
	if got, err := d.Read(ctx, h, nil); err != nil || string(got) != content {
		t.Errorf("read %q, error %v, want %q", got, err, content)
	}
	if left, err := os.ReadDir(m.opts.Root + "/tmp"); err != nil || len(left) != 0 {
		t.Errorf("tmp holds %v, error %v", left, err)
	}
	mustSucceed(t, d.Maintain(ctx)) // notices that there is room
	for range 2 {
		err := d.Write(ctx, other, []byte("other"))
		if errors.Is(err, block.ErrDisk) != sticky || (err == nil) == sticky {
			t.Errorf("the next write: %v, want refusal: %v", err, sticky)
		}
	}
	if (failures.Load() == 1) != sticky || (d.FailureCause() != nil) != sticky || failures.Load() > 1 {
		t.Errorf("Failed: %d calls, gives %v; want refusal: %v", failures.Load(), d.FailureCause(), sticky)
	}
	if err := d.Remove(ctx, other); err != nil {
		t.Errorf("remove: %v", err)
	}
	stop()

	_, d, stop = m.open()
	defer stop()
	if got, err := d.Read(ctx, h, nil); err != nil || string(got) != content {
		t.Errorf("after a restart: %q, error %v, want %q", got, err, content)
	}
	if err := d.Write(ctx, h, []byte("again")); err != nil {
		t.Errorf("write after a restart: %v", err)
	}
}

// TestSharedSyncFails checks that a failed directory sync fails every Write whose rename may have been lost,
// including one whose own sync succeeds later (rule 4).
func TestSharedSyncFails(t *testing.T) {
	const tasks = 8
	m := newMachine(t)
	env, d, stop := m.open()
	defer stop()
	if err := pingcap.Enable(prefix+"folder-before", `1*return("EIO")`); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = pingcap.Disable(prefix + "folder-before") }()
	var renamed, acked atomic.Int32
	allRenamed := make(chan struct{})
	off := onStep(t, func(name string) {
		if name == "rename-after" && renamed.Add(1) == tasks {
			close(allRenamed)
		}
		if name == "rename-after" {
			<-allRenamed // so that every rename stands before the failing sync
		}
	})
	defer off()
	g := rt.NewGroup(env, env.Background())
	for n := range tasks {
		g.Go("write", func(ctx context.Context) error {
			if d.Write(ctx, block.Hash{1, byte(n)}, nil) == nil {
				acked.Add(1)
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil || acked.Load() != 0 {
		t.Errorf("error %v, %d writes acknowledged", err, acked.Load())
	}
}

// inlineTasks runs each task in its caller's goroutine, so that the caller dies with it instead of waiting forever.
type inlineTasks struct{ rt.Env }

func (inlineTasks) Spawn(_ string, f func()) { f() }

// runUntilCrash runs f on a node that dies at its nth failpoint. From then on every task that reaches a failpoint
// ends. Only every 64th of the folder syncs in Open counts.
func (m *machine) runUntilCrash(n int, f disktest.DiskTask) (cut bool) {
	var passed, skipped atomic.Int64
	var opened, dead atomic.Bool
	off := onStep(m.t, func(name string) {
		if !opened.Load() && strings.HasPrefix(name, "folder") && skipped.Add(1)%64 != 0 {
			return
		}
		if passed.Add(1) > int64(n) {
			dead.Store(true)
		}
		if dead.Load() {
			runtime.Goexit()
		}
	})
	defer off()
	env := sched.New(rt.NodeID{1}, sched.Options{})
	done := make(chan bool)
	go func() {
		finished := false
		defer func() { done <- finished }()
		d, err := Open(inlineTasks{env}, m.opts)
		if err != nil {
			m.t.Errorf("open: %v", err)
			return
		}
		defer d.lock.Close() // a dead process holds no lock
		opened.Store(true)
		f(env.Background(), env, d)
		finished = true
	}()
	finished := <-done
	env.Stop(time.Minute)
	return !finished
}

func TestConformanceWithCrashes(t *testing.T) {
	disktest.Run(t, func(t *testing.T) disktest.DiskHarness {
		m := newMachine(t)
		off := func() {}
		return disktest.DiskHarness{
			Run: func(f disktest.DiskTask) {
				m.run(func(ctx context.Context, env rt.Env, d block.Disk) { f(ctx, env, d) })
				off()
				off = func() {}
			},
			Crash:    m.runUntilCrash,
			FailSync: func(n int) { off = m.failSync(n) },
		}
	})
}

func TestPackConformanceWithCrashes(t *testing.T) {
	disktest.Run(t, func(t *testing.T) disktest.DiskHarness {
		m := newMachine(t)
		m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
		m.usePacks(true)
		return disktest.DiskHarness{Run: m.run, Crash: m.runUntilCrash}
	})
}

// TestErrorAtEveryPackPoint checks rules 1 and 4 for a record that replaces another.
func TestErrorAtEveryPackPoint(t *testing.T) {
	for _, step := range []string{"create", "folder", "append", "sync", "punch"} {
		for _, suffix := range []string{"-before", "-after"} {
			for _, errno := range []string{"EIO", "ENOSPC"} {
				t.Run(errno+" "+step+suffix, func(t *testing.T) { packErrorAt(t, step, suffix, errno) })
			}
		}
	}
}

func packErrorAt(t *testing.T, step, suffix, errno string) {
	m := newMachine(t)
	h := block.Hash{1}
	ctx := t.Context()
	m.opts.Root = filepath.Join(powercut.TempDir(t), "disk")
	m.usePacks(true)
	_, d, stop := m.open()
	defer stop()
	old := strings.Repeat("o", int(m.opts.packSizeMax))
	mustSucceed(t, d.Write(ctx, h, []byte(old)))
	mustSucceed(t, pingcap.Enable("pack/"+step+suffix, fmt.Sprintf("1*return(%q)", errno)))
	err := d.Write(ctx, h, []byte("new"))
	mustSucceed(t, pingcap.Disable("pack/"+step+suffix))

	sticky, want := step == "folder" || (step == "sync" && errno == "EIO"), old
	if step == "punch" {
		want = "new"
		mustSucceed(t, err)
	} else if full := errno == "ENOSPC" && !sticky; errors.Is(err, block.ErrDiskFull) != full || err == nil {
		t.Errorf("error %v, want disk full: %t", err, full)
	}
	if got, err := d.Read(ctx, h, nil); err != nil || string(got) != want {
		t.Errorf("read %.10q, %v, want %.10q", got, err, want)
	}
	mustSucceed(t, d.Maintain(ctx)) // notices that there is room
	if err := d.Write(ctx, block.Hash{2}, nil); (err != nil) != sticky || (d.FailureCause() != nil) != sticky {
		t.Errorf("the next write: %v, want refusal: %t", err, sticky)
	}
	mustSucceed(t, d.Maintain(ctx))
	if all, err := LocateBlocks(m.opts.Root); !sticky && len(all) != 2 {
		t.Errorf("the records are %v, %v", all, err)
	}
}

// failSync makes the nth sync of a Write fail. It skips the folder syncs of Open: those of a Write follow a
// rename.
func (m *machine) failSync(n int) (off func()) {
	names := []string{"sync-before", "folder-before"}
	if n >= len(names) {
		return func() {}
	}
	step := onStep(m.t, func(name string) {
		if name == "create-before" { // the disk is open
			if err := pingcap.Enable(prefix+names[n], `1*return("EIO")`); err != nil {
				m.t.Error(err)
			}
		}
	})
	return func() {
		step()
		_ = pingcap.Disable(prefix + names[n])
	}
}

// Environment of a child process: the folder of the disk, the failpoint at which it kills itself, and its
// task.
const (
	childRoot = "GRANARY_TEST_DISKFS_ROOT"
	childDies = "GRANARY_TEST_DISKFS_DIES"
	childDoes = "GRANARY_TEST_DISKFS_DOES"
)

// TestChild is the child process that other tests kill. It does nothing unless its environment variable is
// set.
func TestChild(t *testing.T) {
	root := os.Getenv(childRoot)
	if root == "" {
		return
	}
	arm := func() {
		onStep(t, func(name string) {
			if name == os.Getenv(childDies) {
				_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
				select {} // the signal is on its way
			}
		})
	}
	if os.Getenv(childDoes) == "open" {
		arm()
	}
	d, err := Open(sched.New(rt.NodeID{1}, sched.Options{}), Options{Root: root, Reserve: -1})
	if err != nil {
		t.Fatal(err)
	}
	arm()
	ctx := context.Background()
	if os.Getenv(childDoes) == "remove" {
		t.Fatal(d.Remove(ctx, killed))
	}
	t.Fatal(d.Write(ctx, killed, newContent))
}

var (
	killed     = block.Hash{0x42}
	oldContent = []byte(strings.Repeat("old", 1<<18))
	newContent = []byte(strings.Repeat("new", 1<<19))
)

// runKilledChild runs a child that kills itself with SIGKILL.
func runKilledChild(t *testing.T, root, does, at string) {
	t.Helper()
	child := exec.Command(os.Args[0], "-test.run=^TestChild$")
	child.Env = append(os.Environ(), childRoot+"="+root, childDies+"="+at, childDoes+"="+does)
	out, err := child.CombinedOutput()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		t.Fatalf("the child was not killed: %v\n%s", err, out)
	}
}

// TestKilledInWrite kills a real process at every failpoint of a Write, with and without an older file (rule
// 1).
func TestKilledInWrite(t *testing.T) {
	for _, old := range [][]byte{nil, oldContent} {
		atEveryPoint(func(name string) {
			t.Run(fmt.Sprintf("%s over %d bytes", name, len(old)), func(t *testing.T) {
				m := newMachine(t)
				m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
					if old != nil {
						if err := d.Write(ctx, killed, old); err != nil {
							t.Fatal(err)
						}
					}
				})
				runKilledChild(t, m.opts.Root, "write", name)
				want := old
				if strings.HasPrefix(name, "folder") || name == "rename-after" {
					want = newContent
				}
				m.wantFile(want)
			})
		})
	}
}

func TestKilledInRemove(t *testing.T) {
	for name, want := range map[string][]byte{"remove-before": oldContent, "remove-after": nil} {
		m := newMachine(t)
		m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
			if err := d.Write(ctx, killed, oldContent); err != nil {
				t.Fatal(err)
			}
		})
		runKilledChild(t, m.opts.Root, "remove", name)
		m.wantFile(want)
	}
}

// TestKilledInFirstOpen kills the process that creates the disk, and checks that the next Open completes it.
func TestKilledInFirstOpen(t *testing.T) {
	atEveryPoint(func(name string) {
		m := newMachine(t)
		runKilledChild(t, m.opts.Root, "open", name)
		m.wantFile(nil)
	})
}

// wantFile checks on a new node that the file of the killed one is data, or absent, and that it left nothing
// else.
func (m *machine) wantFile(data []byte) {
	m.t.Helper()
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		got, err := d.Read(ctx, killed, nil)
		if string(got) != string(data) || (data == nil) != errors.Is(err, block.ErrNotFound) {
			m.t.Errorf("read %d bytes, error %v, want %d bytes", len(got), err, len(data))
		}
		page, err := d.List(ctx, killed[0])
		if err != nil || len(page) != map[bool]int{true: 0, false: 1}[data == nil] {
			m.t.Errorf("listed %v, error %v", page, err)
		}
		if left, err := os.ReadDir(m.opts.Root + "/tmp"); err != nil || len(left) != 0 {
			m.t.Errorf("tmp holds %v, error %v", left, err)
		}
	})
}
