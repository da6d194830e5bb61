package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/cluster/migration"
	"granary/core/cluster/quorum"
	"granary/core/lib/kv"
	"granary/core/lib/kv/memkv"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/sched"
)

var suspendedBucket = &bucket.Bucket{ID: testBucket, Versioning: bucket.Suspended}

// newSuspendedCluster returns a cluster whose bucket has suspended versioning. No job runs yet.
func newSuspendedCluster(t *testing.T, mutants ...string) *testCluster {
	t.Helper()
	c := newClusterOf(t, 70, 0, flat(), quick(), mutants...)
	c.setVersioning(bucket.Suspended)
	return c
}

// expectDetected fails the test unless there are problems exactly if a mutant is enabled.
func expectDetected(t *testing.T, mutant string, problems []string) {
	t.Helper()
	if (len(problems) > 0) != (mutant != "") {
		t.Errorf("mutant %q: problems: %q", mutant, problems)
	}
}

// replacing returns a request that replaces an existing object conditionally.
func replacing(k Key, data string) func(context.Context, *Store) error {
	return func(ctx context.Context, s *Store) error {
		_, err := putWith(ctx, s, suspendedBucket, k, []byte(data), WriteOptions{Condition: Condition{ETag: "*"}})
		return err
	}
}

// taggingNull returns a request that tags the null version.
func taggingNull(k Key) func(context.Context, *Store) error {
	return func(ctx context.Context, s *Store) error {
		_, err := s.SetTags(ctx, suspendedBucket, k, NullVersion, "a=b")
		return err
	}
}

// raceWithEdit writes "older" to a key, and then replaces it conditionally with data. Another node starts to edit the
// null version after a delay. The result reports whether that edit was acknowledged.
func (c *testCluster) raceWithEdit(k Key, data string, delay time.Duration,
	edit func(context.Context, *Store) error) (isEdited bool) {
	c.T.Helper()
	c.nodes[0].writes(k, "older")
	c.Run(time.Second)
	c.runConcurrently(replacing(k, data), func(ctx context.Context, s *Store) error {
		if err := s.env.Sleep(ctx, delay); err != nil {
			return err
		}
		err := edit(ctx, s)
		if isEdited = err == nil; errors.Is(err, quorum.ErrUnknown) {
			return nil
		}
		return err
	})
	c.Run(time.Second)
	return isEdited
}

// loseToEdit leaves the rows of a key as a race could below feature level 3: the object row has a conditional write of
// data, but an edit of the previous null version has displaced that write from the version row. between runs after the
// write.
func (c *testCluster) loseToEdit(k Key, data string, isDeletion bool, between func()) {
	c.T.Helper()
	a := c.nodes[0]
	pk, sort := model.PartitionKeyOf(testBucket), model.NullSortKey(k)
	a.writes(k, "older")
	c.Run(time.Second)
	var edited model.ObjectRow
	a.update(func(open func([]byte) *replica.Tx) (err error) {
		edited, _, err = a.store.rows.Versions.Get(&open(pk).Reader, sort)
		return err
	})

	c.setLasting(true)
	a.must(replacing(k, data))
	c.setLasting(false)
	edited.Winner.Amended = edited.Winner.Head().Next(a.now(), VersionID{9})
	if isDeletion {
		edited.Winner.State = model.StateRemoved
	}
	between()
	c.Run(time.Second)
	for _, n := range c.nodes {
		n.update(func(open func([]byte) *replica.Tx) error {
			tx, rows := open(pk), n.store.rows
			row, err := rows.Versions.EncodeRow(sort, edited)
			if err != nil {
				return err
			}
			key := tx.KeyOf(replica.Version, sort)
			err = rows.Versions.Schema().ReplaceUnreadable(tx, key, bytes.Clone(tx.Records().Get(key)), row.Value, nil)
			if err == nil && !isDeletion {
				payload := model.ContentSortKey([]byte(k), edited.Winner.BlockOwners()[0], 0)
				err = rows.Contents.Merge(tx, payload, model.ContentRow{Data: []byte("older")})
			}
			rows.Objects.SetFlag(tx, []byte(k), false) // the earlier version saw no reason for a repair
			return err
		})
	}
}

