package check

import (
	"slices"
	"testing"

	"granary/core/store/bucket"
)

func expectFaults(t *testing.T, name string, got []Violation, want ...ViolationKind) {
	t.Helper()
	if !slices.EqualFunc(got, want, func(v Violation, f ViolationKind) bool { return v.Kind == f }) {
		t.Errorf("%s: %v, want %v", name, got, want)
	}
}

// deletedKey is a bucket in which a delete marker hides the only version of a key.
func deletedKey() *Contents {
	return &Contents{Versioned: true, Versions: []ListedVersion{
		{Key: "k", Version: "v2", Latest: true, Marker: true}, {Key: "k", Version: "v1", ETag: "a", Size: 5}}}
}

func TestExpired(t *testing.T) {
	h := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Outcome: OK}, {Kind: Put, Key: "unknown"},
		{Kind: Put, Key: "tmp/a", Outcome: OK}}}
	c := &Contents{Versions: []ListedVersion{{Key: "k", Latest: true}}, Uploads: []string{"k"}}
	expectFaults(t, "all expired", Expired(c, "tmp/", h))
	c.Versions = append(c.Versions, ListedVersion{Key: "tmp/a", Latest: true, Marker: true})
	c.Uploads = append(c.Uploads, "tmp/b")
	expectFaults(t, "a marker and an upload stay", Expired(c, "tmp/", h), NotExpired, NotExpired)
	expectFaults(t, "another key expired", Expired(deletedKey(), "tmp/", h), Lost)
}

func TestUsage(t *testing.T) {
	expectFaults(t, "equal", Usage(deletedKey(), UsageCounts{Versions: 2, Bytes: 5}))
	for name, u := range map[string]UsageCounts{
		"objects": {Objects: 1, Versions: 2, Bytes: 5}, "versions": {Versions: 1, Bytes: 5},
		"bytes": {Versions: 2}, "uploads": {Versions: 2, Bytes: 5, Uploads: 1},
	} {
		expectFaults(t, name, Usage(deletedKey(), u), WrongUsage)
	}
}

func TestMirror(t *testing.T) {
	put, marker := Event{bucket.EventPut, "k", "v1", "a", "1"}, Event{bucket.EventMarker, "k", "v2", "", "2"}
	created := Event{bucket.EventPut, "k", "v3", "b", "3"}
	deleted := Event{bucket.EventDeleted, "k", "v3", "", "4"}
	c := deletedKey()
	expectFaults(t, "repeated and reordered", Mirror(c, []Event{marker, deleted, put, created, put}))
	expectFaults(t, "a creation is missing", Mirror(c, []Event{marker}), MirrorDiffers)
	expectFaults(t, "a deletion is missing", Mirror(c, []Event{put, marker, created}), MirrorDiffers)
	created.Sequencer = "5"
	expectFaults(t, "a creation follows its deletion", Mirror(c, []Event{put, marker, deleted, created}),
		MirrorDiffers)
	marker.Sequencer = "0"
	expectFaults(t, "another version seems current", Mirror(c, []Event{put, marker}), MirrorDiffers)

	plain := &Contents{Versions: []ListedVersion{{Key: "k", Version: "null", ETag: "a", Latest: true}}}
	put.Version, created.Version = "", ""
	expectFaults(t, "no versioning", Mirror(plain, []Event{put}))
	expectFaults(t, "another object is last", Mirror(plain, []Event{created, put}), MirrorDiffers)
}

func TestPhantoms(t *testing.T) {
	events := []Event{{bucket.EventPut, "k", "v1", "a", "1"}, {bucket.EventPut, "k", "v3", "b", "3"},
		{bucket.EventDeleted, "k", "v3", "", "4"}}
	h := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Version: "v3", Outcome: OK}}}
	expectFaults(t, "acknowledged", Phantoms(deletedKey(), events, h))
	expectFaults(t, "never existed", Phantoms(deletedKey(), events, &VersionHistory{}), PhantomVersion,
		PhantomVersion)

	first := Event{bucket.EventPut, "k", "v0", "a", "00"}
	retraction := Event{bucket.EventDeleted, "k", "v0", "", "01"}
	expectFaults(t, "retried", Phantoms(deletedKey(), []Event{first, events[0], retraction}, h))
	expectFaults(t, "not retracted", Phantoms(deletedKey(), []Event{first, events[0]}, h), PhantomVersion)
	first.ETag = "other"
	expectFaults(t, "not retried", Phantoms(deletedKey(), []Event{first, events[0], retraction}, h),
		PhantomVersion)
}

func TestDelivered(t *testing.T) {
	events := []Event{{bucket.EventPut, "k", "v1", "a", "1"}, {bucket.EventMarker, "k", "v2", "", "2"},
		{bucket.EventDeleted, "k", "v1", "", "3"}}
	objects := &History{Ops: []Op{{Kind: Put, Key: "k", ETag: "a", Outcome: OK},
		{Kind: Put, Key: "k", ETag: "b"}, {Kind: Delete, Key: "k", Outcome: OK}}}
	versions := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Version: "v1", Outcome: OK},
		{Kind: Delete, Key: "k", Version: "v2", Outcome: OK},
		{Kind: Delete, Key: "k", Version: "v1", ByID: true, Outcome: OK}}}
	c := deletedKey()
	expectFaults(t, "objects", Delivered(c, events, objects))
	expectFaults(t, "no creation", Delivered(c, events[1:], objects), Undelivered)
	expectFaults(t, "no deletion", Delivered(c, events[:1], objects), Undelivered)
	expectFaults(t, "versions", DeliveredVersions(c, events, versions))
	for i, e := range events {
		rest := slices.Delete(slices.Clone(events), i, i+1)
		expectFaults(t, "without "+e.Name, DeliveredVersions(c, rest, versions), Undelivered)
	}
}
