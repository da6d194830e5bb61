package datacmd

import (
	"testing"
	"time"
)

// TestVersionsAt checks that the newest version at or before the given time is selected for each key.
func TestVersionsAt(t *testing.T) {
	at := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	v := func(key, version string, after time.Duration) ObjectVersion {
		return ObjectVersion{Key: key, Version: version, Time: at.Add(after), Deleted: version[0] == 'd'}
	}
	then, unchanged := selectRestoreTargets([]ObjectVersion{
		v("back", "d3", time.Hour), v("back", "2", 500*time.Millisecond), v("back", "1", -time.Hour),
		v("gone", "d3", time.Hour), v("gone", "2", time.Minute), v("gone", "d1", -time.Minute),
		v("new", "1", time.Second),
		v("same", "1", -time.Second),
	}, at)
	if len(then) != 2 || then["back"].Version != "2" || !then["new"].Deleted || unchanged != 2 {
		t.Errorf("%d unchanged, others were %+v", unchanged, then)
	}
}
