package object

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/lib/codec"
	"granary/core/lib/hlc"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

// currentChange is a change of the current version of the key "k", whose content is "new", after "older".
type currentChange struct {
	name  string
	apply func(ctx context.Context, s *Store, version string) error
	// visible reports whether the result of a read, by key or by version id, includes the change.
	visible func(Info) bool
}

var currentChanges = []currentChange{
	{
		name:    "deletion",
		apply:   func(ctx context.Context, s *Store, v string) error { return removing("k", v)(ctx, s) },
		visible: func(i Info) bool { return i.Size != int64(len("new")) },
	},
	{
		name: "legal hold",
		apply: func(ctx context.Context, s *Store, v string) error {
			return s.SetLegalHold(ctx, testBucket, "k", v, true)
		},
		visible: func(i Info) bool { return i.Lock.LegalHold },
	},
	{
		name: "tags",
		apply: func(ctx context.Context, s *Store, _ string) error {
			return setTags(ctx, s, "k", "", "a=b")
		},
		visible: func(i Info) bool { return TaggingOf(i.Headers) != "" },
	},
}

// head describes the key "k" or one of its versions. It returns the zero Info if there is none.
func (n *testNode) head(version string) (info Info) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) (err error) {
		info, err = s.Head(ctx, testBucket, "k", version)
		if errors.Is(err, ErrNoSuchKey) || errors.Is(err, ErrNoSuchVersion) {
			return nil
		}
		return err
	})
	return info
}

// interrupt starts a change at the first node, and isolates that node after a delay. It returns the version
// that is changed, and a place for the result of the change.
func (c *testCluster) interrupt(change currentChange, delay time.Duration) (version string, result *error) {
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("k", "older")
	version, result = a.writes("k", "new"), new(error)
	c.Run(time.Second)
	*result = errors.New("no result yet")
	a.Env.Go("change", func() { *result = change.apply(a.Env.Background(), a.store, version) })
	c.Run(delay)
	c.isolate(a)
	return version, result
}

// eachInterruption calls f for each kind of change and each message of its protocol.
func eachInterruption(f func(change currentChange, delay time.Duration)) {
	for _, change := range currentChanges {
		for delay := roundTrip / 4; delay < 5*roundTrip; delay += roundTrip / 2 {
			f(change, delay)
		}
	}
}

// TestReadersFinishChange: wherever the change of a version is interrupted, a reader that sees it by version
// id or in a listing of versions also sees it in the object afterwards. No background job runs.
func TestReadersFinishChange(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: readers do not finish a pending change") {
		var disagreements []string
		eachInterruption(func(change currentChange, delay time.Duration) {
			readers := map[string]func(*testNode, string) bool{
				"by id": func(n *testNode, v string) bool { return change.visible(n.head(v)) }}
			if change.name == "deletion" {
				readers["listing"] = func(n *testNode, _ string) bool {
					return n.versions(VersionsQuery{Max: PageMax}) == "k:5*"
				}
			}
			for reader, sees := range readers {
				c := newClusterOf(t, 60, 0, flat(), table.GCConfig{}, mutant)
				v, _ := c.interrupt(change, delay)
				if ofVersion := sees(c.nodes[1], v); ofVersion != change.visible(c.nodes[2].head("")) {
					disagreements = append(disagreements, fmt.Sprintf("%s cut after %v: visible %s: %v",
						change.name, delay, reader, ofVersion))
				}
				c.Sched.Stop()
			}
		})
		if (len(disagreements) > 0) != (mutant != "") {
			t.Errorf("mutant %q: the object disagrees with its version: %q", mutant, disagreements)
		}
	}
}

