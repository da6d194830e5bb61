package diskfs

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/prod/internal/system/sched"
)

// TestReadOnly checks that a read-only Open modifies nothing and rejects a directory that is not a disk.
func TestReadOnly(t *testing.T) {
	m := newMachine(t)
	env, d, stop := m.open()
	h := block.HashOf([]byte("content"))
	if err := d.Write(env.Background(), h, []byte("content")); err != nil {
		t.Fatal(err)
	}
	m.opts.ReadOnly = true
	if _, err := Open(env, m.opts); !errors.Is(err, ErrInUse) {
		t.Errorf("while it is in use: %v", err)
	}
	stop()
	left := filepath.Join(m.opts.Root, "tmp", "spool.1")
	if err := os.WriteFile(left, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	env, d, stop = m.open()
	defer stop()
	got, err := d.Read(env.Background(), h, nil)
	if list, e := d.List(env.Background(), h[0]); e != nil || err != nil || len(list) != 1 ||
		!bytes.Equal(got, []byte("content")) {
		t.Errorf("%q, %v, %v, %v", got, err, list, e)
	}
	if err := d.Write(env.Background(), h, nil); !errors.Is(err, block.ErrDisk) {
		t.Errorf("write: %v", err)
	}
	if err := d.Remove(env.Background(), h); !errors.Is(err, block.ErrDisk) {
		t.Errorf("remove: %v", err)
	}
	if _, err := os.Stat(left); err != nil {
		t.Errorf("what a write left behind was touched: %v", err)
	}
	expectOpenRefused(t, env, Options{Root: filepath.Join(t.TempDir(), "absent"), ReadOnly: true})
	expectOpenRefused(t, env, Options{Root: t.TempDir(), ReadOnly: true})
}

// expectOpenRefused checks that Open refuses a folder, and leaves it untouched.
func expectOpenRefused(t *testing.T, env *sched.Env, opts Options) {
	t.Helper()
	if _, err := Open(env, opts); !errors.Is(err, ErrWrongDisk) {
		t.Errorf("%s: %v", opts.Root, err)
	}
	if inside, err := os.ReadDir(opts.Root); err == nil && len(inside) > 0 {
		t.Errorf("%s: made %v", opts.Root, inside)
	}
}

// readOnlySwitch returns a function that makes the disk read-only or writable, or nil if that is impossible. Root
// ignores permissions, and so needs a mount.
func (m *machine) readOnlySwitch() func(on bool) { return m.readOnlySwitchAt(m.opts.Root) }

func (m *machine) readOnlySwitchAt(root string) func(on bool) {
	isOn := false
	commands := map[bool][]string{true: {"chmod", "-R", "u-w", root}, false: {"chmod", "-R", "u+w", root}}
	if os.Geteuid() == 0 {
		if exec.Command("unshare", "-m", "true").Run() != nil {
			return nil
		}
		commands = map[bool][]string{true: {"mount", "-o", "bind,ro", root, root}, false: {"umount", "-l", root}}
	}
	set := func(on bool) {
		if on == isOn {
			return
		}
		if out, err := exec.Command(commands[on][0], commands[on][1:]...).CombinedOutput(); err != nil {
			m.t.Errorf("%v: %v: %s", commands[on], err, out)
		}
		isOn = on
	}
	m.t.Cleanup(func() { set(false) })
	return set
}

// A disk that was opened without a lock file takes the lock before it accepts writes.
func TestReadOnlyDiskWithoutLockFile(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync = true
	setReadOnly := m.readOnlySwitch()
	if setReadOnly == nil {
		t.Skip("cannot make a directory read-only")
	}
	m.run(func(context.Context, rt.Env, block.Disk) {})
	if err := os.Remove(filepath.Join(m.opts.Root, lockName)); err != nil {
		t.Fatal(err)
	}
	setReadOnly(true)
	m.run(func(ctx context.Context, env rt.Env, d block.Disk) {
		setReadOnly(false)
		if u, err := d.Usage(ctx); err != nil || u.ReadOnly != nil {
			t.Errorf("usage %+v, %v", u, err)
		}
		if _, err := Open(env, m.opts); !errors.Is(err, ErrInUse) {
			t.Errorf("second open: %v", err)
		}
	})
}

// A block directory that is deleted under a running node lists as empty, and is created again.
func TestDeletedBlockDir(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync = true
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := os.Remove(filepath.Join(m.opts.Root, "blocks", "01")); err != nil {
			t.Fatal(err)
		}
		if err := d.Write(ctx, block.Hash{1}, nil); !errors.Is(err, block.ErrDiskReadOnly) {
			t.Errorf("first write: %v", err)
		}
		_, listErr := d.List(ctx, 1)
		_, usageErr := d.Usage(ctx)
		if err := errors.Join(listErr, usageErr, d.Write(ctx, block.Hash{1}, nil)); err != nil {
			t.Error(err)
		}
	})
}

// rerunIfRoot runs the test in another process if this one ignores permissions, and reports whether it did. Root loses
// that privilege in a user namespace in which it is not mapped.
func rerunIfRoot(t *testing.T) bool {
	if os.Geteuid() != 0 {
		return false
	}
	if exec.Command("unshare", "-U", "true").Run() != nil {
		t.Skip("cannot drop the privileges of root")
	}
	again := exec.Command("unshare", "-U", os.Args[0], "-test.run=^"+t.Name()+"$")
	if out, err := again.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
	return true
}

func TestCheckReadPermission(t *testing.T) {
	if rerunIfRoot(t) {
		return
	}
	m := newMachine(t)
	m.opts.NoSync = true
	env, d, stop := m.open()
	defer stop()
	ctx, h := env.Background(), block.Hash{1}
	if err := errors.Join(d.Write(ctx, h, nil), os.Chmod(d.blockPath(h), 0)); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Read(ctx, h, nil); !errors.Is(err, block.ErrDisk) || d.CheckReadPermission() == nil {
		t.Errorf("an unreadable file is not reported; read: %v", err)
	}
	if err := errors.Join(os.Chmod(d.blockPath(h), 0o600), d.CheckReadPermission()); err != nil {
		t.Error(err)
	}
}

// A disk must not be reported as writable while only the directory of its packs is not.
func TestReadOnlyPackDir(t *testing.T) {
	m := newMachine(t)
	m.opts.NoSync = true
	m.usePacks(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) { mustSucceed(t, d.Write(ctx, block.Hash{1}, nil)) })
	setReadOnly := m.readOnlySwitchAt(packDir(m.opts.Root))
	if setReadOnly == nil {
		t.Skip("cannot make a directory read-only")
	}
	setReadOnly(true)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if u, err := d.Usage(ctx); err != nil || u.ReadOnly == nil {
			t.Errorf("usage %+v, %v", u, err)
		}
		setReadOnly(false)
		u, err := d.Usage(ctx)
		mustSucceed(t, err, u.ReadOnly, d.Write(ctx, block.Hash{2}, nil))
	})
}
