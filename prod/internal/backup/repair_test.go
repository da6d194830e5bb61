package backup

import (
	"context"
	"errors"
	"io"
	"testing"

	"granary/prod/internal/backup/contents"
	"granary/sim/testtier"
)

// findWriteLocked returns the version that has the key and the write of e.
func (c *fakeCluster) findWriteLocked(e contents.Entry) (*fakeVersion, error) {
	for _, v := range c.keys[e.Key] {
		if v.Write == e.Write {
			return v, nil
		}
	}
	return &fakeVersion{}, contents.ErrGone
}

func (c *fakeCluster) IsReadable(_ context.Context, e contents.Entry) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, err := c.findWriteLocked(e)
	return v.readErr == nil, err
}

func (c *fakeCluster) Repair(_ context.Context, e contents.Entry, open func() (io.ReadCloser, error)) error {
	body, err := open()
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	v, err := c.findWriteLocked(e)
	if err != nil {
		return err
	}
	if string(text) != v.text {
		return contents.ErrNotRepairable
	}
	v.readErr = nil
	return nil
}

// All versions here have the same ETag and size, so the restore must also try several candidates.
func TestRestoreRepairsListedVersions(t *testing.T) {
	testtier.SkipSlow(t)
	for _, batchSize := range []int{2, unreadableBatchMax} {
		f := newFixture(t)
		repairable := []*fakeVersion{f.put("d/edited", "1"), f.put("d/edited", "2"), f.put("d/trashed", "3")}
		unselected := f.put("d.txt", "4")
		f.putDeleteMarker("d/trashed")
		f.put("d/deleted", "5")
		f.put("d/intact", "6")
		f.put("former name", "7")
		f.createCompleteRun()

		delete(f.keys, "d/deleted")
		delete(f.keys, "former name")
		repairable = append(repairable, f.put("d/renamed", "7"))
		for _, v := range append(repairable, unselected, f.put("d/newer", "8")) {
			v.readErr = contents.ErrLost
		}

		r := f.openNewest()
		r.unreadableBatchSize = batchSize
		f.must(r.RestoreCurrent(t.Context(), f.fakeCluster, r.Report.Buckets[0], "", "d", contents.Missing))
		f.expectEqual("outcomes", r.Result.Versions, Outcomes{Restored: 1, Unchanged: 1, Repaired: 4, Unreadable: 1})
		f.expectEqual("versions", f.fakeCluster,
			"d.txt=4 d/deleted=5 d/edited=2,1 d/intact=6 d/newer=8 d/renamed=7 d/trashed=-,3")
		for _, v := range repairable {
			f.must(v.readErr)
		}
	}
}

func TestRestoreContinuesWithoutListing(t *testing.T) {
	f := newFixture(t)
	f.put("a", "1")
	f.put("b", "2")
	f.createCompleteRun()
	delete(f.keys, "b")
	f.listErr = errors.New("no listing")

	r := f.openNewest()
	f.must(r.RestoreCurrent(t.Context(), f.fakeCluster, r.Report.Buckets[0], "", "", contents.Missing))
	f.expectEqual("versions", f.fakeCluster, "a=1 b=2")
	f.expectEqual("failures", r.Result.Failures.Count, 1)
}
