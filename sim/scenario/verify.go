package scenario

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"granary/core/api/admin"
	"granary/core/api/admin/clusterapi"
	"granary/core/api/admin/statusapi"
	"granary/core/service/health"
	"granary/core/service/warning"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/internal/enumerate"
	"granary/sim/world"
)

const (
	// outageTime is how long the faults that last until healing remain after the last step. Requests time out in that
	// time, and recovery and garbage collection run under the faults.
	outageTime = 20 * time.Second
	// reconnectTime is how long after the last fault all requests must succeed.
	reconnectTime = 7 * time.Second
	// livenessLimit is the virtual time allowed for each kind of background work after healing.
	livenessLimit = 5 * time.Minute
	// lateDropTime is how long a former replica keeps a write that arrives just after it has dropped its partitions.
	lateDropTime = 10 * time.Minute

	webhookHost = "webhook"
)

// afterLoss lists the violations that remain violations if acknowledged writes may have been lost.
var afterLoss = []check.ViolationKind{check.FailedAfterHealing, check.Unreadable, check.WrongBytes, check.NeverWritten,
	check.ItemNeverWritten, check.ItemsDiffer, check.IndexWrong}

// playAndRecover plays the steps, heals the faults, and checks that the cluster recovers without further requests.
func (r *run) playAndRecover(ctx context.Context) error {
	r.player.Play(ctx)
	r.StepMessages = len(r.player.Messages())
	holds := func(s enumerate.Step) bool { return s.Action == enumerate.Hold }
	if r.lasting || slices.ContainsFunc(r.Scenario.Steps, holds) {
		r.sleep(ctx, outageTime)
	}

	// Steps can be placed at the messages of the recovery, so healing is repeated.
	r.w.Env.Info("healing")
	defer r.player.Stop()
	return r.pollUntilClean(ctx, time.Second, func() ([]check.Violation, error) {
		r.player.AwaitPlacedSteps()
		r.healFaults()
		if r.writesLost && !r.w.LayoutSettled() {
			r.mergeIfAdvised(ctx)
		}
		return r.checkRecovered()
	})
}

// mergeIfAdvised plays an operator who asks each node for its status, and merges the replicas if it names that command.
// Errors are only logged, because the operator tries again until the cluster has recovered.
func (r *run) mergeIfAdvised(ctx context.Context) {
	namesMerge := func(w health.Warning) bool {
		_, found := w.FindAction(warning.MergeReplicas)
		return found
	}
	for _, m := range r.w.Machines {
		var status statusapi.Status
		err := admin.GetStatus.Call(ctx, r.w.AdminClient(m), statusapi.StatusQuery{}, &status)
		if err == nil && slices.ContainsFunc(status.Warnings, namesMerge) {
			err = admin.MergeReplicas.Call(ctx, r.w.AdminClient(m), clusterapi.MergeRequest{Yes: true},
				&clusterapi.MergeResult{})
			r.w.Env.Info("the operator merges the replicas", "at", m.Name, "error", err)
		}
		if err != nil {
			r.w.Env.Debug("the operator failed", "at", m.Name, "error", err)
		}
	}
}

// checkRecovered checks that the cluster is idle, that all nodes are in sync, and that no conditional write is pending.
func (r *run) checkRecovered() (all []check.Violation, _ error) {
	report := func(kind check.ViolationKind, format string, args ...any) {
		all = append(all, check.Violation{Kind: kind, Op: -1, By: -1, Text: fmt.Sprintf(format, args...)})
	}
	quiet := r.lastFaultAt == 0 || r.w.Sched.Now() >= r.lastFaultAt+reconnectTime
	quiet = quiet && r.w.Sched.Now() >= r.noise.lastDueAt
	withoutLease := func(m *world.Machine) bool { return !m.HoldsLease() }
	if !quiet || r.backgroundTasks > 0 || !r.w.LayoutSettled() || slices.ContainsFunc(r.w.Machines, withoutLease) {
		report(check.NotInSync, "the nodes report:%s", r.w.DescribeMigration())
		return all, nil
	}
	for _, m := range r.w.Machines {
		n, err := m.PendingWrites()
		if err != nil {
			return nil, err
		}
		if n > 0 {
			report(check.StillPending, "%s has %d acceptors", m.Name, n)
		}
	}
	return all, nil
}

// pollUntilClean repeats a check until it finds no violation. After livenessLimit it records the remaining ones.
func (r *run) pollUntilClean(ctx context.Context, interval time.Duration,
	find func() ([]check.Violation, error)) (err error) {
	limit := livenessLimit
	if r.drained != nil {
		limit += lateDropTime
	}

	var left []check.Violation
	r.await(ctx, limit, interval, func() bool {
		left, err = find()
		return len(left) == 0 || err != nil
	})
	r.Violations = append(r.Violations, left...)
	return err
}

// verify checks the replicas, the events and the history of a cluster that has recovered.
func (r *run) verify(ctx context.Context) error {
	r.sleep(ctx, deliveryPause) // a message may have been held until now

	// The replicas come first, because reads would repair them.
	if err := r.pollUntilClean(ctx, 5*time.Second, r.checkReplicas); err != nil {
		return fmt.Errorf("compare the replicas: %w", err)
	}
	if !r.writesLost {
		if err := r.pollUntilClean(ctx, 2*time.Second, r.client.checkEvents); err != nil {
			return fmt.Errorf("check the events: %w", err)
		}
	}

	// The lag exceeds the age at which these runs close a timestamp, so a replica could refuse a final write. In
	// production that age is the larger one.
	for _, m := range r.w.Machines {
		m.SetWallOffset(0)
	}
	found, err := r.client.verify()
	if r.writesLost {
		found = slices.DeleteFunc(found, func(v check.Violation) bool { return !slices.Contains(afterLoss, v.Kind) })
	}
	if r.Violations = append(r.Violations, found...); err != nil {
		return fmt.Errorf("check the history: %w", err)
	}
	return nil
}

// checkReplicas checks that the replicas have the same rows, and that none of these awaits a repair.
func (r *run) checkReplicas() ([]check.Violation, error) {
	replicas, err := r.w.ReplicaSnapshots()
	all := check.ReplicasConverged(replicas)
	for _, m := range r.w.Machines {
		if n := m.FlaggedRows(); n > 0 {
			all = append(all, check.Violation{
				Kind: check.StillFlagged,
				Op:   -1,
				By:   -1,
				Text: fmt.Sprintf("%s has %d flagged rows", m.Name, n),
			})
		}
	}
	return all, err
}

// addWebhook sends the events of the bucket to r.events.
func (r *run) addWebhook() error {
	r.w.Outside[webhookHost] = http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if r.refusesEvents {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		r.w.Sched.Fail(r.events.Record(req.Body))
	})
	return r.w.WithBucket(bucketName, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
		_, err := s.SetPrivateWebhook(ctx, b, bucket.NotificationRule{URL: "http://" + webhookHost + "/"}, false)
		return err
	})
}

// exemptLostWrites removes the violations of keys whose write had an unknown outcome, if a store was lost or
// drained. That store may have had the only copy of the write, or of its event.
func (r *run) exemptLostWrites(uncertain map[string]bool, wrong []check.Violation) []check.Violation {
	storeIsGone := len(r.damaged) > 0 || r.drained != nil
	return slices.DeleteFunc(wrong, func(v check.Violation) bool { return storeIsGone && uncertain[v.Key] })
}
