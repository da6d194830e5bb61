package repository

import (
	"testing"
	"time"
)

func TestMergedRecordsAreCopiedAgain(t *testing.T) {
	for name, command := range map[string]func(*Repository) error{
		"check": func(r *Repository) error { return errorOf(r.Check(ctx, nil)) },
		"run":   func(r *Repository) error { return errorOf(r.Begin(ctx, "cluster", time.Time{})) },
	} {
		m := newMemory()
		m.backUp(files{"b/a": "1"})
		m.backUp(files{"b/a": "2"})
		r := m.open()
		records := must(r.findRecords(ctx, snapshotType))
		for chunk := range r.records {
			check(t, r.contents.DeleteContent(ctx, chunk))
		}
		check(t, r.saveRecords(ctx, records...))

		check(t, command(m.open()))
		for _, pack := range m.names("q") {
			damaged := m.clone()
			delete(damaged.blobs, pack)
			if runs := must(damaged.open().Runs(ctx)); len(runs) != 2 {
				t.Errorf("after a %s, the loss of one pack leaves the runs %v", name, numbers(runs))
			}
		}
	}
}