// TestJobFinishesChange: without any reader, the replicas finish an interrupted change, and usage follows.
// The coordinator reports a definite failure only for a change that never becomes visible.
func TestJobFinishesChange(t *testing.T) {
	eachInterruption(func(change currentChange, delay time.Duration) {
		c := newTestCluster(t, 61, 0)
		defer c.Sched.Stop()
		c.startAll()
		v, result := c.interrupt(change, delay)
		c.Run(time.Minute)
		b := c.nodes[1]
		ofObject := change.visible(b.head(""))
		b.must(func(ctx context.Context, s *Store) error {
			u, err := s.Usage(ctx, testBucket)
			if gone := ofObject && change.name == "deletion"; u.Objects != 1 || (u.Versions == 1) != gone {
				t.Errorf("%s cut after %v: visible in the object: %v, usage %+v", change.name, delay, ofObject, u)
			}
			return err
		})
		for _, row := range b.rows().versions {
			if row.Winner.Pending {
				t.Errorf("%s cut after %v: still pending", change.name, delay)
			}
		}
		ofVersion := change.visible(b.head(v))
		if ofObject != ofVersion || (ofVersion != (*result == nil) && !errors.Is(*result, quorum.ErrUnknown)) {
			t.Errorf("%s cut after %v: visible in the object: %v, in the version: %v, result: %v",
				change.name, delay, ofObject, ofVersion, *result)
		}
	})
}

// storeUnacknowledged stores a version of "k" at one replica, as a write does whose coordinator stops.
func (n *testNode) storeUnacknowledged(data string) (v model.Version) {
	n.c.T.Helper()
	v = model.Version{
		ID:         VersionID{9},
		Stamp:      n.now(),
		State:      model.StateComplete,
		Size:       int64(len(data)),
		Inline:     true,
		Versioning: bucket.Versioned,
	}
	n.must(func(ctx context.Context, s *Store) error {
		rows, err := s.rows.BuildRows("k", v)
		payload, _ := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte("k"), v.BlockOwners()[0], 0),
			model.ContentRow{Data: []byte(data)})
		return errors.Join(err, n.tables.Apply(ctx, model.PartitionKeyOf(testBucket),
			append([]replica.Row{payload}, rows...)))
	})
	return v
}

// TestLateVersion: an unacknowledged version that one replica has spreads after an older version was
// restored. It is the latest version then, so it becomes the object.
func TestLateVersion(t *testing.T) {
	c := newTestCluster(t, 63, 0)
	c.setVersioning(bucket.Versioned)
	a, late := c.nodes[0], c.nodes[2]
	a.writes("k", "1")
	c.Run(time.Second)
	c.isolate(late)
	late.storeUnacknowledged("22")
	c.Run(time.Second)
	a.removes("k", a.writes("k", "333"))
	a.expect("k", "", "1")
	c.heal()
	c.startAll()
	c.Run(20 * time.Minute)
	a.expect("k", "", "22")
	a.lists("k:2* k:1")
	c.checkContentRows()
}

// TestLateVersionChangesDuringRepair: a client changes a late version after the job has read it, and before the job
// makes it the object. Once the change has been acknowledged or seen, no read by key returns the state before it.
func TestLateVersionChangesDuringRepair(t *testing.T) {
	tests := []struct {
		name   string
		older  int
		want   string
		change func(n *testNode, version string)
	}{
		{"deletion", 1, "k:1*", func(n *testNode, v string) { n.removes("k", v) }},
		{"deletion of the only version", 0, "", func(n *testNode, v string) { n.removes("k", v) }},
		{"second deletion of a batch", 2, "k:1*", func(n *testNode, v string) {
			oldest := n.rows().versions[3].Winner.S3VersionID()
			n.removeAll([]RemoveRequest{{Key: "k", Version: oldest}, {Key: "k", Version: v}})
		}},
		{"legal hold", 1, "k:2* k:1", func(n *testNode, v string) {
			n.c.expectAllowed("legal hold", n.setLegalHold("k", v, true))
		}},
		{"interrupted deletion and read", 1, "k:1*", func(n *testNode, v string) {
			n.decideDeletion(v)
			n.expect("k", v, "-")
		}},
		{"interrupted deletion and listing", 1, "k:1*", func(n *testNode, v string) {
			n.decideDeletion(v)
			n.versions(VersionsQuery{Max: PageMax})
		}},
	}
	for _, mutant := range sched.MutantsToTest("versions: a change does not stop a repair") {
		for _, test := range tests {
			c := newClusterOf(t, 63, 0, flat(), table.GCConfig{}, mutant)
			b := c.nodes[1]
			version, resume := c.suspendRepairOfLateVersion(test.older)
			test.change(b, version)
			resume()
			c.Run(time.Second)
			current := b.head("")
			if outdated := current.VersionName == version && !current.Lock.LegalHold; outdated != (mutant != "") {
				t.Errorf("%s, mutant %q: the object is %+v", test.name, mutant, current)
			}

			c.Run(5 * versionJobInterval)
			b.lists(test.want)
			if mutant == "" {
				c.checkContentRows()
			}
			c.Sched.Stop()
		}
	}
}