// compareNullVersion describes the reads of a key and of its null version that do not return want.
func (n *testNode) compareNullVersion(k Key, want string) (problems []string) {
	n.c.T.Helper()
	for _, name := range []string{"", NullVersion} {
		if got := n.version(k, name); got != want {
			problems = append(problems, fmt.Sprintf("version %q of %s: %.20q, want %.20q", name, k, got, want))
		}
	}
	return problems
}

// mismatchedObjectRows describes the object rows of all replicas that are not their key's newest version.
func (c *testCluster) mismatchedObjectRows() (all []string) {
	c.T.Helper()
	for _, n := range c.nodes {
		n.must(func(_ context.Context, s *Store) error {
			inventory, err := s.Inventory()
			all = append(all, inventory.Orphans...)
			return err
		})
	}
	return slices.DeleteFunc(all, func(text string) bool { return !strings.HasPrefix(text, "object row") })
}

// advancePurgeMark returns once all replicas have purged a deletion that follows all earlier writes.
func (c *testCluster) advancePurgeMark() {
	c.T.Helper()
	c.nodes[0].writes("purged", "x")
	c.nodes[0].removes("purged", NullVersion)
	c.awaitCollection("purged")
}

// TestEditOfOldNullVersion: a conditional write replaces a null version that was tagged when it was already older than
// the purge mark.
func TestEditOfOldNullVersion(t *testing.T) {
	// Ordering the version row by its writes would hide the mutant, so a second one disables that.
	orderByHead := sched.MutantsToTest("versions: an amendment outranks a later write")[0]
	for _, mutant := range withControl(sched.MutantsToTest("versions: an amendment follows the purge mark")) {
		c := newSuspendedCluster(t, mutant, orderByHead)
		c.startAll()
		a := c.nodes[0]
		a.writes("k", "older")
		c.advancePurgeMark()
		a.must(taggingNull("k"))
		a.must(replacing("k", "new"))
		expectDetected(t, mutant, a.compareNullVersion("k", "new"))
	}
}

// TestEditRacesWithNullVersion: when a null version is tagged or deleted during a conditional write, reads by key and
// by version ID agree afterwards, the next version does not discard the write, and no deletion succeeds in vain.
func TestEditRacesWithNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: an amendment outranks a later write",
		"versions: an overtaken edit is acknowledged") {
		c := newSuspendedCluster(t, mutant)
		a := c.nodes[0]
		var problems []string
		var kept []Key
		for delay := time.Duration(0); delay < 2*roundTrip; delay += roundTrip / 4 {
			tagged, deleted := Key(fmt.Sprint("tagged ", delay)), Key(fmt.Sprint("deleted ", delay))
			c.raceWithEdit(tagged, "new", delay, taggingNull(tagged))
			problems = append(problems, a.compareNullVersion(tagged, "new")...)
			kept = append(kept, tagged)

			isDeleted := c.raceWithEdit(deleted, "new", delay, removing(deleted, NullVersion))
			if a.version(deleted, "") == "new" {
				if isDeleted { // the write would have failed after the deletion, and been deleted before it
					problems = append(problems, fmt.Sprintf("the acknowledged deletion of %s had no effect", deleted))
				}
				kept = append(kept, deleted)
			} else {
				problems = append(problems, a.compareNullVersion(deleted, "-")...)
			}
		}

		c.setVersioning(bucket.Versioned)
		for _, k := range kept {
			a.writes(k, "next")
			if got := a.version(k, NullVersion); got != "new" {
				problems = append(problems, fmt.Sprintf("the null version of %s is %q", k, got))
			}
		}
		expectDetected(t, mutant, append(problems, c.mismatchedObjectRows()...))
	}
}

