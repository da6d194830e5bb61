package powercut

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"syscall"
	"testing"

	"granary/prod/internal/system/durable"
)

// Recording is the history of a directory and of the syncs in it. A process can make only one at a time, so tests that
// use one must not be parallel.
type Recording struct {
	t        testing.TB
	root     string
	ignored  []string
	stop     func()
	verified bool

	mu       sync.Mutex // held during every sync, so that other goroutines can only make changes that are unsynced
	nodes    map[inode]*node
	rootNode *node
	changes  []change // observed since the last step
	steps    []step
	promise  *promise
	killAt   string // see Kill
	killed   bool
}

type inode struct{ device, number uint64 }

// node is a file or a directory.
type node struct {
	isDir  bool
	file   *os.File // kept open, so that the inode's number is not reused
	latest *version
}

// version is the state of a node at some time. It is immutable.
type version struct {
	entries map[string]*node // of a directory
	data    []byte           // of a file, without its trailing zeros
	size    int
	atomic  bool // the change to this version cannot be torn
}

type change struct {
	node *node
	to   *version
}

type promise struct {
	name  string
	check func() error
}

// step is a moment at which the power may be cut, followed by a sync unless op is zero.
type step struct {
	changes []change // since the previous step
	promise *promise

	op        durable.Op
	target    *node
	committed *version // the result of a durable.AtomicCommit
	stack     []runtime.Frame
}

// TempDir is like t.TempDir, but prefers a directory in memory, where Verify builds its states many times faster.
func TempDir(t testing.TB) string {
	const memory, freeBytesMin = "/dev/shm", 2 << 30 // a node leaves a reserve, and containers have little room there
	var stat syscall.Statfs_t
	if syscall.Statfs(memory, &stat) == nil && int64(stat.Bavail)*int64(stat.Bsize) >= freeBytesMin {
		if dir, err := os.MkdirTemp(memory, "powercut"); err == nil {
			t.Cleanup(func() { os.RemoveAll(dir) })
			return dir
		}
	}
	return t.TempDir()
}

// Record starts to observe the directory root, whose current content counts as durable. The test must call Verify.
//
// Files whose relative paths match one of the ignored patterns (see filepath.Match) are absent after a cut, as are
// sockets and symbolic links. Hard links become copies, and must not lead outside root or to an ignored file, because
// the syncs of those are not observed.
func Record(t testing.TB, root string, ignored ...string) *Recording {
	r := &Recording{t: t, root: root, ignored: ignored, nodes: map[inode]*node{}}
	r.addStep(step{op: durable.Op{Kind: durable.FileSystemSync}})
	r.stop = sync.OnceFunc(durable.Intercept(r.intercept))
	t.Cleanup(func() {
		r.stop()
		for _, n := range r.nodes {
			n.file.Close()
		}
		if !r.verified && !t.Failed() && !t.Skipped() {
			t.Error("the recording was never verified")
		}
	})
	return r
}

// Promise states what must hold after a power cut from now until the next promise. Verify calls check with the
// directory in a state that the cut could leave. check may modify the directory, but must close what it opens.
func (r *Recording) Promise(name string, check func() error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.promise = &promise{name, check}
	r.addStep(step{})
}

var errKilled = errors.New("the process was killed")

// Kill runs f as a process that is killed just before it syncs path, and so leaves changes that the next process
// sees although they are not durable. That sync and all later ones of f return an error.
func (r *Recording) Kill(path string, f func()) {
	r.t.Helper()
	r.mu.Lock()
	r.killAt = path
	r.mu.Unlock()
	f()

	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.killed {
		r.t.Fatalf("%s was not synced", path)
	}
	r.killAt, r.killed = "", false
}

