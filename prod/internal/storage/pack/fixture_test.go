package pack

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"granary/core/store/block"
	"granary/prod/internal/system/durable"
	"granary/prod/internal/system/powercut"
)

var byPath durable.Dir

// fixture is a store that can be restarted.
type fixture struct {
	*Store
	t      testing.TB
	opts   Options
	isHeld bool
}

func newFixture(t testing.TB, opts Options) *fixture {
	f := &fixture{t: t, opts: opts}
	f.opts.Dir = filepath.Join(powercut.TempDir(t), "packs")
	f.opts.IsHeld = func() bool { return f.isHeld }
	if opts.Always == nil { // no crash or damage in any test may trip an assertion
		f.opts.Always = func(cond bool, what string) bool {
			if !cond {
				t.Errorf("assertion failed: %s", what)
			}
			return cond
		}
	}
	f.crash()
	return f
}

func (f *fixture) must(errs ...error) {
	f.t.Helper()
	if err := errors.Join(errs...); err != nil {
		f.t.Fatal(err)
	}
}

// crash opens the store again, as after the process was killed.
func (f *fixture) crash() {
	s, err := Open(byPath, f.opts)
	f.must(err)
	f.Store = s
}

func (f *fixture) restart() {
	f.must(f.Close(byPath))
	f.crash()
}

func (f *fixture) write(h block.Hash, content []byte) {
	f.t.Helper()
	f.must(f.Write(byPath, h, content, func() {}))
}

func (f *fixture) maintain() {
	f.t.Helper()
	if !f.NeedsMaintenance() { // like a node, so that a test fails if this overlooks its work
		return
	}
	f.must(f.RetryScans(byPath))
	for more := true; more; {
		var err error
		more, err = f.Maintain(f.t.Context(), byPath)
		f.must(err)
	}
}

// read returns nil for a missing block.
func (f *fixture) read(h block.Hash) (got []byte) {
	f.t.Helper()
	err := f.Read(f.t.Context(), byPath, h, func(r io.Reader, _ int64) (err error) {
		got, err = io.ReadAll(r)
		return err
	})
	if errors.Is(err, block.ErrNotFound) {
		return nil
	}
	f.must(err)
	return got
}

// expect checks Read, List and Walk. The hashes must begin with 0 or 1.
func (f *fixture) expect(want map[block.Hash][]byte) {
	f.t.Helper()
	listed := append(f.List(byPath, 0), f.List(byPath, 1)...)
	var walked []block.Hash
	for page := f.Walk(byPath, Position{}); page != nil; page = f.Walk(byPath, page[len(page)-1]) {
		for _, at := range page {
			walked = append(walked, at.Hash)
		}
	}
	hashes := slices.SortedFunc(maps.Keys(want), block.Hash.Compare)
	for _, got := range [][]block.Hash{listed, walked} {
		slices.SortFunc(got, block.Hash.Compare)
		if !slices.Equal(got, hashes) {
			f.t.Fatalf("found the blocks %.4v, want %.4v", got, hashes)
		}
	}
	for h, content := range want {
		if got := f.read(h); !bytes.Equal(got, content) {
			f.t.Fatalf("block %.4v is %.20q, want %.20q", h, got, content)
		}
	}
}

func (f *fixture) packPaths() []string {
	paths, _ := filepath.Glob(filepath.Join(f.opts.Dir, "*.pack"))
	return paths
}

// rawBytes returns the content of all packs.
func (f *fixture) rawBytes() (all []byte) {
	for _, path := range f.packPaths() {
		raw, err := os.ReadFile(path)
		f.must(err)
		all = append(all, raw...)
	}
	return all
}

// locate returns the newest record of a block.
func (f *fixture) locate(h block.Hash) (found Location) {
	all, err := Locate(f.opts.Dir)
	f.must(err)
	for _, at := range all {
		if at.Hash == h {
			found = at
		}
	}
	return found
}

func (f *fixture) overwrite(path string, offset int64, raw []byte) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	f.must(err)
	_, err = file.WriteAt(raw, offset)
	f.must(err, file.Close())
}

// fill writes blocks of three pages each.
func (f *fixture) fill(count int) map[block.Hash][]byte {
	blocks := map[block.Hash][]byte{}
	for n := range count {
		blocks[testHash(n)] = testContent(n, 9000)
		f.write(testHash(n), blocks[testHash(n)])
	}
	return blocks
}

func testHash(n int) block.Hash { return block.Hash{byte(n % 2), byte(n), byte(n >> 8)} }

// testContent returns content in which any 16 bytes reveal the version.
func testContent(version, size int) []byte {
	return bytes.Repeat(fmt.Appendf(nil, "<%06d>", version), size/8+1)[:size]
}
