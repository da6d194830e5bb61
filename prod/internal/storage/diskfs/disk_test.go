package diskfs

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/disktest"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/powercut"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

// machine runs nodes on one folder.
type machine struct {
	t    testing.TB
	opts Options
}

func newMachine(t testing.TB) *machine {
	return &machine{t: t, opts: Options{Root: filepath.Join(t.TempDir(), "disk"), Reserve: -1}}
}

// open opens the disk on a new node. stop ends both.
func (m *machine) open() (env *sched.Env, d *Disk, stop func()) {
	m.t.Helper()
	env = sched.New(rt.NodeID{1}, sched.Options{})
	d, err := Open(env, m.opts)
	if err != nil {
		m.t.Fatal(err)
	}
	m.opts.ID = d.ID()
	return env, d, func() {
		if err := d.Close(); err != nil {
			m.t.Error(err)
		}
		if !env.Stop(time.Minute) {
			m.t.Error("tasks did not end")
		}
	}
}

func (m *machine) run(f disktest.DiskTask) {
	m.t.Helper()
	env, d, stop := m.open()
	defer stop()
	f(env.Background(), env, d)
}

// TestMain reduces the number of property test cases, because each reopens the disk with real syncs. A flag
// overrides the number.
func TestMain(m *testing.M) {
	if err := flag.Set("rapid.checks", "25"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

func TestConformance(t *testing.T) {
	testtier.SkipSlow(t)
	key := encryption.NewKey(make([]byte, encryption.SecretSize))
	for name, key := range map[string]*encryption.Key{
		"plain":           nil,
		"encrypted":       key,
		"packs":           nil,
		"encrypted packs": key,
	} {
		t.Run(name, func(t *testing.T) {
			disktest.Run(t, func(t *testing.T) disktest.DiskHarness {
				m := newMachine(t)
				m.opts.Encryption, m.opts.NoSync = key, name != "plain" // package pack tests its own syncs
				if strings.HasSuffix(name, "packs") {
					m.opts.Root = filepath.Join(powercut.TempDir(t), "disk") // where creating a disk is cheaper
					m.usePacks(true)
				}
				return disktest.DiskHarness{
					Run:  m.run,
					Fill: func() { m.opts.Reserve = 1 << 62 },

					SetReadOnly: m.readOnlySwitch(),
				}
			})
		})
	}
}

// TestEncryptedFiles checks that a block file contains no plaintext, and that a piece that was modified or
// taken from another block is not returned.
func TestEncryptedFiles(t *testing.T) {
	m := newMachine(t)
	m.opts.Encryption = encryption.NewKey(make([]byte, encryption.SecretSize))
	_, d, stop := m.open()
	defer stop()
	data := bytes.Repeat([]byte("0123456789abcdef"), pieceSize/8) // two pieces
	hashes := []block.Hash{{1}, {2}}
	for _, h := range hashes {
		if err := d.Write(t.Context(), h, data); err != nil {
			t.Fatal(err)
		}
	}
	raw, err := os.ReadFile(d.blockPath(hashes[0]))
	if err != nil || bytes.Contains(raw, []byte("0123")) || len(raw) != len(data)+2*encryption.Overhead {
		t.Errorf("a file of %d bytes for a block of %d, %v", len(raw), len(data), err)
	}
	if err := os.WriteFile(d.blockPath(hashes[1]), raw, 0o600); err != nil {
		t.Fatal(err)
	}
	raw[len(raw)-1] ^= 1
	if err := os.WriteFile(d.blockPath(hashes[0]), raw, 0o600); err != nil {
		t.Fatal(err)
	}
	for i, want := range [][]byte{append(bytes.Clone(data[:pieceSize]), make([]byte, pieceSize)...),
		make([]byte, 2*pieceSize)} {
		if got, err := d.Read(t.Context(), hashes[i], nil); err != nil || !bytes.Equal(got, want) {
			t.Errorf("block %d: %d bytes, %v", i, len(got), err)
		}
	}
}

func TestNoSync(t *testing.T) {
	testtier.SkipSlow(t)
	m := newMachine(t)
	m.opts.NoSync = true
	h := block.Hash{1}
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := d.Write(ctx, h, []byte("data")); err != nil {
			t.Error(err)
		}
	})
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if got, err := d.Read(ctx, h, nil); err != nil || string(got) != "data" {
			t.Errorf("read %q, error %v", got, err)
		}
	})
}

