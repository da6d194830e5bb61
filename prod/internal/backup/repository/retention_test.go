package repository

import (
	"slices"
	"testing"
)

func wantRetention(t *testing.T, situation string, m *memory, want Retention) {
	t.Helper()
	if got := must(m.open().Retention(ctx)); got != want {
		t.Errorf("%s: the retention is %v, want %v", situation, got, want)
	}
}

func TestStoredRetentionOutlastsDamage(t *testing.T) {
	m := newMemory()
	check(t, m.open().SetRetention(ctx, Retention{Keep: 1, KeepMonthly: 12}))
	m.backUp(files{"b/a": "1"})

	m.advance(-day)
	earlierPacks := m.names("q")
	want := Retention{Keep: 365}
	check(t, m.open().SetRetention(ctx, want))
	packs := m.names("q")
	for _, id := range m.names("") {
		damaged := m.clone()
		delete(damaged.blobs, id)
		wantRetention(t, "without "+string(id), damaged, want)
	}

	m.backUp(files{"b/a": "2"})
	for _, id := range packs {
		if !slices.Contains(earlierPacks, id) {
			delete(m.blobs, id)
		}
	}
	m.backUp(files{"b/a": "3"})
	m.pruneDaily(1)
	wantRetention(t, "without both of its records", m, want)
}

func TestRetentionOfFullDestinationCanBeShortened(t *testing.T) {
	m := newMemory()
	check(t, m.open().SetRetention(ctx, Retention{Keep: 30}))
	m.backUp(files{"b/a": "1"})
	m.backUp(files{"b/a": "2"})

	m.limit = m.totalSize("")
	check(t, m.open().SetRetention(ctx, Retention{Keep: 1}))
	wantRetention(t, "after the change", m, Retention{Keep: 1})
}
