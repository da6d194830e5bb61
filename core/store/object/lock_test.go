package object

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"granary/core/cluster/quorum"
	"granary/core/layout"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/netsim"
	"granary/sim/sched"
)

// putLocked stores an object with a lock, and returns the name of its version.
func (n *testNode) putLocked(k Key, data string, l LockState) (version string) {
	n.c.T.Helper()
	n.must(func(ctx context.Context, s *Store) error {
		i, err := putWith(ctx, s, plainBucket, k, []byte(data), WriteOptions{Lock: l})
		version = i.VersionName
		return err
	})
	return version
}

// retentionFor is a retention that ends after d.
func (n *testNode) retentionFor(mode bucket.RetentionMode, d time.Duration) LockState {
	return LockState{Mode: mode, Until: n.Env.Wall().Add(d).UnixMilli()}
}

// setRetention changes the retention of a version.
func (n *testNode) setRetention(k Key, version string, l LockState, bypass bool) error {
	return n.do(func(ctx context.Context, s *Store) error {
		return s.SetRetention(ctx, testBucket, k, version, l, bypass)
	})
}

func (n *testNode) setLegalHold(k Key, version string, on bool) error {
	return n.do(func(ctx context.Context, s *Store) error {
		return s.SetLegalHold(ctx, testBucket, k, version, on)
	})
}

// Whether a request asks to bypass a retention in governance mode.
const (
	withBypass    = true
	withoutBypass = false
)

// tryDeleteVersion tries to delete a version.
func (n *testNode) tryDeleteVersion(k Key, version string, bypass bool) error {
	return n.do(func(ctx context.Context, s *Store) error {
		return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: k, Version: version, Bypass: bypass}})[0].Err
	})
}

// expectLocked expects that a lock was in the way.
func (c *testCluster) expectLocked(what string, err error) {
	c.T.Helper()
	if !errors.Is(err, ErrLocked) {
		c.T.Errorf("%s: %v, want %v", what, err, ErrLocked)
	}
}

func (c *testCluster) expectAllowed(what string, err error) {
	c.T.Helper()
	if err != nil {
		c.T.Errorf("%s: %v", what, err)
	}
}

func newLockedBucket(t *testing.T, seed uint64) (c *testCluster, a, b *testNode) {
	t.Helper()
	c = newTestCluster(t, seed, 16*kib)
	c.setVersioning(bucket.Versioned)
	return c, c.nodes[0], c.nodes[1]
}

// TestRetention: a version cannot be deleted before its retain-until date, and a compliance-mode retention
// cannot be shortened. Governance mode requires the bypass flag. New versions and delete markers are still
// allowed.
func TestRetention(t *testing.T) {
	for _, data := range []string{"small", string(content(1, 50*kib))} {
		c, a, b := newLockedBucket(t, 31)
		hour := a.retentionFor(bucket.Compliance, time.Hour)
		v := a.putLocked("k", data, hour)
		g := a.putLocked("g", data, a.retentionFor(bucket.Governance, time.Hour))
		c.expectLocked("deletion", b.tryDeleteVersion("k", v, withoutBypass))
		c.expectLocked("deletion with bypass", b.tryDeleteVersion("k", v, withBypass))
		c.expectLocked("a shorter retention",
			b.setRetention("k", v, b.retentionFor(bucket.Compliance, time.Minute), withBypass))
		c.expectLocked("a weaker retention",
			b.setRetention("k", v, b.retentionFor(bucket.Governance, 2*time.Hour), withBypass))
		c.expectLocked("no retention", b.setRetention("k", v, LockState{}, withBypass))
		c.expectLocked("deletion without bypass", b.tryDeleteVersion("g", g, withoutBypass))
		c.expectLocked("a shorter retention",
			b.setRetention("g", g, b.retentionFor(bucket.Governance, time.Minute), withoutBypass))
		b.removes("k", "")
		a.writes("k", "newer")
		a.expect("k", v, data, "", "newer")
		c.expectAllowed("deletion with bypass", b.tryDeleteVersion("g", g, withBypass))
		c.expectAllowed("a longer retention",
			b.setRetention("k", v, b.retentionFor(bucket.Compliance, 2*time.Hour), withoutBypass))
		c.Run(time.Hour + time.Minute)
		c.expectLocked("deletion before the later date", a.tryDeleteVersion("k", v, withoutBypass))
		c.Run(time.Hour)
		c.expectAllowed("deletion afterwards", a.tryDeleteVersion("k", v, withoutBypass))
		b.expect("k", v, "-", "", "newer")
		b.expect("g", g, "-")
		c.checkContentRows()
		c.checkBuffersReleased()
	}
}

