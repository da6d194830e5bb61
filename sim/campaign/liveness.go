package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/internal/workload"
)

const (
	// livenessLimit is the virtual time allowed for each kind of background work after healing. It covers the
	// longest notification backoff and the time that the compliance clock loses in restarts.
	livenessLimit = 10 * time.Minute
	// livenessInterval is the interval between checks of whether background work has finished.
	livenessInterval = 10 * time.Second

	// livenessStream is the random stream of drawTimingAndBackgroundWork.
	livenessStream = 20

	// expiringBucket is the name of the bucket with lifecycle rules.
	expiringBucket = "expiring"
	// firstExpiringOpID is the ID of the first operation in Plan.Expiring.
	firstExpiringOpID = 1 << 23
	// shortDay is the length of a lifecycle day in plans with lifecycle rules. It is short so that objects
	// expire during the fault phase.
	shortDay = lifecycle.DayLength(15 * time.Second)
)

// drawTimingAndBackgroundWork draws the bounds on the nodes' initial clock values and startup delays, and
// whether the plan has a webhook and a bucket with lifecycle rules.
func (p *Plan) drawTimingAndBackgroundWork(r *rand.Rand, o Options) {
	c := &p.Config
	c.drawTiming(r)
	if o.Items || o.Mail {
		return
	}
	c.Replication = o.Replication
	c.Webhook = r.IntN(3) == 0 || o.Background
	if r.IntN(4) == 0 || o.Background {
		p.Expiring = workload.DrawExpiringOps(r, len(c.Nodes), o.workloadSpan(), firstExpiringOpID)
	}
}

func (c *Config) drawTiming(r *rand.Rand) {
	c.ClockStart = []time.Duration{time.Second, time.Minute, time.Hour, 10_000 * time.Hour}[r.IntN(4)]
	c.StartTime = []time.Duration{time.Millisecond, 100 * time.Millisecond, 2 * time.Second}[r.IntN(3)]
}

// configureBackgroundWork creates the bucket with lifecycle rules, the replication destination and the webhooks,
// if the plan has them.
func (sim *simulation) configureBackgroundWork() error {
	if len(sim.plan.Expiring) > 0 {
		if err := sim.createExpiringBucket(); err != nil {
			return err
		}
	}
	if err := sim.configureWebhooks(); err != nil {
		return err
	}
	// Last, because the replicator enables its feed in the background, which can make another change fail.
	return sim.configureReplication()
}

func (sim *simulation) createExpiringBucket() (err error) {
	if sim.expiringKey, err = sim.w.MakeBucket(expiringBucket); err != nil {
		return err
	}
	if len(sim.plan.Versions) > 0 {
		err = sim.w.SetVersioning(expiringBucket, bucket.Versioned)
	}
	filter := lifecycle.Filter{Prefix: workload.ExpiringPrefix}
	rules := lifecycle.Rules{{Filter: filter, Days: 1, NoncurrentDays: 1, UploadDays: 1},
		{Filter: filter, Markers: true},
		{Days: int(30 * 24 * time.Hour / shortDay.Duration())}} // only a wrong clock makes this rule due
	return errors.Join(err, sim.w.WithBucket(expiringBucket,
		func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetLifecycle(ctx, b, rules)
		}))
}

// expiringClientConfig returns the client configuration for the bucket with lifecycle rules.
func (sim *simulation) expiringClientConfig() workload.Config {
	c := sim.clientConfig()
	c.Bucket, c.Key = expiringBucket, auth.KeyID(sim.expiringKey.ID)
	c.Secret = auth.Secret(sim.expiringKey.Secret)
	return c
}

// bucketClientConfigs returns a client configuration for each bucket of the plan.
func (sim *simulation) bucketClientConfigs() []workload.Config {
	all := []workload.Config{sim.clientConfig()}
	if len(sim.plan.Versions) > 0 {
		all = append(all, sim.versionsClientConfig())
	}
	if len(sim.plan.Expiring) > 0 {
		all = append(all, sim.expiringClientConfig())
	}
	return all
}

// listContents lists a bucket's versions and uploads, running the simulation until the listing completes.
func (sim *simulation) listContents(c workload.Config) (contents *check.BucketContents, err error) {
	err = sim.w.Do(phaseTimeout, func(context.Context) (err error) {
		if contents, err = workload.NewBucketInspector(c).Contents(); err == nil {
			contents.Versioned = len(sim.plan.Versions) > 0
		}
		return err
	})
	return contents, err
}