func TestLayoutOnDisk(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	ctx := context.Background()
	h := block.Hash{0xab, 0xcd, 31: 0x0f}
	if err := d.Write(ctx, h, []byte("data")); err != nil {
		t.Fatal(err)
	}
	name := "abcd" + strings.Repeat("00", 29) + "0f"
	got, err := os.ReadFile(filepath.Join(m.opts.Root, "blocks", "ab", name))
	if err != nil || string(got) != "data" {
		t.Fatalf("file holds %q, error %v", got, err)
	}
	marker, err := os.ReadFile(filepath.Join(m.opts.Root, "DISK"))
	if err != nil || string(marker) != "granary disk 2\nid "+d.ID().String()+"\n" {
		t.Fatalf("marker %q, error %v", marker, err)
	}
	if left, err := os.ReadDir(filepath.Join(m.opts.Root, "tmp")); err != nil || len(left) != 0 {
		t.Fatalf("tmp holds %v, error %v", left, err)
	}
	for _, entry := range []struct {
		path string
		perm os.FileMode
	}{
		{path: "", perm: 0o700},
		{path: "blocks", perm: 0o700},
		{path: "blocks/ab", perm: 0o700},
		{path: "blocks/ab/" + name, perm: 0o600},
	} {
		info, err := os.Stat(filepath.Join(m.opts.Root, entry.path))
		if err != nil || info.Mode().Perm() != entry.perm {
			t.Errorf("%q: %v, error %v, want %v", entry.path, info.Mode(), err, entry.perm)
		}
	}
}