// suspendRepairOfLateVersion lets a version of "k" spread after a newer one was deleted, above a number of older
// ones. The job of the first node reads it, and its write of the object row is delayed until resume is called.
func (c *testCluster) suspendRepairOfLateVersion(older int) (version string, resume func()) {
	c.T.Helper()
	c.setVersioning(bucket.Versioned)
	a, late := c.nodes[0], c.nodes[2]
	for range older {
		a.writes("k", "1")
	}
	c.Run(time.Second)
	c.isolate(late)
	version = late.storeUnacknowledged("22").S3VersionID()
	c.Run(time.Second)
	a.removes("k", a.writes("k", "333"))
	c.Run(2 * replica.WriteTimeout)
	c.heal()
	late.expect("k", version, "22") // read repair spreads the row of the version

	resume = c.inject(requestFault{from: a, to: "abc", method: paxosMethod, holds: true})
	a.store.Start()
	if err := c.Sched.RunUntil(time.Minute, func() bool { return len(c.faults[0].seen) > 0 }); err != nil {
		c.T.Fatal(err)
	}
	return version, resume
}

// TestPendingDeletionInDeletedBucket: the job finishes the deletion of a version even if the bucket no longer accepts
// writes of its object row.
func TestPendingDeletionInDeletedBucket(t *testing.T) {
	c := newTestCluster(t, 63, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	older, newer := a.writes("k", "1"), a.writes("k", "22")
	a.decideDeletion(older)
	a.removes("k", newer)
	c.Run(time.Second)

	const count, state = 1, 2 // the fields of a write lock
	const locked = 1          // one of its states
	lock, _ := codec.Marshal(map[int]uint64{count: uint64(c.Sched.Now()), state: locked})
	for _, n := range c.nodes {
		n.must(func(ctx context.Context, s *Store) error {
			rows := []replica.Row{{Table: replica.WriteLock, Sort: testBucket[:], Value: lock}}
			return n.tables.Apply(ctx, replica.GlobalPK(), rows)
		})
	}
	if err := a.do(removing("k", "")); !errors.Is(err, bucket.ErrWriteLocked) {
		t.Fatalf("a write returned %v, want the bucket to be locked", err)
	}

	a.store.Start()
	c.Run(5 * versionJobInterval)
	for _, row := range a.rows().versions {
		if row.Winner.Pending {
			t.Errorf("version %s is still pending", row.Winner.S3VersionID())
		}
	}
}

// The job finishes the interrupted deletion of a key's only version, and then leaves the key alone.
func TestJobFinishesDeletionOfLastVersion(t *testing.T) {
	for _, versioning := range []bucket.Versioning{bucket.Versioned, bucket.Suspended} {
		c := newTestCluster(t, 63, 0)
		c.setVersioning(versioning)
		a := c.nodes[0]
		version := a.writes("k", "1")
		a.decideDeletion(version)
		a.expect("k", version, "-") // this replaces the object row, but does not clear the mark

		a.store.Start()
		c.Run(5 * versionJobInterval)
		finished := a.rows()
		c.Run(5 * versionJobInterval)
		if finished.versions[0].Winner.Pending {
			t.Errorf("%v: the deletion is still pending", versioning)
		}
		if a.rows().objects["k"].Winner.Head() != finished.objects["k"].Winner.Head() {
			t.Errorf("%v: the object row is still being rewritten", versioning)
		}
	}
}

// decideDeletion deletes a version of "k" as a coordinator does that stops after the decision.
func (n *testNode) decideDeletion(version string) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		_, r := s.removeVersion(ctx, s.editor().startVersionEdit(ctx, testBucket, "k", version), RemoveRequest{})
		return r.Err
	})
}