// TestLegalHold: a version on legal hold cannot be deleted, regardless of its retention. An object that
// predates versioning can also be put on hold.
func TestLegalHold(t *testing.T) {
	c := newTestCluster(t, 32, 0)
	a, b := c.nodes[0], c.nodes[1]
	a.writes("old", "from before")
	c.setVersioning(bucket.Versioned)
	v := a.putLocked("k", "held", LockState{LegalHold: true})
	c.expectAllowed("hold", b.setLegalHold("old", "", true))
	a.writes("old", "newer")
	c.expectLocked("deletion", b.tryDeleteVersion("k", v, withBypass))
	c.expectLocked("deletion of the null version", b.tryDeleteVersion("old", NullVersion, withBypass))
	a.expect("old", NullVersion, "from before", "", "newer")
	info := Info{}
	a.must(func(ctx context.Context, s *Store) (err error) {
		info, err = s.Head(ctx, testBucket, "k", "")
		return err
	})
	if !info.Lock.LegalHold {
		t.Errorf("the object does not show its hold: %+v", info)
	}
	c.expectAllowed("end of a hold", a.setLegalHold("k", v, false))
	c.expectAllowed("end of a hold", a.setLegalHold("old", NullVersion, false))
	c.expectAllowed("deletion", b.tryDeleteVersion("k", v, withoutBypass))
	c.expectAllowed("deletion", b.tryDeleteVersion("old", NullVersion, withoutBypass))
	a.expect("k", v, "-")
	a.expect("old", NullVersion, "-", "", "newer")
	c.checkContentRows()
	c.checkBuffersReleased()
}

// TestLockOfCopies: a copy of a locked version has only the lock that the copy request specifies.
func TestLockOfCopies(t *testing.T) {
	c, a, _ := newLockedBucket(t, 33)
	a.putLocked("k", "locked", LockState{LegalHold: true})
	src := CopySource{Bucket: testBucket, Key: "k", Check: func(Info) error { return nil }}
	a.must(func(ctx context.Context, s *Store) error {
		i, err := s.Copier().Copy(ctx, plainBucket, "free", src, nil, WriteOptions{})
		if err == nil && i.Lock != (LockState{}) {
			err = fmt.Errorf("a copy is locked: %+v", i.Lock)
		}
		return err
	})
	c.checkBuffersReleased()
}

// TestLockOfUploads: the lock given when an upload is created applies to the completed object.
func TestLockOfUploads(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("lock: an upload forgets its lock") {
		c := newClusterOf(t, 36, 0, flat(), table.GCConfig{}, mutant)
		c.setVersioning(bucket.Versioned)
		a, b := c.nodes[0], c.nodes[1]
		var up UploadID
		a.must(func(ctx context.Context, s *Store) (err error) {
			lock := a.retentionFor(bucket.Compliance, time.Hour)
			up, err = s.Uploads().CreateUpload(ctx, testBucket, "up", nil, "", "", nil, UploadOptions{Lock: lock})
			if err != nil {
				return err
			}
			_, err = s.Uploads().PutPart(ctx, testBucket, "up", up, 1, 4, newBody([]byte("part")), PartOptions{})
			return err
		})
		var v string
		b.must(func(ctx context.Context, s *Store) error {
			i, err := s.Uploads().CompleteUpload(ctx, plainBucket, "up", up, CompleteOptions{
				Parts:   []PartRef{{Number: 1, ETag: "etag"}},
				Size:    -1,
				Combine: func(UploadInfo, []PartInfo) (BodyDigests, error) { return BodyDigests{ETag: "whole"}, nil },
			})
			v = i.VersionName
			return err
		})
		if err := b.tryDeleteVersion("up", v, withBypass); errors.Is(err, ErrLocked) != (mutant == "") {
			t.Errorf("deletion of an uploaded version: %v, mutant %q", err, mutant)
		}
		c.checkBuffersReleased()
	}
}

// TestLockAndClocks: wall clocks that jump forward, on one node or on all, do not shorten a retention.
func TestLockAndClocks(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("lock: the wall clock alone") {
		c := newClusterOf(t, 34, 0, flat(), table.GCConfig{}, mutant)
		c.setVersioning(bucket.Versioned)
		a, b := c.nodes[0], c.nodes[1]
		v := a.putLocked("k", "locked", a.retentionFor(bucket.Compliance, time.Hour))
		for _, n := range c.nodes {
			n.Env.SetWallOffset(50 * time.Second)
			c.expectLocked("deletion where the clock jumped", n.tryDeleteVersion("k", v, withBypass))
		}
		c.Run(time.Hour - 40*time.Second) // by the wall clocks it is over
		if err := b.tryDeleteVersion("k", v, withBypass); errors.Is(err, ErrLocked) != (mutant == "") {
			t.Errorf("deletion where all clocks jumped: %v, mutant %q", err, mutant)
		}
		if mutant != "" {
			continue
		}
		a.expect("k", v, "locked")
		c.Run(time.Minute)
		c.expectAllowed("deletion afterwards", a.tryDeleteVersion("k", v, withoutBypass))
		c.checkBuffersReleased()
	}
}

