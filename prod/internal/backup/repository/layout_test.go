package repository

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/kopia/kopia/repo/blob"

	"granary/prod/internal/system/powercut"
)

// TestCarriedCopies opens and continues copies of a bucket in several layouts.
func TestCarriedCopies(t *testing.T) {
	const unusual = `{"default":[2],"maxNonShardedLength":20,"overrides":[{"prefix":"p","shards":[1,1,1]}]}`
	m, history := newMemory(), []files{{"b/a": "1"}, {"b/a": "2"}}
	m.backUp(history[0])
	for name, c := range map[string]struct {
		actual, stored string
		want           error
	}{
		"download":          {},
		"sync-to":           {actual: usualLayouts[1], stored: usualLayouts[1]},
		"unusual":           {actual: unusual, stored: unusual},
		"wrong description": {actual: usualLayouts[1], stored: usualLayouts[0]},
		"no description":    {actual: usualLayouts[2]},
		"unknown":           {actual: unusual, stored: "damaged", want: ErrDamaged},
	} {
		t.Run(name, func(t *testing.T) {
			o := inDirectory(powercut.TempDir(t))
			l, ok := parseLayout(c.actual)
			l.isDownload = !ok
			blobs := maps.Clone(m.blobs)
			if c.stored != "" {
				blobs[layoutFile] = []byte(c.stored)
			}
			for id, data := range blobs {
				name := filepath.Join(o.Location, l.path(id))
				check(t, errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, data, 0o600)))
			}

			r, err := Open(ctx, o)
			wantError(t, err, c.want)
			want := c.stored
			if err == nil {
				must(backUp(r, history[1], Outcome{Complete: true}))
				check(t, r.Close())
				r, want = must(Open(ctx, o)), c.actual
				check(t, errors.Join(verifyAll(r, history, requiredRuns{1, 2}), r.Close()))
			}
			if got, _ := os.ReadFile(filepath.Join(o.Location, layoutFile)); string(got) != want {
				t.Errorf("%s has %q, want %q", layoutFile, got, want)
			}
		})
	}
}

// TestCheckKeepsCopyThatItCannotRead damages an index blob, and fails the reads of its copy during a check.
func TestCheckKeepsCopyThatItCannotRead(t *testing.T) {
	m, f := newMemory(), files{"b/a": "1"}
	run := m.backUp(f)
	damaged := m.names(indexPrefix)[0]
	m.flip(damaged, 40)
	r := m.open()
	m.hook = func(op string, id blob.ID) error {
		if op == "read" && id == copyPrefix+damaged {
			return errInjected
		}
		return nil
	}
	wantError(t, errorOf(r.Check(ctx, nil)), errInjected)
	m.hook = noFaults
	check(t, verifyRun(m.open(), run, f))
}
