package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

// objectAccess holds a principal's permissions on the objects of a bucket.
type objectAccess struct{ read, write bool }

// checkPermissions compares the permissions of a principal on a bucket with the expected ones.
func (tc *testCluster) checkPermissions(id identity.KeyID, name string, want objectAccess) error {
	return tc.on(1, func(ctx context.Context, s *bucket.Store) error {
		c, errCaller := s.Identities().CallerFor(ctx, id, "")
		b, errBucket := s.ByName(ctx, name)
		if err := errors.Join(errCaller, errBucket); err != nil {
			return err
		}
		reads := b.Decide(c, policy.Request{Action: "s3:GetObject", Object: "a"}).Allowed
		writes := b.Decide(c, policy.Request{Action: "s3:PutObject", Object: "a"}).Allowed
		if reads != want.read || writes != want.write {
			return fmt.Errorf("%s in %s: reads %v, writes %v", id, name, reads, writes)
		}
		return nil
	})
}

// A grant that has failed can arrive after its holder was deleted and created again. The new holder gains nothing from
// it, not even through a later grant or a backup.
func TestLateGrantIsNotInherited(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: a grant outlives its holder") {
		w := newTestCluster(t, 0, mutant)
		w.Machines[0].Node.Tables().StoreLocallyFirstForTest()
		var failures []error
		for i, id := range []identity.KeyID{anna, staff, "imported"} {
			name, member := fmt.Sprint("photos-", i), id
			w.must(0, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.Create(ctx, name, "owner")
				return errors.Join(err, takeName(ctx, s, identity.Key{ID: id}))
			})
			w.run(time.Second)
			err := w.on(0, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.ChangeGrant(ctx, name, id, func(g *bucket.Grant) { g.Read = true; w.isolate(0) })
				return err
			})
			if err == nil {
				t.Error("the grant has succeeded without a quorum")
			}

			w.must(1, func(ctx context.Context, s *bucket.Store) error {
				err := errors.Join(s.Identities().DeleteKey(ctx, id), takeName(ctx, s, identity.Key{ID: id}))
				if id != staff {
					return err
				}
				member = "user/ben"
				return errors.Join(err, takeName(ctx, s, identity.Key{ID: member, Groups: []identity.KeyID{id}}))
			})
			w.Net.Model().ClearFaults()
			w.run(2 * table.LeaseDuration)
			failures = append(failures, w.checkPermissions(member, name, objectAccess{}))

			var saved []bucket.BackupEntry
			w.must(1, func(ctx context.Context, s *bucket.Store) (err error) {
				b, errBucket := s.ByName(ctx, name)
				if g, _ := b.Grant(id); !g.Read || s.IsForFormerHolder(g) != (mutant == "") {
					t.Errorf("with mutant %q, the late grant is %+v", mutant, g)
				}
				saved, err = s.BackupConfig(ctx)
				if err == nil {
					_, err = s.ChangeGrant(ctx, name, id, func(g *bucket.Grant) { g.Write = true })
				}
				return errors.Join(errBucket, err)
			})
			failures = append(failures, w.checkPermissions(member, name, objectAccess{write: true}))

			w.must(1, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.RestoreEntry(ctx, saved[len(saved)-1])
				return err
			})
			failures = append(failures, w.checkPermissions(member, name, objectAccess{}))
		}
		if err := errors.Join(failures...); (err == nil) != (mutant == "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}

// failAtNode0 runs a change at node 0, which is cut off as soon as it has sent itself an RPC with the given suffix. The
// others then delete one row and create another, before node 0 returns.
func (tc *testCluster) failAtNode0(suffix string, deleted, created identity.KeyID,
	change func(context.Context, *bucket.Store) error) {
	tc.t.Helper()
	tc.run(time.Second)
	tc.Machines[0].Node.Tables().StoreLocallyFirstForTest()
	tc.onRequest = func(_ context.Context, from, to int, method string) error {
		if from != 0 || !strings.HasSuffix(method, suffix) {
			return nil
		}
		if to != 0 {
			return errors.New("lost")
		}
		tc.isolate(0)
		return nil
	}
	if tc.on(0, change) == nil {
		tc.t.Fatal("the change has succeeded without a quorum")
	}
	tc.onRequest = nil
	tc.must(1, func(ctx context.Context, s *bucket.Store) error {
		return errors.Join(s.Identities().DeleteKey(ctx, deleted), takeName(ctx, s, identity.Key{ID: created}))
	})
	tc.Net.Model().ClearFaults()
	tc.run(2 * table.LeaseDuration)
}

// grantByPolicy returns a change that adds a statement to the policy of photos, as a prefix grant does.
func grantByPolicy(id identity.KeyID, access policy.Access) func(context.Context, *bucket.Store) error {
	return func(ctx context.Context, s *bucket.Store) error {
		return s.EditSettings(ctx, "photos", func(ctx context.Context, b bucket.Bucket) error {
			return s.EditPolicy(ctx, &b, func(p *policy.Policy) (*policy.Policy, error) {
				return p.WithStatements(b.Name, policy.FolderStatement(b.Name, "", string(id), access))
			})
		})
	}
}

// A policy or prefix grant that has failed allows nothing to a new holder of the name, not even after an edit of the
// policy or through a backup.
func TestLatePolicyIsNotInherited(t *testing.T) {
	setPolicy := func(principal string) func(context.Context, *bucket.Store) error {
		return func(ctx context.Context, s *bucket.Store) error { return allowPrincipals(ctx, s, `"`+principal+`"`) }
	}
	for _, mutant := range sched.MutantsToTest("identity: a policy outlives its principal") {
		w := newEditCluster(t, mutant)
		for _, c := range []struct {
			deleted, created identity.KeyID
			change           func(context.Context, *bucket.Store) error
		}{
			{"user/ben", "user/ben", setPolicy("arn:aws:iam::1:user/ben")},
			{"cleo", "user/cleo", setPolicy("cleo")},
			{"user/dora", "dora", setPolicy("dora")},
			{"user/emil", "user/emil", grantByPolicy("user/emil", policy.AccessRead)},
			{"finn", "finn", grantByPolicy("finn", policy.AccessRead)},
		} {
			inherits := mutant != ""
			check := func(when string, want objectAccess) {
				if err := w.checkPermissions(c.created, "photos", want); err != nil {
					t.Errorf("with mutant %q, %s: %v", mutant, when, err)
				}
			}
			w.must(0, func(ctx context.Context, s *bucket.Store) error {
				return takeName(ctx, s, identity.Key{ID: c.deleted})
			})
			w.failAtNode0("table.write", c.deleted, c.created, c.change)
			if !w.photos().Policy.NamesAccessKey(string(c.created)) {
				t.Fatalf("the policy for %s has not arrived", c.deleted)
			}
			check("after the arrival", objectAccess{read: inherits})

			var saved []bucket.BackupEntry
			w.must(1, func(ctx context.Context, s *bucket.Store) (err error) {
				saved, err = s.BackupConfig(ctx)
				return err
			})
			w.must(1, grantByPolicy(c.created, policy.AccessWrite))
			check("after an edit", objectAccess{read: inherits, write: true})
			w.must(1, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.RestoreEntry(ctx, saved[len(saved)-1])
				return err
			})
			check("after a restore", objectAccess{read: inherits})
		}
	}
}