// wrongGateway is a cluster of three replicas and a fourth node, all of whose clocks are wrong.
func wrongGateway(t *testing.T, mutants ...string) (c *testCluster, gateway *testNode, version string) {
	t.Helper()
	topology := netsim.UniformTopology("gateway", 4, 1, netsim.Path{Delay: roundTrip / 2}, netsim.Path{})
	c = newClusterOf(t, 35, 0, topology, table.GCConfig{}, mutants...)
	c.View.Live = []layout.QuorumSet{layout.MajorityQuorumSet(1, c.View.Live[0].Nodes[:3])}
	c.setVersioning(bucket.Versioned)
	for _, n := range c.nodes {
		if !slices.Contains(c.View.Live[0].Nodes, n.ID) {
			gateway = n
		}
	}
	for _, n := range c.nodes {
		if n != gateway {
			version = n.putLocked("k", "locked", n.retentionFor(bucket.Compliance, 40*time.Second))
			break
		}
	}
	gateway.Env.SetWallOffset(50 * time.Second)
	gateway.ahead = time.Hour
	return c, gateway, version
}

// TestReplicasEnforceRetention: replicas refuse a deletion based on their own clocks, regardless of the
// coordinator's.
func TestReplicasEnforceRetention(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("lock: no check at the replica") {
		_, gateway, v := wrongGateway(t, mutant)
		if err := gateway.tryDeleteVersion("k", v, withBypass); errors.Is(err, ErrLocked) != (mutant == "") {
			t.Errorf("deletion by a node whose clocks are wrong: %v, mutant %q", err, mutant)
		}
		if mutant == "" {
			gateway.expect("k", v, "locked")
		}
	}
}

// TestDeletionRefusedByOneReplicaHasUnknownOutcome checks that a deletion is not reported as denied while another
// replica holds its proposal, from which a reader can still complete it.
func TestDeletionRefusedByOneReplicaHasUnknownOutcome(t *testing.T) {
	c, a, _ := newLockedBucket(t, 36)
	v := a.putLocked("k", "locked", a.retentionFor(bucket.Compliance, 40*time.Second))
	c.Run(time.Second)
	a.Env.SetWallOffset(50 * time.Second) // the retention has ended by a's clocks only
	a.ahead = time.Hour
	c.isolate(c.nodes[2])
	err := a.do(func(ctx context.Context, s *Store) error {
		ctx, cancel := a.Env.WithTimeout(ctx, 2*time.Second) // expires while the third replica is still awaited
		defer cancel()
		return s.Remove(ctx, plainBucket, []RemoveRequest{{Key: "k", Version: v}})[0].Err
	})
	if !errors.Is(err, quorum.ErrUnknown) || errors.Is(err, ErrLocked) {
		t.Errorf("got %v, want an unknown outcome", err)
	}
}

// TestLateWriteCannotReplaceLockedVersion: neither a write that predates the lock nor a StateMoved record
// replaces a locked version.
func TestLateWriteCannotReplaceLockedVersion(t *testing.T) {
	registry := &replica.Registry{}
	rows := model.RegisterTables(registry, bucket.RegisterTables(registry))
	held := model.Version{
		ID:          VersionID{1},
		Stamp:       10,
		State:       model.StateComplete,
		Versioning:  bucket.Suspended,
		LockChanged: true,
		Lock:        LockState{LegalHold: true},
		Amended: replica.Head{
			Stamp: 20,
			ID:    VersionID{9},
			Chain: replica.Chain{Root: replica.Ballot{Stamp: 10, ID: VersionID{1}}},
		},
	}
	for _, late := range []model.Version{
		{ID: VersionID{2}, Stamp: 15, State: model.StateComplete, Versioning: bucket.Suspended},
		{ID: VersionID{1}, Stamp: 10, State: model.StateMoved, Amended: replica.Head{Stamp: 30, ID: VersionID{1}}},
	} {
		a, b := model.ObjectRow{Winner: held}, model.ObjectRow{Winner: late}
		if !rows.JoinVersions(a, b).Winner.Lock.LegalHold || !rows.JoinVersions(b, a).Winner.Lock.LegalHold {
			t.Errorf("a late row replaces a version on hold: %+v", late)
		}
	}
}

