package importer

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A watermark never covers a key that could not be copied, or the keys that the source has yet to receive.
func TestWatermarkCoversOnlyCopiedKeys(t *testing.T) {
	inYear := func(year int) time.Time { return time.Date(year, 1, 1, 0, 0, 0, 0, time.UTC) }
	for name, test := range map[string]struct {
		isPresent   map[int]bool // by the year of the key
		lastCovered int
	}{
		"all copied":  {map[int]bool{2002: true, 2003: true}, 2003},
		"failed copy": {map[int]bool{2002: true, 2003: false, 2004: true}, 2002},
		"deleted key": {map[int]bool{2001: false, 2002: true}, 2002},
		"future date": {map[int]bool{2002: true, 2200: true}, 2002},

		"written during the run": {map[int]bool{2002: true, 2011: true}, 2002},
	} {
		w := watermark{saved: inYear(2001), began: inYear(2010)}
		for year, isPresent := range test.isPresent {
			w.observeKey(inYear(year), isPresent)
		}
		if want := test.isPresent[2011]; w.hasLaterCopy != want {
			t.Errorf("%s: a copy lies beyond the watermark: %v, want %v", name, w.hasLaterCopy, want)
		}
		next := watermark{saved: w.reachedDate()}
		if !next.covers(inYear(test.lastCovered)) || next.covers(inYear(test.lastCovered+1)) {
			t.Errorf("%s: the watermark is %v, want one in %d", name, next.saved, test.lastCovered)
		}
	}
}

// A date in the future does not show whether a key is new, so it counts as copied once any run has ended.
func TestWatermarkCoversFutureDates(t *testing.T) {
	future := time.Now().AddDate(2, 0, 0)
	if (&watermark{}).covers(future) || !(&watermark{isTagged: true}).covers(future) {
		t.Error("want a future date to be covered after the first run, and not before")
	}
}

func TestWatermarkTagFollowsSymbolicLinks(t *testing.T) {
	dir, link := t.TempDir(), filepath.Join(t.TempDir(), "link")
	if err := os.Symlink(dir, link); err != nil {
		t.Skipf("cannot create a symbolic link: %v", err)
	}
	tagOf := func(root string) string {
		tag, err := (&BucketTask{From: &DirectorySource{Root: root}}).watermarkTag()
		if err != nil {
			t.Fatal(err)
		}
		return tag
	}
	if got, want := tagOf(link), tagOf(dir); got != want {
		t.Errorf("the link has the tag %s, but its directory has %s", got, want)
	}
}
