package campaign

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/check"
	"granary/sim/machine"
)

// churnedKeys holds access keys and share links whose last operation was acknowledged.
type churnedKeys struct{ live, deleted []identity.KeyID }

// createGrantedKey creates an access key with a grant through a node. Faults may make either step fail.
func (sim *simulation) createGrantedKey(ctx context.Context, node int, keys *churnedKeys) {
	_ = sim.onStore(ctx, node, func(ctx context.Context, s *bucket.Store) error {
		k, err := s.Identities().CreateKey(ctx, "churn", false)
		if err == nil {
			_, err = s.ChangeGrant(ctx, bucketName, k.ID, func(g *bucket.Grant) { g.Read = true })
			keys.live = append(keys.live, k.ID)
		}
		return err
	})
}

// churnKeys creates and deletes access keys while garbage collection runs under faults.
func (sim *simulation) churnKeys(ctx context.Context, keys *churnedKeys) error {
	random := sim.w.Sched.Rand("key churn")
	for sim.inIdentitySpan(ctx, time.Duration(random.Int64N(int64(4*time.Second)))) {
		node := random.IntN(len(sim.w.Machines))
		if len(keys.live) == 0 || random.IntN(2) == 0 {
			sim.createGrantedKey(ctx, node, keys)
			continue
		}
		i := random.IntN(len(keys.live))
		id := keys.live[i]
		keys.live = slices.Delete(keys.live, i, i+1)
		err := sim.onStore(ctx, node, func(ctx context.Context, s *bucket.Store) error {
			return s.Identities().DeleteKey(ctx, id)
		})
		if errors.Is(err, identity.ErrNoSuchKey) {
			return fmt.Errorf("a key vanished before its deletion: %w", err)
		} else if err == nil {
			keys.deleted = append(keys.deleted, id)
		}
	}
	return nil
}

// awaitKeysCollected checks that the deleted keys vanish from every store without a trace, and that the others stay.
func (sim *simulation) awaitKeysCollected(keys *churnedKeys) error {
	return sim.pollUntilClean(func() (found []check.Violation, _ error) {
		for _, m := range sim.w.Machines {
			for i, id := range slices.Concat(keys.live, keys.deleted) {
				if live := i < len(keys.live); m.ContainsText(string(id)) != live {
					found = append(found, check.Violation{
						Kind: check.Leaked,
						Key:  string(id),
						Op:   -1,
						By:   -1,
						Text: fmt.Sprintf("deleted: %v, but stored on %s: %v", !live, m.Name, !live),
					})
				}
			}
		}
		return found, nil
	})
}

// checkKeyCollection waits until the deleted keys are collected. It then restores a node from an image in which all
// credentials are valid, and uses them there from the moment that it starts.
func (sim *simulation) checkKeyCollection(keys *churnedKeys, holders []*credentialHolder, node int,
	image machine.Backup) error {
	for _, h := range holders {
		// The key that assumed a role is deleted with its user, and not with the role.
		deletes := h.Revocation == "delete row" || h.Revocation == "delete user" ||
			(h.Revocation == "delete principal" && h.Kind != "assumed role")
		if deletes && h.row != h.principal && h.requests.RevocationAcked != 0 {
			keys.deleted = append(keys.deleted, h.row)
		}
	}
	if err := sim.awaitKeysCollected(keys); err != nil {
		return err
	}

	m := sim.w.Machines[node]
	sim.w.Crash(m)
	sim.w.RollBack(m, image)
	sim.w.Boot(m)
	err := sim.w.Do(phaseTimeout, func(ctx context.Context) (err error) {
		for wait := time.Millisecond; wait < reconnectTime && err == nil; wait *= 4 {
			err = sim.w.Env.Sleep(ctx, wait)
			for _, h := range holders {
				h.use(node, objectInside, false)
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	return sim.awaitKeysCollected(keys)
}