// TestProposalOnNewerNullVersion: a replica that has missed a write records a proposal that amends it, although its own
// amendment of the previous write has a higher head than that write.
func TestProposalOnNewerNullVersion(t *testing.T) {
	first := replica.Head{Stamp: 10, ID: VersionID{1}}
	second := first.Next(20, VersionID{2})
	nullRow := func(s *Store, written, amended replica.Head) (replica.Row, error) {
		v := model.Version{ID: written.ID, State: model.StateMarker, Versioning: bucket.Suspended}.WithHead(written)
		v.Amended = amended
		return s.rows.Versions.EncodeRow(model.NullSortKey("k"), model.ObjectRow{Winner: v})
	}

	for _, mutant := range sched.MutantsToTest("versions: amendments of different writes are compared") {
		var problems []string
		newSuspendedCluster(t, mutant).nodes[0].must(func(ctx context.Context, s *Store) error {
			stale, err1 := nullRow(s, first, first.Next(30, VersionID{3}))
			proposal := &replica.Proposal{Head: second.Next(40, VersionID{4})}
			proposed, err2 := nullRow(s, second, proposal.Head)
			proposal.Rows = []replica.Row{proposed}
			row, err3 := model.RowQuery(testBucket, "k", NullVersion, model.FetchObjectArgs{})
			if err := errors.Join(err1, err2, err3, s.tables.Apply(ctx, row.PK, []replica.Row{stale})); err != nil {
				return err
			}

			request := &replica.PaxosRequest{
				Phase:    replica.Accept,
				Row:      row,
				Ballot:   replica.Ballot{Stamp: 40},
				Proposal: proposal,
			}
			readNothing := func(*replica.Reader) error { return nil }
			reply, err := s.tables.Store.HandlePaxosRequest(ctx, request, 50, readNothing)
			if reply.OK && reply.Accepted == nil {
				problems = append(problems, "the replica has acknowledged the proposal without recording it")
			}
			return err
		})
		expectDetected(t, mutant, problems)
	}
}

// suspects returns those of the keys whose null version may have displaced a write, according to a replica.
func (n *testNode) suspects(keys ...Key) (found []Key) {
	n.c.T.Helper()
	for _, k := range keys {
		n.must(func(_ context.Context, s *Store) error {
			return s.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
				suspect, err := s.rows.MayHaveLostNullVersion(r, k)
				if suspect {
					found = append(found, k)
				}
				return err
			})
		})
	}
	return found
}

// TestUpgradeRepairsNullVersions: the races of feature level 2 are repaired if the object row still holds
// the write, and are reported if a later version has discarded it.
func TestUpgradeRepairsNullVersions(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: null versions are not scanned") {
		c := newSuspendedCluster(t, mutant)
		a, large := c.nodes[0], string(content(1, 2*InlineMax))
		a.writes("sound", "older")
		c.loseToEdit("tagged", "new", false, func() {})
		c.loseToEdit("large", large, false, func() {})
		c.loseToEdit("deleted", "new", true, func() {})
		c.loseToEdit("lost", "new", false, func() {
			c.setVersioning(bucket.Versioned)
			a.writes("lost", "next")
		})
		a.must(replacing("sound", "next"))
		a.must(taggingNull("sound"))
		c.Run(time.Second)
		if got, want := len(c.mismatchedObjectRows()), 3*len(c.nodes); got != want {
			t.Errorf("%d object rows differ from their newest version before the upgrade, want %d", got, want)
		}

		c.startAll()
		c.Run(time.Minute)
		problems := slices.Concat(c.mismatchedObjectRows(), a.compareNullVersion("tagged", "new"),
			a.compareNullVersion("large", large), a.compareNullVersion("deleted", "new"))
		expectDetected(t, mutant, problems)
		if mutant != "" {
			continue
		}

		if got := a.suspects("tagged", "large", "deleted", "lost", "sound"); !slices.Equal(got, []Key{"lost"}) {
			t.Errorf("suspects: %q, want only the key whose write was discarded", got)
		}
		a.writes("large", "next")
		c.Run(5 * time.Minute)
		a.expect("large", NullVersion, large)
		c.checkContentRows()
	}
}