func TestListIgnoresOtherFiles(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	name := "ab" + strings.Repeat("00", 31)
	upper := strings.ToUpper(name)
	others := []string{"ab/x", "ab/" + upper, "ac/" + name, "ab/" + name + ".1", "ab/" + name[2:]}
	for _, path := range others {
		if err := os.WriteFile(filepath.Join(m.opts.Root, "blocks", path), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if page, err := disktest.ListAll(context.Background(), d); err != nil || len(page) != 0 {
		t.Fatalf("listed %v, error %v", page, err)
	}
}

func TestOpenRemovesTemporaryFiles(t *testing.T) {
	m := newMachine(t)
	m.run(func(context.Context, rt.Env, block.Disk) {})
	temp := block.Hash{1}.String() + ".7"
	removed := map[string]bool{
		temp:          true,
		"spool.8":     true,
		"DISK":        true,
		temp + ".bak": false,
		".DS_Store":   false,
		"@eaDir/x":    false,
	}
	for name := range removed {
		path := filepath.Join(m.opts.Root, "tmp", name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	m.run(func(context.Context, rt.Env, block.Disk) {})
	for name, want := range removed {
		if _, err := os.Stat(filepath.Join(m.opts.Root, "tmp", name)); errors.Is(err, os.ErrNotExist) != want {
			t.Errorf("%s: %v, want removed: %t", name, err, want)
		}
	}
}

// TestWrongDirectoriesAreRejected checks that a directory without the expected disk is rejected and left
// unmodified (rule 6).
func TestWrongDirectoriesAreRejected(t *testing.T) {
	marker := func(id string) func(root string) error {
		return func(root string) error {
			return os.WriteFile(filepath.Join(root, "DISK"), []byte("granary disk 2\nid "+id+"\n"), 0o600)
		}
	}
	file := func(path string) func(root string) error {
		return func(root string) error {
			full := filepath.Join(root, path)
			return errors.Join(os.MkdirAll(filepath.Dir(full), 0o700), os.WriteFile(full, []byte("x"), 0o600))
		}
	}
	one := ID{15: 1}
	tests := []struct {
		name string
		make func(root string) error
		id   ID
		want error
		hint string
	}{
		{
			name: "empty mount point",
			make: func(string) error { return nil },
			id:   one,
			want: ErrWrongDisk,
			hint: "mounted",
		},
		{name: "absent folder", make: os.Remove, id: one, want: ErrWrongDisk, hint: "mounted"},
		{name: "another disk", make: marker(ID{15: 2}.String()), id: one, want: ErrWrongDisk, hint: "were swapped"},
		{name: "damaged marker", make: marker("xyz"), id: ID{}, want: ErrWrongDisk, hint: "damaged"},
		{
			name: "two IDs",
			make: marker(one.String() + "\nid " + one.String()),
			id:   one,
			want: ErrWrongDisk,
			hint: "damaged",
		},
		{
			name: "damaged key check",
			make: marker(one.String() + "\nkey-chuck 0a\ndata-key 0b"),
			id:   one,
			want: ErrWrongDisk,
			hint: "damaged",
		},
		{
			name: "unreleased format",
			make: func(root string) error {
				return os.WriteFile(filepath.Join(root, "DISK"), []byte("granary disk 1\n"+one.String()+"\n"), 0o600)
			},
			id:   ID{},
			want: ErrWrongDisk,
			hint: "the version of granary that wrote it",
		},
		{name: "zero marker", make: marker(ID{}.String()), id: ID{}, want: ErrWrongDisk, hint: "damaged"},
		{name: "somebody's files", make: file("letters/one.txt"), id: ID{}, want: ErrNotEmpty, hint: "empty directory"},
		{name: "blocks without marker", make: file("blocks/ab/some"), id: ID{}, want: ErrNotEmpty, hint: "restore"},
		{
			name: "unreadable blocks without marker",
			make: func(root string) error {
				dir := filepath.Join(root, "blocks")
				return errors.Join(os.Mkdir(dir, 0o700), os.Symlink("other", filepath.Join(dir, "other")))
			},
			id:   ID{},
			want: block.ErrDisk,
			hint: "other",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			root := filepath.Join(t.TempDir(), "disk [1]") // as a pattern, the name would not match itself
			if err := errors.Join(os.Mkdir(root, 0o700), tt.make(root)); err != nil {
				t.Fatal(err)
			}
			before, _ := os.ReadDir(root)
			_, err := Open(sched.New(rt.NodeID{}, sched.Options{}), Options{Root: root, ID: tt.id})
			if !errors.Is(err, tt.want) || !strings.Contains(err.Error(), tt.hint) {
				t.Errorf("error %v, want %v with %q", err, tt.want, tt.hint)
			}
			if after, _ := os.ReadDir(root); len(after) != len(before) {
				t.Errorf("the folder was touched: %v, before %v", after, before)
			}
		})
	}
}

// TestUnfinishedOpen checks that Open accepts a directory left by an interrupted Open.
func TestUnfinishedOpen(t *testing.T) {
	m := newMachine(t)
	for _, path := range []string{"tmp", "blocks/00", "lost+found"} {
		if err := os.MkdirAll(filepath.Join(m.opts.Root, path), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := d.Write(ctx, block.Hash{1}, nil); err != nil {
			t.Error(err)
		}
	})
}

func TestOneProcessOnly(t *testing.T) {
	m := newMachine(t)
	env, _, stop := m.open()
	if _, err := Open(env, m.opts); !errors.Is(err, ErrInUse) {
		t.Errorf("second open: %v", err)
	}
	stop()
	m.run(func(context.Context, rt.Env, block.Disk) {})
}

// TestReserve checks that writes stop at the reserve while other operations continue (rule 5).
func TestReserve(t *testing.T) {
	m := newMachine(t)
	_, free, err := statSpace(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	m.opts.Reserve = free / 2
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		u, err := d.Usage(ctx)
		if err != nil || u.Free < free/4 || u.Free > free*3/4 || u.Reserved < free/4 {
			t.Errorf("usage %+v, error %v with half of %d in reserve", u, err, free)
		}
	})
	m.opts.Reserve = 0
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		total, free, err := statSpace(m.opts.Root)
		u, usageErr := d.Usage(ctx)
		if err != nil || usageErr != nil || free-u.Free < min(total/100, ReserveMax)/2 {
			t.Errorf("usage %+v, of %d and %d; errors %v, %v", u, total, free, err, usageErr)
		}
	})
}

func TestOversizedBlockIsRejected(t *testing.T) {
	m := newMachine(t)
	m.run(func(ctx context.Context, _ rt.Env, d block.Disk) {
		if err := d.Write(ctx, block.Hash{1}, make([]byte, FileMax+1)); !errors.Is(err, block.ErrDisk) {
			t.Errorf("write: %v", err)
		}
		path := filepath.Join(m.opts.Root, "blocks", "01", block.Hash{1}.String())
		if err := errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, FileMax+1)); err != nil {
			t.Fatal(err)
		}
		if _, err := d.Read(ctx, block.Hash{1}, nil); !errors.Is(err, block.ErrDisk) {
			t.Errorf("read: %v", err)
		}
	})
}