// pollUntilClean repeats a check until it finds no violation. After livenessLimit it records the remaining
// violations.
func (sim *simulation) pollUntilClean(find func() ([]check.Violation, error)) error {
	return sim.pollUntilCleanWithin(livenessLimit, find)
}

func (sim *simulation) pollUntilCleanWithin(limit time.Duration, find func() ([]check.Violation, error)) error {
	for deadline := sim.w.Sched.Now() + limit; ; {
		left, err := find()
		if err != nil || len(left) == 0 || sim.w.Sched.Now() >= deadline {
			sim.Violations = append(sim.Violations, left...)
			return err
		}
		if err := sim.w.Sched.Run(livenessInterval); err != nil {
			return err
		}
	}
}

// awaitExpiration checks that lifecycle expiration deletes all matching objects.
func (sim *simulation) awaitExpiration() error {
	if len(sim.plan.Expiring) == 0 {
		return nil
	}
	sim.w.Env.Sometimes("lifecycle rules had objects to expire", slices.ContainsFunc(sim.expiring.Ops,
		func(op check.VersionOp) bool { return op.Kind == check.Put && op.Outcome == check.OK }))
	return sim.pollUntilClean(func() ([]check.Violation, error) {
		contents, err := sim.listContents(sim.expiringClientConfig())
		if err != nil {
			return nil, err
		}
		return check.LifecycleExpired(contents, workload.ExpiringPrefix, &sim.expiring), nil
	})
}

// awaitUsageAndEvents checks that the usage of each bucket, and the events at the webhook, come to agree with
// the bucket's listings.
func (sim *simulation) awaitUsageAndEvents() error {
	return sim.pollUntilClean(func() (all []check.Violation, _ error) {
		for _, c := range sim.bucketClientConfigs() {
			contents, err := sim.listContents(c)
			if err != nil {
				return nil, err
			}
			usage, err := sim.w.BucketUsage(c.Bucket)
			if err != nil {
				return nil, err
			}
			all = slices.Concat(all, check.UsageMatchesListings(contents, usage),
				sim.checkEvents(&sim.webhook, contents))
		}
		return all, nil
	})
}

// checkEvents compares the event notifications that a webhook received for a bucket with the bucket's
// contents and its clients' history. It returns a violation for each missing or wrong event.
func (sim *simulation) checkEvents(h *flakyWebhook, c *check.BucketContents) []check.Violation {
	if !sim.plan.Config.Webhook {
		return nil
	}
	events := h.events[c.Bucket]
	sim.w.Env.Sometimes("a webhook mirrored a bucket with versions",
		c.Bucket == versionsBucket && len(events) > 0)
	changesLayout := func(e fault.Event) bool { return e.Kind == fault.LayoutChange }
	mayDropChanges := c.Bucket == bucketName && slices.ContainsFunc(sim.plan.Faults, changesLayout)
	if mayDropChanges {
		events = withoutDroppedPuts(events, c, sim.History)
	}

	var missing []check.Violation
	wrong := check.EventsReproduceBucket(c, events)
	if mayDropChanges {
		wrong = slices.DeleteFunc(wrong, func(v check.Violation) bool {
			return hasUnreportedPut(v.Key, events, c, sim.History)
		})
	}
	switch c.Bucket {
	case versionsBucket:
		missing = check.VersionEventsDelivered(c, events, sim.Versions)
		wrong = append(wrong, check.PhantomVersions(c, events, sim.Versions)...)
	case expiringBucket: // lifecycle rules also delete versions that no client has seen
		missing = check.VersionEventsDelivered(c, events, &sim.expiring)
	default:
		missing = check.EventsDelivered(c, events, sim.History)
		wrong = append(wrong, check.PhantomVersions(c, events, &check.VersionHistory{})...)
	}
	return append(missing, sim.exemptLostWrites(c.Bucket, wrong)...)
}

// withoutDroppedPuts omits the events of puts that were never acknowledged, and whose content the bucket does not list.
// Such a put may have reached only a replica that was leaving its partition, after the new replicas had copied it. That
// replica still serves the change feed for a while, and then drops its rows. The guide states this exception.
func withoutDroppedPuts(events []check.NotificationEvent, c *check.BucketContents,
	h *check.History) []check.NotificationEvent {
	return slices.DeleteFunc(slices.Clone(events), func(e check.NotificationEvent) bool {
		for _, v := range c.Versions {
			if v.Key == e.Key && v.ETag == e.ETag {
				return false
			}
		}
		return isUnacknowledgedPut(h, e.Key, e.ETag)
	})
}

