package repository

import (
	"fmt"
	"testing"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

// A round reads every pack, and no share much more than its part. A slow destination lengthens the round.
func TestSharesCoverAllPacks(t *testing.T) {
	m := newMemory()
	for i := range 8 {
		m.backUp(files{fmt.Sprint("b/", i): noise(100_000)})
	}
	for _, tt := range []struct {
		share              Share
		packsMax, roundMin int
	}{
		{Share{Parts: 1}, 8, 1},
		{Share{Parts: 4}, 3, 4},
		{Share{Parts: 2, TimeLimit: time.Minute}, 1, 7},
	} {
		seen := map[blob.ID]bool{}
		for run, round := 0, 1; run < round; run++ {
			r, read := m.open(), map[blob.ID]bool{}
			m.hook = func(op string, id blob.ID) error {
				if op == "bytes" && id[0] == 'p' {
					read[id], seen[id] = true, true
					m.advance(time.Minute)
				}
				return nil
			}
			tt.share.PreviousRun = RunID(fmt.Sprint(run))
			v := must(r.VerifyShare(ctx, tt.share))
			if len(read) > tt.packsMax || v.RoundRuns < tt.roundMin || r.HasFoundDamage() {
				t.Fatalf("%+v: read %d packs of data, with the result %+v", tt.share, len(read), v)
			}
			tt.share.After, round = v.Last, max(round, v.RoundRuns)
		}
		if len(seen) != 8 {
			t.Errorf("%+v: a round has read %d of 8 packs of data", tt.share, len(seen))
		}
	}
}

func TestShortAttemptsFinishRepair(t *testing.T) {
	const packs = 3
	m := newMemory()
	for i := range packs {
		m.backUp(files{fmt.Sprint("b/", i): noise(10_000)})
	}
	for _, id := range m.names("p") {
		m.flip(id, 5000)
	}
	wantError(t, errorOf(m.open().Check(ctx, nil)), ErrDamaged)

	// Each attempt lasts for the two reads that confirm the damage of one pack.
	var err error
	for range packs {
		reads := 0
		m.hook = func(op string, id blob.ID) error {
			if op == "read" && id[0] == 'p' {
				reads++
				m.advance(10 * time.Minute)
			}
			if reads > 2 {
				return errInjected
			}
			return nil
		}
		_, err = backUp(m.open(), files{"b/new": "1"}, Outcome{Complete: true})
	}
	check(t, err)
}

func TestRecognizeName(t *testing.T) {
	m := newMemory()
	m.backUp(files{"b/a": "1"})
	m.backUp(files{"b/a": "2"})
	m.pruneDaily(1)
	for _, id := range m.names("") {
		if role, keys := RecognizeName("a/" + string(id)); role == NoRole || keys != "a/kopia.repository" {
			t.Errorf("%s has the role %d, and the keys %q", id, role, keys)
		}
	}
	for _, name := range []string{"", "/", ".f", "//.f", "photo.jpg", "a/granary.txt", "xs1", "kopia.repository/a"} {
		if role, _ := RecognizeName(name); role != NoRole {
			t.Errorf("%q has the role %d", name, role)
		}
	}
}