// TestDiskGone checks that an unmounted disk is not mistaken for an empty one.
func TestDiskGone(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	if err := os.Rename(m.opts.Root, m.opts.Root+".gone"); err != nil {
		t.Fatal(err)
	}
	ctx := context.Background()
	_, readErr := d.Read(ctx, block.Hash{1}, nil)
	_, listErr := d.List(ctx, 0)
	for _, err := range []error{readErr, listErr, d.Write(ctx, block.Hash{1}, nil)} {
		if !errors.Is(err, block.ErrDisk) || errors.Is(err, block.ErrNotFound) {
			t.Errorf("error %v, want ErrDisk", err)
		}
	}
}

// TestDiskReplacedByCopy checks rule 8, as after the lazy unmount of a disk whose mount point has an old copy of it.
func TestDiskReplacedByCopy(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	defer stop()
	ctx, root := t.Context(), m.opts.Root
	old := block.Hash{1}
	inProgress := block.Hash{2}
	late := block.Hash{3}
	if err := errors.Join(d.Write(ctx, old, nil), os.CopyFS(root+".copy", os.DirFS(root))); err != nil {
		t.Fatal(err)
	}

	// The first sync of a write is that of its temporary file.
	swap := sync.OnceValue(func() error {
		return errors.Join(os.Rename(root, root+".gone"), os.Rename(root+".copy", root))
	})
	defer durable.Intercept(func(durable.Op, func() error) error { return swap() })()
	if err := d.Write(ctx, inProgress, nil); err != nil {
		t.Fatal(err)
	}

	_, readErr := d.Read(ctx, inProgress, nil)
	_, listErr := d.List(ctx, inProgress[0])
	_, usageErr := d.Usage(ctx)
	_, spoolErr := d.Spool()
	for name, err := range map[string]error{
		"read":   readErr,
		"list":   listErr,
		"usage":  usageErr,
		"spool":  spoolErr,
		"write":  d.Write(ctx, late, nil),
		"remove": d.Remove(ctx, old),
	} {
		if !errors.Is(err, block.ErrDisk) || errors.Is(err, block.ErrNotFound) {
			t.Errorf("%s: %v, want ErrDisk", name, err)
		}
	}
	if files, _ := filepath.Glob(filepath.Join(root, "blocks", "*", "*")); len(files) != 1 {
		t.Errorf("the copy has the blocks %v", files)
	}

	if err := errors.Join(os.Rename(root, root+".copy"), os.Rename(root+".gone", root)); err != nil {
		t.Fatal(err)
	}
	_, readErr = d.Read(ctx, inProgress, nil)
	if err := errors.Join(readErr, d.Write(ctx, late, nil)); err != nil {
		t.Errorf("after the return of the disk: %v", err)
	}
}

func TestClosed(t *testing.T) {
	m := newMachine(t)
	_, d, stop := m.open()
	stop()
	ctx := context.Background()
	_, readErr := d.Read(ctx, block.Hash{1}, nil)
	for _, err := range []error{readErr, d.Write(ctx, block.Hash{1}, nil), d.Remove(ctx, block.Hash{1})} {
		if !errors.Is(err, block.ErrDisk) {
			t.Errorf("error %v, want ErrDisk", err)
		}
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

//fuzz:others
func FuzzMarker(f *testing.F) {
	f.Add("granary disk 1\n000102030405060708090a0b0c0d0e0f\n")
	f.Add("granary disk 2\n")
	f.Add("granary disk 2\nid 000102030405060708090a0b0c0d0e0f\nkey-check 0a\ndata-key 0b\n")
	f.Add("granary disk 2\nnew line\n\nid 000102030405060708090a0b0c0d0e0f\n")
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parseMarker(text)
		again, _ := parseMarker(m.encode())
		if err == nil && (len(m.encode()) != len(text) || again.encode() != m.encode() || m.id == ID{}) {
			t.Errorf("%q was read as %+v", text, m)
		}
	})
}

//fuzz:others
func FuzzName(f *testing.F) {
	f.Add(strings.Repeat("0a", 32))
	f.Add(strings.Repeat("0A", 32))
	f.Fuzz(func(t *testing.T, name string) {
		if h, ok := parseBlockFileName(name); ok && h.String() != name {
			t.Errorf("%q was read as %s", name, h)
		}
	})
}