// storeNullRowOnly stores a null version of "k" on all replicas, without its object row.
func (c *testCluster) storeNullRowOnly(v model.Version, data string) {
	c.T.Helper()
	v.State = model.StateComplete
	v.Versioning = bucket.Suspended
	v.Inline = true
	v.Size = int64(len(data))
	rows := c.nodes[0].store.rows
	version, err1 := rows.Versions.EncodeRow(model.NullSortKey("k"), model.ObjectRow{Winner: v})
	payload, err2 := rows.Contents.EncodeRow(model.ContentSortKey([]byte("k"), v.BlockOwners()[0], 0),
		model.ContentRow{Data: []byte(data)})
	if err := errors.Join(err1, err2); err != nil {
		c.T.Fatal(err)
	}
	for _, n := range c.nodes {
		n.deliverRows(replica.AntiEntropy, []replica.Row{payload, version})
	}
}

// TestNullVersionWithoutObjectRow: the row of an unacknowledged null version has spread, and the only replica with its
// object row is lost. The version becomes the object, also if it is edited before the job has noticed.
func TestNullVersionWithoutObjectRow(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a null version gets no object row",
		"versions: a null version is edited without its object row") {
		var problems []string
		for _, test := range []struct {
			before, want string
			edit         func(context.Context, *Store) error
		}{
			{want: "new"},
			{before: "older", want: "new"},
			{before: "older", want: "new", edit: taggingNull("k")},
			{before: "older", want: "-", edit: removing("k", NullVersion)},
		} {
			c := newSuspendedCluster(t, mutant)
			a := c.nodes[0]
			if test.before != "" {
				a.writes("k", test.before)
			}
			c.storeNullRowOnly(model.Version{ID: VersionID{9}, Stamp: a.now()}, "new")
			if test.edit != nil {
				a.must(test.edit)
			}

			c.startAll()
			c.Run(30 * time.Second)
			problems = slices.Concat(problems, a.compareNullVersion("k", test.want), c.mismatchedObjectRows())
			c.Sched.Stop()
		}
		expectDetected(t, mutant, problems)
	}
}

// TestOldNullVersionDoesNotResurrectObject: a null version that is older than the purge mark may be the copy of an
// object whose deletion has been purged. It gets no object row, and a client can delete it.
func TestOldNullVersionDoesNotResurrectObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a purged null version gets an object row") {
		c := newSuspendedCluster(t, mutant)
		c.startAll()
		a := c.nodes[0]
		old := model.Version{ID: VersionID{9}, Stamp: a.now()}
		c.advancePurgeMark()
		c.storeNullRowOnly(old, "deleted")
		c.Run(30 * time.Second)

		var problems []string
		if got := a.version("k", ""); got != "-" {
			problems = append(problems, "the object is "+got)
		}
		a.removes("k", NullVersion)
		expectDetected(t, mutant, append(problems, a.compareNullVersion("k", "-")...))
	}
}

// TestCopyDoesNotResurrectObject: an empty store copies the null version of a deleted and purged object, and its
// version job runs before the copy is complete. The object stays deleted.
func TestCopyDoesNotResurrectObject(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a copying replica trusts its purge mark") {
		c := newSuspendedCluster(t, mutant)
		c.startAll()
		a, replaced := c.nodes[0], c.nodes[2]
		old := model.Version{ID: VersionID{9}, Stamp: a.now()}
		c.advancePurgeMark()
		c.storeNullRowOnly(old, "deleted")

		replaced.crash()
		replaced.kv = memkv.NewDiskImage()
		replaced.boot()
		replaced.must(func(ctx context.Context, _ *Store) error {
			return replaced.local.Update(ctx, func(w kv.Writer) error {
				migration.Guard{Newest: 1, ReadFence: 1, Replacement: true}.Put(w)
				return nil
			})
		})
		replaced.start()
		c.Run(10 * time.Second)
		replaced.resync(5 * versionJobInterval)
		c.Run(5 * time.Minute)

		var problems []string
		for _, n := range c.nodes {
			if got := n.version("k", ""); got != "-" {
				problems = append(problems, fmt.Sprintf("%s reads the object as %q", n.Name, got))
			}
		}
		expectDetected(t, mutant, problems)
	}
}

