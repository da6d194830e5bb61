package pack

import (
	"errors"
	"os"
	"slices"
	"testing"

	"granary/core/rt"
)

// Each case imitates a bug in a store that has one block, whose record is r. The assertion must be reported, and the
// block must still have its content after a crash.
func TestAssertionsPreventDestruction(t *testing.T) {
	punch := func(f *fixture, verified, punched record) error {
		file, err := f.catalog.openRecord(byPath, verified, os.O_RDWR)
		f.must(err)
		defer file.Close()
		return f.eraser.punchRecord(file, punched)
	}
	asDead := func(r record) record {
		r.state = dead
		return r
	}

	for _, c := range []struct {
		name     string
		opts     Options
		bug      func(f *fixture, r record) error
		wantRule string
	}{{
		name: "write without a sync",
		bug: func(f *fixture, _ record) error {
			return f.appender.finishWrite(byPath, f.appender.beginWrite(byPath, testHash(0), []byte("new")))
		},
		wantRule: "a record is durable before it replaces another",
	}, {
		name: "compaction obeys NoSync",
		opts: Options{NoSync: true},
		bug: func(f *fixture, r record) error {
			return f.appender.finishWrite(byPath, f.compactor.appendCopy(byPath, r))
		},
		wantRule: "a record is durable before it replaces another",
	}, {
		name: "compaction does not lock the block",
		bug: func(f *fixture, r record) error {
			w := f.compactor.appendCopy(byPath, r)
			f.write(testHash(0), f.read(testHash(0)))
			return f.appender.finishWrite(byPath, w)
		},
		wantRule: "compaction brings back no removed or replaced record",
	}, {
		name:     "hole in a live record",
		bug:      func(f *fixture, r record) error { return punch(f, r, r) },
		wantRule: "only a torn or dead record is erased",
	}, {
		name: "hole that is too long",
		bug: func(f *fixture, r record) error {
			longer := asDead(r)
			longer.pages++
			return punch(f, r, longer)
		},
		wantRule: "a hole covers exactly the record whose header was verified",
	}, {
		name: "hole in a linked pack",
		bug: func(f *fixture, r record) error {
			f.must(os.Link(f.catalog.packOf(r).path, f.opts.Dir+".link"))
			return punch(f, r, asDead(r))
		},
		wantRule: "no hole is punched in a pack with other hard links",
	}, {
		name: "deletion of a pack with a record",
		bug: func(f *fixture, r record) error {
			f.restart() // the pack is no longer the active one
			return f.eraser.removePack(byPath, f.catalog.packOf(r))
		},
		wantRule: "only a pack that is out of use is deleted",
	}, {
		name: "deletion of the empty active pack",
		bug: func(f *fixture, _ record) error {
			f.must(f.appender.startPack(byPath))
			return f.eraser.removePack(byPath, f.appender.active)
		},
		wantRule: "only a pack that is out of use is deleted",
	}} {
		t.Run(c.name, func(t *testing.T) {
			var broken []string
			c.opts.Always = func(cond bool, what string) bool {
				if !cond {
					broken = append(broken, what)
				}
				return cond
			}
			f := newFixture(t, c.opts)
			blocks := f.fill(1)

			err := c.bug(f, f.catalog.lookUp(testHash(0))[0])
			if !errors.Is(err, rt.ErrAssertion) || !slices.Equal(broken, []string{c.wantRule}) {
				t.Errorf("got the error %v and the broken rules %q, want %q", err, broken, c.wantRule)
			}
			f.crash()
			f.expect(blocks)
		})
	}
}
