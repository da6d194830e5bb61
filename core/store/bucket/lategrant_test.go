package bucket_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/sched"
)

// checkPermissions compares the permissions of a principal on a bucket with the expected ones.
func (tc *testCluster) checkPermissions(id identity.KeyID, name string, read, write bool) error {
	return tc.on(1, func(ctx context.Context, s *bucket.Store) error {
		c, errCaller := s.Identities().CallerFor(ctx, id, "")
		b, errBucket := s.ByName(ctx, name)
		if err := errors.Join(errCaller, errBucket); err != nil {
			return err
		}
		reads := b.Decide(c, policy.Request{Action: "s3:GetObject", Object: "a"}).Allowed
		writes := b.Decide(c, policy.Request{Action: "s3:PutObject", Object: "a"}).Allowed
		if reads != read || writes != write {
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
			failures = append(failures, w.checkPermissions(member, name, false, false))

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
			failures = append(failures, w.checkPermissions(member, name, false, true))

			w.must(1, func(ctx context.Context, s *bucket.Store) error {
				_, err := s.RestoreEntry(ctx, saved[len(saved)-1])
				return err
			})
			failures = append(failures, w.checkPermissions(member, name, false, false))
		}
		if err := errors.Join(failures...); (err == nil) != (mutant == "") {
			t.Errorf("with mutant %q: %v", mutant, err)
		}
	}
}