// TestLateVersionArrivesInCopy is like TestLateVersion, but every replica receives the version while it copies the
// partition from another, as in a layout change.
func TestLateVersionArrivesInCopy(t *testing.T) {
	c := newTestCluster(t, 63, 0)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	a.writes("k", "1")
	late := model.Version{ID: VersionID{9}, Stamp: a.now(), State: model.StateMarker, Versioning: bucket.Versioned}
	a.removes("k", a.writes("k", "333"))
	c.Run(time.Second)
	a.expect("k", "", "1")

	for _, n := range c.nodes {
		n.must(func(ctx context.Context, s *Store) error {
			rows, err := s.rows.BuildRows("k", late)
			return errors.Join(err, s.tables.Store.UpdateLocal(ctx, func(txOf func([]byte) *replica.Tx) error {
				_, err := txOf(model.PartitionKeyOf(testBucket)).MergeFrom(replica.Bootstrap, rows)
				return err
			}))
		})
	}
	c.startAll()
	c.Run(time.Minute)
	a.expect("k", "", "marker")
	a.lists("k:marker* k:1")
}

// TestDeletionOfUnacknowledged: a version that one replica has is deleted through the others. The object row
// of that replica does not bring it back.
func TestDeletionOfUnacknowledged(t *testing.T) {
	c := newTestCluster(t, 64, 0)
	c.setVersioning(bucket.Versioned)
	a, late := c.nodes[0], c.nodes[2]
	a.writes("k", "1")
	c.Run(time.Second)
	name := late.storeUnacknowledged("22").S3VersionID()
	late.expect("k", name, "22") // read repair spreads the row of the version alone
	c.Run(time.Second)
	c.isolate(late)
	a.removes("k", name)
	c.heal()
	late.expect("k", "", "1")
}

// TestCopyNamesItsVersion: the id that a copy returns is that of the new version, also if the source was
// written under a condition.
func TestCopyNamesItsVersion(t *testing.T) {
	c := newTestCluster(t, 65, 0)
	c.setVersioning(bucket.Versioned)
	var copied Info
	c.nodes[0].must(func(ctx context.Context, s *Store) (err error) {
		absent := WriteOptions{Condition: Condition{Absent: true}}
		if _, err = putWith(ctx, s, plainBucket, "source", []byte("x"), absent); err == nil {
			copied, err = s.Copier().Copy(ctx, plainBucket, "k", CopySource{
				Bucket: testBucket,
				Key:    "source",
				Check:  func(Info) error { return nil },
			}, nil, WriteOptions{})
		}
		return err
	})
	c.nodes[1].expect("k", copied.VersionName, "x")
}

// TestLostRetryLeavesNoContent: replicas learn that a version has moved to another id, but the only copy of
// the row under that id is lost. The content that they kept for it is freed.
func TestLostRetryLeavesNoContent(t *testing.T) {
	c := reclaimCluster(t, 65)
	c.setVersioning(bucket.Versioned)
	a := c.nodes[0]
	first := a.storeUnacknowledged("22")
	c.Run(time.Second)
	a.writes("k", "1")
	retry := first.WithHead(replica.Head{Stamp: a.now()})
	a.must(func(ctx context.Context, s *Store) error {
		rows, err := (&model.AttemptStamps{Stamps: []hlc.Stamp{first.Stamp}}).BuildAttemptRows(s.rows, "k", retry)
		return errors.Join(err, a.tables.Apply(ctx, model.PartitionKeyOf(testBucket), rows[:1]))
	})
	c.Run(30 * time.Minute)
	a.lists("k:1*")
	c.checkContentRows()
}