// A replica refuses to delete a version that it has yet to receive. The client must not take that for a lock.
func TestMissingVersionIsNotReportedAsLocked(t *testing.T) {
	newTestCluster(t, 1, 0).nodes[0].must(func(_ context.Context, s *Store) error {
		held := model.Version{State: model.StateComplete, Lock: LockState{LegalHold: true}}
		for want, stored := range map[error]model.Version{ErrConflict: {}, ErrLocked: held} {
			reason := s.rows.CheckLockAllowsChange("k", stored, model.Version{State: model.StateRemoved})
			err := translateVersionRefusal(&replica.Refusal{Code: model.RefusedVersionChange, Msg: reason.Error()})
			if !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		return nil
	})
}

// TestLegalHoldRacesWithDelete: a concurrent legal hold and deletion are serialized, and the second observes
// the first.
func TestLegalHoldRacesWithDelete(t *testing.T) {
	held := 0
	for seed := range uint64(12) {
		c, a, b := newLockedBucket(t, 40+seed)
		v := a.writes("k", "data")
		a.writes("k", "newer")
		var hold, deletion error
		c.runConcurrently(
			func(ctx context.Context, s *Store) error {
				_ = s.env.Sleep(ctx, time.Duration(seed%4)*2*roundTrip)
				hold = s.SetLegalHold(ctx, testBucket, "k", v, true)
				return nil
			},
			func(ctx context.Context, s *Store) error {
				_ = s.env.Sleep(ctx, time.Duration(seed/4)*roundTrip)
				deletion = s.Remove(ctx, plainBucket, []RemoveRequest{{Key: "k", Version: v, Bypass: true}})[0].Err
				return nil
			})
		switch {
		case hold == nil && errors.Is(deletion, ErrLocked):
			held++
			b.expect("k", v, "data")
		case errors.Is(hold, ErrNoSuchVersion) && deletion == nil:
			b.expect("k", v, "-")
		default:
			t.Errorf("seed %d: hold: %v, deletion: %v", seed, hold, deletion)
		}
	}
	if held == 0 || held == 12 {
		t.Errorf("the hold was first in %d of 12 races: they test nothing", held)
	}
}

// interruptedBody calls a function just before it reports the end of its content.
type interruptedBody struct {
	*testBody
	atEnd func()
}

func (b interruptedBody) Read(p []byte) (int, error) {
	n, err := b.testBody.Read(p)
	if err == io.EOF {
		b.atEnd()
	}
	return n, err
}

// A write gets the default retention that the bucket has after the last byte, and the period starts then.
func TestDefaultRetentionAppliesAtCommit(t *testing.T) {
	day := &bucket.ObjectLock{Mode: bucket.Compliance, Days: 1}
	week := &bucket.ObjectLock{Mode: bucket.Compliance, Days: 7}
	for _, mutant := range sched.MutantsToTest("lock: the default retention is that of the first byte") {
		c := newClusterOf(t, 1, 16*kib, flat(), table.GCConfig{}, mutant)
		c.setVersioning(bucket.Versioned)
		for _, tc := range []struct {
			name          string
			size          int
			before, after *bucket.ObjectLock
			wantDays      int
		}{
			{name: "enabled", size: 10, after: day, wantDays: 1},
			{name: "enabled, with blocks", size: 50 * kib, after: day, wantDays: 1},
			{name: "extended", size: 10, before: day, after: week, wantDays: 7},
			{name: "removed", size: 10, before: day, after: &bucket.ObjectLock{}},
		} {
			b := bucket.Bucket{ID: testBucket, Versioning: bucket.Versioned, ObjectLock: tc.before}
			c.settings = b
			n := c.nodes[0]
			var info Info
			n.must(func(ctx context.Context, s *Store) (err error) {
				body := interruptedBody{newBody(content(1, tc.size)), func() {
					_ = n.Env.Sleep(ctx, time.Minute)
					c.settings.ObjectLock = tc.after
				}}
				info, err = s.Put(ctx, &b, "k", nil, int64(tc.size), body, WriteOptions{})
				return err
			})

			var period time.Duration
			if info.Lock.Mode != bucket.NoRetention {
				period = info.Lock.RetainUntil().Sub(info.Stamp.Time()).Round(time.Second)
			}
			if want := time.Duration(tc.wantDays) * 24 * time.Hour; (period == want) != (mutant == "") {
				t.Errorf("%s, mutant %q: retained for %v, want %v", tc.name, mutant, period, want)
			}
		}
	}
}