// hasUnreportedPut reports whether the bucket lists a put of the key that was never acknowledged, and has no event.
// This is the other half of that exception: a read has copied the row from the leaving replica, but not its change.
func hasUnreportedPut(key string, events []check.NotificationEvent, c *check.BucketContents, h *check.History) bool {
	return slices.ContainsFunc(c.Versions, func(v check.ListedVersion) bool {
		isReported := func(e check.NotificationEvent) bool { return e.Key == key && e.ETag == v.ETag }
		return v.Key == key && isUnacknowledgedPut(h, key, v.ETag) && !slices.ContainsFunc(events, isReported)
	})
}

func isUnacknowledgedPut(h *check.History, key, etag string) bool {
	hasPut := func(outcome check.Outcome) bool {
		return slices.ContainsFunc(h.Ops, func(op check.Op) bool {
			return op.Kind == check.Put && op.Key == key && op.ETag == etag && op.Outcome == outcome
		})
	}
	return etag != "" && hasPut(check.Unknown) && !hasPut(check.OK)
}

// destroysRows is the set of fault kinds that make a replica lose stored rows.
var destroysRows = map[fault.Kind]bool{fault.LostStore: true, fault.RowRot: true, fault.Rollback: true}

// retainedVersion is a version with the retention date that the store reports for it.
type retainedVersion struct {
	version check.ListedVersion
	until   time.Time
}

// checkRetentionsExpire checks that every version under object lock retention can be deleted once its date
// has passed. It releases all legal holds, deletes the versions already due, advances virtual time to the
// last date, and deletes the rest.
func (sim *simulation) checkRetentionsExpire() error {
	if !slices.ContainsFunc(sim.plan.Versions, func(op workload.Op) bool { return op.Retain != 0 }) {
		return nil
	}
	contents, err := sim.listContents(sim.versionsClientConfig())
	if err != nil {
		return err
	}
	all, err := sim.releaseHolds(contents)
	if err != nil {
		return fmt.Errorf("release the legal holds: %w", err)
	}
	var due, later []retainedVersion
	now := sim.w.Env.Wall()
	last := now
	for _, one := range all {
		if one.until.Before(now) {
			due = append(due, one)
		} else if later = append(later, one); one.until.After(last) {
			last = one.until
		}
	}
	if err := sim.deleteRetained(contents, due); err != nil || len(later) == 0 {
		return err
	}
	if err := sim.w.SkipTime(last.Sub(sim.w.Env.Wall())); err != nil {
		return err
	}
	return sim.deleteRetained(contents, later)
}

// releaseHolds removes all legal holds, and returns the versions that have a retention.
func (sim *simulation) releaseHolds(c *check.BucketContents) (all []retainedVersion, err error) {
	err = sim.w.Do(phaseTimeout, func(context.Context) error {
		inspector := workload.NewBucketInspector(sim.versionsClientConfig())
		for _, v := range c.Versions {
			if v.Marker {
				continue
			}
			until, err := inspector.ReleaseHold(v)
			if err != nil {
				return err
			}
			if !until.IsZero() {
				all = append(all, retainedVersion{v, until})
			}
		}
		return nil
	})
	return all, err
}

// deleteRetained deletes versions whose retention has expired, retrying while the store denies the deletion.
func (sim *simulation) deleteRetained(c *check.BucketContents, pending []retainedVersion) error {
	inspector := workload.NewBucketInspector(sim.versionsClientConfig())
	return sim.pollUntilClean(func() (left []check.Violation, err error) {
		err = sim.w.Do(phaseTimeout, func(context.Context) error {
			pending = slices.DeleteFunc(pending, func(one retainedVersion) bool {
				err := inspector.DeleteVersion(one.version)
				if sim.w.Env.Sometimes("a retention ended", err == nil); err != nil {
					left = append(left, c.NewViolation(check.StillRetained, one.version.Key,
						"%v after the date: %v", sim.w.Env.Wall().Sub(one.until), err))
				}
				return err == nil
			})
			return nil
		})
		return left, err
	})
}
