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
func deletedKey() *BucketContents {
	return &BucketContents{
		Versioned: true,
		Versions: []ListedVersion{
			{Key: "k", Version: "v2", Latest: true, Marker: true}, {Key: "k", Version: "v1", ETag: "a", Size: 5}},
	}
}

func TestExpired(t *testing.T) {
	h := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Outcome: OK}, {Kind: Put, Key: "unknown"},
		{Kind: Put, Key: "tmp/a", Outcome: OK}}}
	c := &BucketContents{Versions: []ListedVersion{{Key: "k", Latest: true}}, Uploads: []string{"k"}}
	expectFaults(t, "all expired", LifecycleExpired(c, "tmp/", h))
	c.Versions = append(c.Versions, ListedVersion{Key: "tmp/a", Latest: true, Marker: true})
	c.Uploads = append(c.Uploads, "tmp/b")
	expectFaults(t, "a marker and an upload stay", LifecycleExpired(c, "tmp/", h), NotExpired, NotExpired)
	expectFaults(t, "another key expired", LifecycleExpired(deletedKey(), "tmp/", h), Lost)
}

func TestUsage(t *testing.T) {
	expectFaults(t, "equal", UsageMatchesListings(deletedKey(), UsageCounts{Versions: 2, Bytes: 5}))
	for name, u := range map[string]UsageCounts{
		"objects":  {Objects: 1, Versions: 2, Bytes: 5},
		"versions": {Versions: 1, Bytes: 5},
		"bytes":    {Versions: 2},
		"uploads":  {Versions: 2, Bytes: 5, Uploads: 1},
	} {
		expectFaults(t, name, UsageMatchesListings(deletedKey(), u), WrongUsage)
	}
}

func TestMirror(t *testing.T) {
	put, marker := NotificationEvent{bucket.EventPut, "k", "v1", "a", "1"}, NotificationEvent{bucket.EventMarker,
		"k", "v2", "", "2"}
	created := NotificationEvent{bucket.EventPut, "k", "v3", "b", "3"}
	deleted := NotificationEvent{bucket.EventDeleted, "k", "v3", "", "4"}
	c := deletedKey()
	expectFaults(t, "repeated and reordered", EventsReproduceBucket(c, []NotificationEvent{marker, deleted, put,
		created, put}))
	expectFaults(t, "a creation is missing", EventsReproduceBucket(c, []NotificationEvent{marker}), MirrorDiffers)
	expectFaults(t, "a deletion is missing", EventsReproduceBucket(c, []NotificationEvent{put, marker, created}),
		MirrorDiffers)
	created.Sequencer = "5"
	expectFaults(t, "a creation follows its deletion", EventsReproduceBucket(c, []NotificationEvent{put, marker,
		deleted, created}), MirrorDiffers)
	marker.Sequencer = "0"
	expectFaults(t, "another version seems current", EventsReproduceBucket(c, []NotificationEvent{put, marker}),
		MirrorDiffers)

	plain := &BucketContents{Versions: []ListedVersion{{Key: "k", Version: "null", ETag: "a", Latest: true}}}
	put.Version, created.Version = "", ""
	expectFaults(t, "no versioning", EventsReproduceBucket(plain, []NotificationEvent{put}))
	expectFaults(t, "another object is last", EventsReproduceBucket(plain, []NotificationEvent{created, put}),
		MirrorDiffers)
}

func TestPhantoms(t *testing.T) {
	events := []NotificationEvent{{bucket.EventPut, "k", "v1", "a", "1"}, {bucket.EventPut, "k", "v3", "b", "3"},
		{bucket.EventDeleted, "k", "v3", "", "4"}}
	h := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Version: "v3", Outcome: OK}}}
	expectFaults(t, "acknowledged", PhantomVersions(deletedKey(), events, h))
	expectFaults(t, "never existed", PhantomVersions(deletedKey(), events, &VersionHistory{}), PhantomVersion,
		PhantomVersion)

	first := NotificationEvent{bucket.EventPut, "k", "v0", "a", "00"}
	retraction := NotificationEvent{bucket.EventDeleted, "k", "v0", "", "01"}
	expectFaults(t, "retried", PhantomVersions(deletedKey(), []NotificationEvent{first, events[0], retraction}, h))
	expectFaults(t, "not retracted", PhantomVersions(deletedKey(), []NotificationEvent{first, events[0]}, h),
		PhantomVersion)
	first.ETag = "other"
	expectFaults(t, "not retried", PhantomVersions(deletedKey(), []NotificationEvent{first, events[0], retraction}, h),
		PhantomVersion)
}

func TestDuplicateVersions(t *testing.T) {
	c := &BucketContents{Versions: []ListedVersion{{Key: "k", Version: "v1", ETag: "a"},
		{Key: "k", Version: "v2", Marker: true}, {Key: "k", Version: "v3", Marker: true},
		{Key: "other", Version: "v4", ETag: "a"}}}
	expectFaults(t, "distinct writes", DuplicateVersions(c))
	c.Versions = append(c.Versions, ListedVersion{Key: "k", Version: "v0", ETag: "a"})
	expectFaults(t, "one write twice", DuplicateVersions(c), DuplicateVersion)
}

func TestDelivered(t *testing.T) {
	events := []NotificationEvent{{bucket.EventPut, "k", "v1", "a", "1"}, {bucket.EventMarker, "k", "v2", "", "2"},
		{bucket.EventDeleted, "k", "v1", "", "3"}}
	objects := &History{Ops: []Op{{Kind: Put, Key: "k", ETag: "a", Outcome: OK},
		{Kind: Put, Key: "k", ETag: "b"}, {Kind: Delete, Key: "k", Outcome: OK}}}
	versions := &VersionHistory{Ops: []VersionOp{{Kind: Put, Key: "k", Version: "v1", Outcome: OK},
		{Kind: Delete, Key: "k", Version: "v2", Outcome: OK},
		{Kind: Delete, Key: "k", Version: "v1", ByID: true, Outcome: OK}}}
	c := deletedKey()
	expectFaults(t, "objects", EventsDelivered(c, events, objects))
	expectFaults(t, "no creation", EventsDelivered(c, events[1:], objects), Undelivered)
	expectFaults(t, "no deletion", EventsDelivered(c, events[:1], objects), Undelivered)
	expectFaults(t, "versions", VersionEventsDelivered(c, events, versions))
	for i, e := range events {
		rest := slices.Delete(slices.Clone(events), i, i+1)
		expectFaults(t, "without "+e.Name, VersionEventsDelivered(c, rest, versions), Undelivered)
	}
}

func TestReplicaEqualsBucket(t *testing.T) {
	c := &BucketContents{Versions: []ListedVersion{{Key: "a", ETag: "1", Latest: true}, {Key: "a", ETag: "0"},
		{Key: "b", Marker: true, Latest: true}, {Key: "b", ETag: "2"}}}
	expectFaults(t, "equal", ReplicaEqualsBucket(c, map[string]string{"a": "1"}))
	expectFaults(t, "missing", ReplicaEqualsBucket(c, nil), ReplicaDiffers)
	expectFaults(t, "outdated", ReplicaEqualsBucket(c, map[string]string{"a": "0"}), ReplicaDiffers)
	expectFaults(t, "not deleted", ReplicaEqualsBucket(c, map[string]string{"a": "1", "b": "2"}), ReplicaDiffers)
}