// A user who replaces the access key of the same name without a gap keeps its statements.
func TestUserSucceedsAccessKey(t *testing.T) {
	w := newEditCluster(t, "")
	w.must(1, func(ctx context.Context, s *bucket.Store) error {
		return errors.Join(takeName(ctx, s, identity.Key{ID: "ben"}), allowPrincipals(ctx, s, `"ben"`),
			takeName(ctx, s, identity.Key{ID: "user/ben"}), s.Identities().DeleteKey(ctx, "ben"))
	})
	w.must(1, grantByPolicy(anna, policy.AccessWrite))
	if err := w.checkPermissions("user/ben", "photos", objectAccess{read: true}); err != nil {
		t.Error(err)
	}
}

// The creation of a bucket can be completed after its owner was deleted and created again.
func TestLateBucketIsNotInherited(t *testing.T) {
	for _, mutant := range sched.MutantsToTest("identity: ownership outlives the owner") {
		w := newTestCluster(t, 0, mutant)
		w.must(0, createAnna)
		w.failAtNode0("accept", anna, anna, func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Create(ctx, "photos", anna)
			return err
		})
		if _, err := w.find(0, "photos"); err != nil {
			t.Fatal(err)
		}
		inherits := mutant != ""
		if err := w.checkPermissions(anna, "photos", objectAccess{read: inherits, write: inherits}); err != nil {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}