// TestReadStoresNoNullVersion: a verification reads an unversioned object as the null version while a replica lags.
// The object leaves no version behind when it is deleted.
func TestReadStoresNoNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: read repair stores a null version") {
		c := newClusterOf(t, 72, 0, flat(), quick(), mutant)
		a, lagging := c.nodes[0], c.nodes[2]
		c.isolate(lagging)
		a.writes("k", "deleted")
		c.Run(time.Minute)
		c.heal()
		lagging.expect("k", NullVersion, "deleted")
		c.Run(time.Second)

		a.remove("k")
		c.Run(time.Second)
		expectDetected(t, mutant, c.mismatchedObjectRows())
	}
}

// TestLateClearPendingDoesNotResurrectVersion: a coordinator stalls before the last step of an edit, until the version
// has been deleted and purged.
func TestLateClearPendingDoesNotResurrectVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("versions: a purged version is written again") {
		c := reclaimCluster(t, 71, mutant)
		c.setVersioning(bucket.Versioned)
		a := c.nodes[0]
		name := a.writes("k", "deleted")
		var edit *versionEdit
		a.must(func(ctx context.Context, s *Store) error {
			edit = s.editor().startVersionEdit(ctx, testBucket, "k", name)
			return s.editor().editVersion(ctx, edit, func(v *model.Version) {
				v.Headers = WithTagging(v.Headers, "a=b")
			})
		})
		a.removes("k", name)
		c.awaitCollection("k")

		_ = a.do(func(ctx context.Context, s *Store) error {
			return s.editor().clearPending(ctx, testBucket, []*versionEdit{edit})
		})
		var problems []string
		if got := a.version("k", name); got != "-" {
			problems = append(problems, "the deleted version is "+got)
		}
		expectDetected(t, mutant, problems)
	}
}

// One replica accepts new tags for the null version, and the coordinator's other requests are lost. Another node
// recovers the tags, reads them and deletes the version. The first request must not report that it found no version.
func TestOutcomeOfAmendmentOfDeletedNullVersion(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("conditional: a replaced value rules out its amendment") {
		c := newSuspendedCluster(t, mutant)
		a, b := c.nodes[0], c.nodes[1]
		a.writes("k", "data")
		c.Run(time.Second)

		// The first request to each replica is the Prepare, and the second the proposal.
		ends := []func(){c.inject(requestFault{from: a, to: "ac", method: paxosMethod, first: 2}),
			c.inject(requestFault{from: a, to: "b", method: paxosMethod, first: 3}),
			c.inject(requestFault{from: b, to: "c"})}
		result := errRunning
		a.Env.Go("tag", func() { result = taggingNull("k")(a.Env.Background(), a.store) })
		c.Run(5 * roundTrip)
		b.must(func(ctx context.Context, s *Store) error {
			info, err := s.Head(ctx, testBucket, "k", NullVersion)
			if tags := TaggingOf(info.Headers); err == nil && tags != "a=b" {
				t.Fatalf("the version has the tags %q, and the tagging returned %v", tags, result)
			}
			return err
		})
		b.must(removing("k", NullVersion))
		for _, end := range ends {
			end()
		}
		c.Run(time.Minute)

		if errors.Is(result, table.ErrOverwritten) != (mutant == "") {
			t.Errorf("mutant %q: the tagging returned %v", mutant, result)
		}
	}
}