// TestVersionWithoutObjectRow: the row of an unacknowledged version has spread, and the only replica with its
// object row is lost. The version is listed as the latest one, so it becomes the object.
func TestVersionWithoutObjectRow(t *testing.T) {
	for _, before := range []string{"", "1"} {
		c := newTestCluster(t, 66, 0)
		c.setVersioning(bucket.Versioned)
		a := c.nodes[0]
		if before != "" {
			a.writes("k", before)
		}
		c.Run(time.Second)
		v := model.Version{
			ID:         VersionID{9},
			Stamp:      a.now(),
			State:      model.StateComplete,
			Size:       2,
			Inline:     true,
			ETag:       model.NewETag("etag"),
			Versioning: bucket.Versioned,
		}
		a.must(func(ctx context.Context, s *Store) error {
			rows, err := s.rows.BuildRows("k", v)
			payload, _ := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte("k"), v.BlockOwners()[0], 0),
				model.ContentRow{Data: []byte("22")})
			return errors.Join(err, a.tables.Apply(ctx, model.PartitionKeyOf(testBucket),
				[]replica.Row{payload, rows[0]}))
		})
		c.startAll()
		c.Run(20 * time.Minute)
		a.expect("k", "", "22")
		a.must(func(ctx context.Context, s *Store) error {
			_, err := putWith(ctx, s, plainBucket, "k", []byte("333"),
				WriteOptions{Condition: Condition{ETag: "*"}})
			return err
		})
		c.Run(time.Minute)
		a.expect("k", "", "333")
		c.checkContentRows()
	}
}

// TestObjectRowWithoutVersion: the object row of an unacknowledged write has spread, and the only replica with its
// version row is lost. Reads return the version, so it is also listed, and it stays when it is overwritten.
func TestObjectRowWithoutVersion(t *testing.T) {
	for _, test := range []struct {
		name       string
		versioning bucket.Versioning
		restored   bool // the object row was written because a newer version had been deleted
		want       string
	}{
		{name: "written", versioning: bucket.Versioned, want: "k:3* k:2 k:1"},
		{name: "restored", versioning: bucket.Versioned, restored: true, want: "k:3* k:2 k:1"},
		{name: "null", versioning: bucket.Suspended, want: "k:3* k:20"},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newTestCluster(t, 67, 0)
			a := c.nodes[0]
			c.setVersioning(test.versioning)
			a.writes("k", "1")
			c.Run(time.Second)

			v := model.Version{
				ID:         VersionID{9},
				Stamp:      a.now(),
				State:      model.StateComplete,
				Size:       2,
				Inline:     true,
				ETag:       model.NewETag("etag"),
				Versioning: test.versioning,
			}
			if test.restored {
				v.Amended = replica.Head{Stamp: v.Stamp + 1, ID: VersionID{10}}
			}
			a.must(func(ctx context.Context, s *Store) error {
				object, err := s.rows.Objects.EncodeRow([]byte("k"), model.ObjectRow{Winner: v})
				payload, _ := s.rows.Contents.EncodeRow(model.ContentSortKey([]byte("k"), v.BlockOwners()[0], 0),
					model.ContentRow{Data: []byte("22")})
				return errors.Join(err, a.tables.Apply(ctx, model.PartitionKeyOf(testBucket),
					[]replica.Row{payload, object}))
			})
			c.Run(time.Second)
			a.expect("k", "", "22")

			c.setVersioning(bucket.Versioned)
			a.writes("k", "333")
			a.lists(test.want)
			a.expect("k", v.S3VersionID(), "22")
			c.checkContentRows()
		})
	}
}

// TestVersionsOfOneWriteShareContent: a write was retried, and the record that its first version has moved is lost with
// the only replica that had it. Either version stays readable when the other is deleted. The last frees the content.
func TestVersionsOfOneWriteShareContent(t *testing.T) {
	for _, size := range []int{10, 50 * kib} { // in a row, and in blocks
		for deleted := range 2 {
			c := reclaimCluster(t, 68)
			c.setVersioning(bucket.Versioned)
			a, data := c.nodes[0], string(content(1, size))
			names := []string{a.writes("k", data)}
			c.Run(time.Second)
			a.must(func(ctx context.Context, s *Store) error {
				first, err := s.readVersion(ctx, testBucket, "k", names[0])
				retry := first.WithHead(replica.Head{Stamp: first.Stamp + 1})
				names = append(names, retry.S3VersionID())
				rows, _ := s.rows.BuildRows("k", retry)
				return errors.Join(err, a.tables.Apply(ctx, model.PartitionKeyOf(testBucket), rows))
			})
			c.Run(time.Minute)
			a.writes("k", "newer")

			a.removes("k", names[deleted])
			c.Run(30 * time.Minute)
			a.expect("k", names[1-deleted], data)

			a.removes("k", names[1-deleted])
			c.Run(30 * time.Minute)
			a.lists("k:5*")
			c.checkContentRows()
		}
	}
}
