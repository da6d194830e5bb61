package bolt

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"granary/core/lib/kv"
	"granary/core/rt"
	"granary/prod/internal/system/sched"
)

// With the LogState of a killed store, ViewFile notices the losses that the files alone do not show.
func TestViewFileNoticesLostLog(t *testing.T) {
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	env := sched.New(rt.NodeID{1}, sched.Options{})
	defer env.Stop(time.Minute)
	opts, announced := DefaultOptions(), 0
	opts.LogAdvanced = func() { announced++ }
	path := filepath.Join(t.TempDir(), "store")
	s, err := Open(env, path, opts)
	must(err)
	defer s.Close()

	// Each of three segments gets two commits, so the first and the third share a file.
	var states [3][][]byte // the files as a kill would leave them, in the order of FilePaths
	for segment := range states {
		if segment > 0 {
			must((*commitEngine)(s).checkpointAndWait())
		}
		for i := range 2 {
			must(s.Update(t.Context(), func(w kv.Writer) error { w.Put([]byte{1}, []byte{byte(i)}); return nil }))
		}
		for _, name := range FilePaths(path) {
			content, err := os.ReadFile(name)
			must(err)
			states[segment] = append(states[segment], content)
		}
	}
	if announced != len(states) {
		t.Errorf("LogAdvanced was called %d times, want once for each segment", announced)
	}

	torn := bytes.Clone(states[2][2])
	torn[s.LogState().End-4] ^= 1 // in the last record, before its padding

	const (
		tree      = 0
		unusedLog = 1
		log       = 2
	)
	for _, tt := range []struct {
		name    string
		file    int
		content []byte
		want    error
	}{
		{name: "intact", file: log, content: states[2][log]},
		{name: "empty log that was applied", file: unusedLog},
		{name: "empty log", file: log, want: ErrOutdated},
		{name: "truncated log", file: log, content: states[2][log][:512], want: ErrOutdated},
		{name: "damaged end", file: log, content: torn, want: ErrOutdated},
		{name: "older log", file: log, content: states[0][log], want: ErrOutdated},
		{name: "older tree", file: tree, content: states[0][tree], want: ErrOutdated},
	} {
		copies := FilePaths(filepath.Join(t.TempDir(), "store"))
		for i, name := range copies {
			must(os.WriteFile(name, states[2][i], 0o600))
		}
		must(os.WriteFile(copies[tt.file], tt.content, 0o600))
		view := ViewOptions{Options: opts, Log: s.LogState()}
		err := ViewFile(copies[tree], view, func(kv.Reader) error { return nil })
		if !errors.Is(err, tt.want) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.want)
		}
	}
}

// An idle node renews a few records, which must not make it rewrite its record of the log.
func TestBookkeepingLeavesLogEnd(t *testing.T) {
	opts := fast()
	opts.Fsync, opts.IsBookkeeping = true, func(key []byte) bool { return string(key) == "clock" }
	m := newModel(t, 1, opts)
	m.must(put(m.store, "row", "a"))
	before := m.store.LogState()
	m.must(put(m.store, "clock", "b"))
	if after := m.store.LogState(); before.End == 0 || after != before {
		t.Errorf("%+v became %+v", before, after)
	}

	m.must((*commitEngine)(m.store).checkpointAndWait())
	m.must(put(m.store, "clock", "c"))
	if end := m.store.LogState().End; end != 0 {
		t.Errorf("the next segment inherits the end %d", end)
	}
}

// If the newer meta page is damaged after a crash, bbolt uses the older one, which must lead to the log too.
func TestDamagedMetaPageKeepsLog(t *testing.T) {
	for _, last := range []string{"open", "checkpoint", "compaction"} {
		t.Run("after "+last, func(t *testing.T) {
			m := newModel(t, 1, separating())
			if last != "open" {
				m.write(50)
				m.checkpoint()
			}
			if last == "compaction" {
				m.must(compactAll(m.store, nil))
			}
			m.write(5)
			path := m.crash()

			m.damageNewerMetaPage(path)
			m.store, _ = open(t, path, m.opts)
			m.verify()
		})
	}
}

func (m *model) damageNewerMetaPage(path string) {
	raw, err := os.ReadFile(path)
	m.must(err)
	newer := raw
	if second := raw[treePageSize:]; native.Uint64(second[metaTxAt:]) > native.Uint64(raw[metaTxAt:]) {
		newer = second
	}
	newer[metaChecksumAt] ^= 1
	m.must(os.WriteFile(path, raw, 0o600))
}
