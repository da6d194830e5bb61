package campaign

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"

	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/outside"
)

// destinationHost is the host name of the store to which all buckets are replicated.
const destinationHost = "destination"

// flakyDestination is the destination of bucket replication.
type flakyDestination struct {
	outside.Store
	random *rand.Rand
	healed bool
	served int // number of requests
}

// flakyRequestsMin is the number of requests for which the destination stays flaky even after the healing.
// Replication begins only a minute after a node starts, which is after the faults of a short run.
const flakyRequestsMin = 100

// ServeHTTP passes a request to the store. Until the destination is healed, it rejects one request in sixteen with
// status 503, and drops the connection after serving another one in sixteen.
func (d *flakyDestination) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const (
		refuse     = 0
		disconnect = 1
		outcomes   = 16
	)
	outcome := d.random.IntN(outcomes)
	d.served++
	flaky := !d.healed || d.served <= flakyRequestsMin
	if flaky && outcome == refuse {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if d.Store.ServeHTTP(w, r); flaky && outcome == disconnect {
		panic(http.ErrAbortHandler)
	}
}

// configureReplication replicates every bucket, with its deletions, if the plan says so.
func (sim *simulation) configureReplication() error {
	if !sim.plan.Config.Replication {
		return nil
	}
	sim.destination.random = sim.w.Sched.Rand("destination")
	sim.w.Outside[destinationHost] = &sim.destination
	for _, c := range sim.bucketClientConfigs() {
		err := sim.w.WithBucket(c.Bucket, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetReplication(ctx, b, &bucket.ReplicationTarget{
				Endpoint:         "http://" + destinationHost,
				Bucket:           b.Name,
				Key:              "key",
				Secret:           "secret",
				Deletions:        true,
				AllowDotSegments: true,
			})
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitReplication checks that the destination comes to hold the current objects of every bucket.
func (sim *simulation) awaitReplication() error {
	if !sim.plan.Config.Replication {
		return nil
	}
	return sim.pollUntilClean(func() (all []check.Violation, _ error) {
		for _, c := range sim.bucketClientConfigs() {
			contents, err := sim.listContents(c)
			if err != nil {
				return nil, err
			}
			wrong := check.ReplicaEqualsBucket(contents, sim.destination.ETags(c.Bucket))
			all = append(all, sim.exemptLostWrites(c.Bucket, wrong)...)
		}
		return all, nil
	})
}

// exemptLostWrites removes the violations of a change consumer that a fault may excuse. A write that was not
// acknowledged may be on one replica only. If that replica loses rows, the write can survive without its change, or
// the change without the write.
func (sim *simulation) exemptLostWrites(bucket string, wrong []check.Violation) []check.Violation {
	if !slices.ContainsFunc(sim.plan.Faults, func(e fault.Event) bool { return destroysRows[e.Kind] }) {
		return wrong
	}
	var uncertain map[string]bool
	switch bucket {
	case versionsBucket:
		uncertain = sim.Versions.UncertainKeys()
	case expiringBucket:
		uncertain = sim.expiring.UncertainKeys()
	default:
		uncertain = sim.History.UncertainKeys()
	}
	return slices.DeleteFunc(wrong, func(v check.Violation) bool { return uncertain[v.Key] })
}