// intercept implements durable.Interceptor. It skips the real syncs, which would only cost time.
func (r *Recording) intercept(op durable.Op, perform func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.killed {
		return errKilled
	}
	r.killed = op.Path == r.killAt

	s := step{op: op, stack: callers()}
	if !r.isRedundant(op) {
		r.observeTree()
	}
	if info, err := os.Stat(op.Path); err == nil {
		s.target = r.nodes[inodeOf(info)]
	}
	s.changes = r.changes
	s.promise = r.promise
	r.changes = nil

	var err error
	if op.Kind == durable.AtomicCommit {
		err = perform()
		if s.target != nil {
			s.committed = r.readFile(s.target)
			s.target.latest = s.committed
		}
	}
	if r.killed {
		err = errKilled
		if s.committed != nil { // only the commit's last sync is missing
			s.committed.atomic = true
			r.changes = append(r.changes, change{s.target, s.committed})
		}
		s = step{changes: s.changes, promise: s.promise}
	}
	r.steps = append(r.steps, s)
	return err
}

// isRedundant reports whether op syncs a directory that is empty, and was empty when last observed. Opening a block
// disk syncs hundreds of those, and the next step covers all states that a cut could leave here.
func (r *Recording) isRedundant(op durable.Op) bool {
	info, err := os.Stat(op.Path)
	if err != nil || !info.IsDir() {
		return false
	}
	entries, err := os.ReadDir(op.Path)
	n := r.nodes[inodeOf(info)]
	return err == nil && len(entries) == 0 && (n == nil || len(n.latest.entries) == 0)
}

func callers() (stack []runtime.Frame) {
	pcs := make([]uintptr, 32)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		stack = append(stack, frame)
	}
	return stack
}

func (r *Recording) addStep(s step) {
	r.observeTree()
	s.changes = r.changes
	s.promise = r.promise
	r.changes = nil
	r.steps = append(r.steps, s)
}

func (r *Recording) observeTree() { r.rootNode = r.observe(".", map[*node]bool{}) }

func inodeOf(info fs.FileInfo) inode {
	stat := info.Sys().(*syscall.Stat_t)
	return inode{uint64(stat.Dev), stat.Ino}
}

// observe records the changes at and below a relative path. It returns nil if the path has vanished.
func (r *Recording) observe(path string, seen map[*node]bool) *node {
	n, err := r.openNode(filepath.Join(r.root, path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.t.Error(err)
	}
	if n == nil || seen[n] {
		return n
	}
	seen[n] = true

	var v *version
	if n.isDir {
		v = r.readDir(path, seen)
	} else {
		v = r.readFile(n)
	}
	if v.size != n.latest.size || !bytes.Equal(v.data, n.latest.data) || !maps.Equal(v.entries, n.latest.entries) {
		n.latest, r.changes = v, append(r.changes, change{n, v})
	}
	return n
}

func (r *Recording) openNode(path string) (*node, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if n := r.nodes[inodeOf(info)]; n != nil {
		return n, f.Close()
	}
	n := &node{isDir: info.IsDir(), file: f, latest: emptyVersion}
	r.nodes[inodeOf(info)] = n
	return n, nil
}

// emptyVersion is the first version of every node.
var emptyVersion = &version{}

func (r *Recording) readDir(path string, seen map[*node]bool) *version {
	entries, err := os.ReadDir(filepath.Join(r.root, path))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.t.Error(err)
	}

	v := &version{entries: map[string]*node{}}
	for _, e := range entries {
		child := filepath.Join(path, e.Name())
		ignored := slices.ContainsFunc(r.ignored, func(pattern string) bool {
			matched, _ := filepath.Match(pattern, child)
			return matched
		})
		if ignored || (!e.IsDir() && !e.Type().IsRegular()) {
			continue
		}
		v.entries[e.Name()] = r.observe(child, seen)
		if v.entries[e.Name()] == nil {
			return r.readDir(path, seen) // another goroutine has renamed or removed the file
		}
	}
	return v
}

// readFile returns the current version of a file. Logs and bbolt files end in megabytes of zeros, which it does not
// keep.
func (r *Recording) readFile(n *node) *version {
	v := &version{}
	var chunk, zeros [32 << 10]byte
	for {
		count, err := n.file.ReadAt(chunk[:], int64(v.size))
		if !bytes.Equal(chunk[:count], zeros[:count]) {
			v.data = append(v.data, make([]byte, v.size-len(v.data))...)
			v.data = append(v.data, bytes.TrimRight(chunk[:count], "\x00")...)
		}
		v.size += count
		if err != nil {
			if err != io.EOF {
				r.t.Error(err)
			}
			return v
		}
	}
}
