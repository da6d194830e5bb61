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
	"granary/sim/workload"
)

const (
	// livenessLimit is the virtual time that a healed cluster gets for each kind of background work. It
	// covers the longest backoff of notifications, and the time that restarts take from the compliance clock.
	livenessLimit = 10 * time.Minute
	// livenessInterval is the virtual time between two checks for the end of that work.
	livenessInterval = 10 * time.Second

	// livenessStream is the random stream of drawLiveness.
	livenessStream = 20

	// expiringBucket has lifecycle rules.
	expiringBucket = "expiring"
	// expiringID is the id of the first operation in that bucket.
	expiringID = 1 << 23
	// shortDay is the lifecycle day of a plan with that bucket, so that objects expire while faults happen.
	shortDay = lifecycle.Day(15 * time.Second)
)

// drawLiveness draws how nodes start, and which background work the cluster has.
func (p *Plan) drawLiveness(r *rand.Rand, o Options) {
	c := &p.Config
	c.ClockStart = []time.Duration{time.Second, time.Minute, time.Hour, 10_000 * time.Hour}[r.IntN(4)]
	c.StartTime = []time.Duration{time.Millisecond, 100 * time.Millisecond, 2 * time.Second}[r.IntN(3)]
	if o.Items || o.Mail {
		return
	}
	c.Webhook = r.IntN(3) == 0 || o.Background
	if r.IntN(4) == 0 || o.Background {
		p.Expiring = workload.Expiring(r, len(c.Nodes), o.span(), expiringID)
	}
}

// configureBackgroundWork creates the bucket with lifecycle rules and the webhook, if the plan has them.
func (r *run) configureBackgroundWork() error {
	if len(r.plan.Expiring) > 0 {
		if err := r.createExpiringBucket(); err != nil {
			return err
		}
	}
	r.webhook = webhook{random: r.w.Sched.Rand("webhook"), events: map[string][]check.Event{}}
	if !r.plan.Config.Webhook {
		return nil
	}
	r.w.Outside[webhookHost] = &r.webhook
	for _, c := range r.buckets() {
		err := r.w.OnBucket(c.Bucket, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			_, err := s.SetNotification(ctx, b, func(*bucket.Notification) *bucket.Notification {
				return &bucket.Notification{URL: "http://" + webhookHost + "/"}
			})
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) createExpiringBucket() (err error) {
	if r.expiringKey, err = r.w.MakeBucket(expiringBucket); err != nil {
		return err
	}
	if len(r.plan.Versions) > 0 {
		err = r.w.SetVersioning(expiringBucket, bucket.Versioned)
	}
	filter := lifecycle.Filter{Prefix: workload.ExpiringPrefix}
	rules := lifecycle.Rules{{Filter: filter, Days: 1, NoncurrentDays: 1, UploadDays: 1},
		{Filter: filter, Markers: true}}
	return errors.Join(err, r.w.OnBucket(expiringBucket,
		func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			return s.SetLifecycle(ctx, b, rules)
		}))
}

// expiringClients are the clients of the bucket with lifecycle rules.
func (r *run) expiringClients() workload.Config {
	c := r.clients()
	c.Bucket, c.Key = expiringBucket, auth.KeyID(r.expiringKey.ID)
	c.Secret = auth.Secret(r.expiringKey.Secret)
	return c
}

// buckets returns a client configuration for each bucket of the plan.
func (r *run) buckets() []workload.Config {
	all := []workload.Config{r.clients()}
	if len(r.plan.Versions) > 0 {
		all = append(all, r.versionsClients())
	}
	if len(r.plan.Expiring) > 0 {
		all = append(all, r.expiringClients())
	}
	return all
}

// listContents lists a bucket. It runs the world meanwhile.
func (r *run) listContents(c workload.Config) (contents *check.Contents, err error) {
	err = r.w.Do(limit, func(context.Context) (err error) {
		if contents, err = workload.NewInspector(c).Contents(); err == nil {
			contents.Versioned = len(r.plan.Versions) > 0
		}
		return err
	})
	return contents, err
}

// await repeats a check until it finds no violation. After livenessLimit it records those that remain.
func (r *run) await(find func() ([]check.Violation, error)) error {
	for deadline := r.w.Sched.Now() + livenessLimit; ; {
		left, err := find()
		if err != nil || len(left) == 0 || r.w.Sched.Now() >= deadline {
			r.Violations = append(r.Violations, left...)
			return err
		}
		if err := r.w.Sched.Run(livenessInterval); err != nil {
			return err
		}
	}
}

// awaitExpiration checks that lifecycle rules delete everything that they match.
func (r *run) awaitExpiration() error {
	if len(r.plan.Expiring) == 0 {
		return nil
	}
	r.w.Env.Sometimes("lifecycle rules had objects to expire", slices.ContainsFunc(r.expiring.Ops,
		func(op check.VersionOp) bool { return op.Kind == check.Put && op.Outcome == check.OK }))
	return r.await(func() ([]check.Violation, error) {
		contents, err := r.listContents(r.expiringClients())
		if err != nil {
			return nil, err
		}
		return check.Expired(contents, workload.ExpiringPrefix, &r.expiring), nil
	})
}

// awaitUsageAndEvents checks that the usage of each bucket, and the events at the webhook, come to agree with
// the bucket's listings.
func (r *run) awaitUsageAndEvents() error {
	return r.await(func() (all []check.Violation, _ error) {
		for _, c := range r.buckets() {
			contents, err := r.listContents(c)
			if err != nil {
				return nil, err
			}
			usage, err := r.w.Usage(c.Bucket)
			if err != nil {
				return nil, err
			}
			all = slices.Concat(all, check.Usage(contents, usage), r.checkEvents(contents))
		}
		return all, nil
	})
}

// checkEvents compares the events of a bucket with its contents and with the history of its clients.
func (r *run) checkEvents(c *check.Contents) []check.Violation {
	if !r.plan.Config.Webhook {
		return nil
	}
	events := r.webhook.events[c.Bucket]
	r.w.Env.Sometimes("a webhook mirrored a bucket with versions",
		c.Bucket == versionsBucket && len(events) > 0)
	var missing []check.Violation
	wrong := check.Mirror(c, events)
	var uncertain map[string]bool
	switch c.Bucket {
	case versionsBucket:
		missing, uncertain = check.DeliveredVersions(c, events, r.Versions), r.Versions.UncertainKeys()
		wrong = append(wrong, check.Phantoms(c, events, r.Versions)...)
	case expiringBucket: // its rules also delete versions that no client has seen
		missing, uncertain = check.DeliveredVersions(c, events, &r.expiring), r.expiring.UncertainKeys()
	default:
		missing, uncertain = check.Delivered(c, events, r.History), r.History.UncertainKeys()
		wrong = append(wrong, check.Phantoms(c, events, &check.VersionHistory{})...)
	}
	// A write that was not acknowledged may be on one replica only. If that replica loses rows, the write
	// can survive without its event, or the event without the write.
	if slices.ContainsFunc(r.plan.Faults, func(e fault.Event) bool { return destroysRows[e.Kind] }) {
		wrong = slices.DeleteFunc(wrong, func(v check.Violation) bool { return uncertain[v.Key] })
	}
	return append(missing, wrong...)
}

// destroysRows has the kinds of faults by which a replica loses rows that it had stored.
var destroysRows = map[fault.Kind]bool{fault.LostStore: true, fault.RowRot: true, fault.SetBack: true}

// retention is a version with the retention date that the store reports for it.
type retention struct {
	version check.ListedVersion
	until   time.Time
}

// awaitRetentions checks that every retained version can be deleted after its date. It deletes those that are
// due, skips to the last date, and deletes the others.
func (r *run) awaitRetentions() error {
	if !slices.ContainsFunc(r.plan.Versions, func(op workload.Op) bool { return op.Retain != 0 }) {
		return nil
	}
	contents, err := r.listContents(r.versionsClients())
	if err != nil {
		return err
	}
	all, err := r.releaseHolds(contents)
	if err != nil {
		return fmt.Errorf("release the legal holds: %w", err)
	}
	var due, later []retention
	now := r.w.Env.Wall()
	last := now
	for _, one := range all {
		if one.until.Before(now) {
			due = append(due, one)
		} else if later = append(later, one); one.until.After(last) {
			last = one.until
		}
	}
	if err := r.deleteRetained(contents, due); err != nil || len(later) == 0 {
		return err
	}
	if err := r.skipTime(last.Sub(r.w.Env.Wall())); err != nil {
		return err
	}
	return r.deleteRetained(contents, later)
}

// releaseHolds removes all legal holds, and returns the versions that have a retention.
func (r *run) releaseHolds(c *check.Contents) (all []retention, err error) {
	err = r.w.Do(limit, func(context.Context) error {
		inspector := workload.NewInspector(r.versionsClients())
		for _, v := range c.Versions {
			if v.Marker {
				continue
			}
			until, err := inspector.ReleaseHold(v)
			if err != nil {
				return err
			}
			if !until.IsZero() {
				all = append(all, retention{v, until})
			}
		}
		return nil
	})
	return all, err
}

// deleteRetained deletes versions whose retention dates have passed, and retries while the store refuses.
func (r *run) deleteRetained(c *check.Contents, pending []retention) error {
	inspector := workload.NewInspector(r.versionsClients())
	return r.await(func() (left []check.Violation, err error) {
		err = r.w.Do(limit, func(context.Context) error {
			pending = slices.DeleteFunc(pending, func(one retention) bool {
				err := inspector.DeleteVersion(one.version)
				if r.w.Env.Sometimes("a retention ended", err == nil); err != nil {
					left = append(left, c.Violation(check.StillRetained, one.version.Key,
						"%v after the date: %v", r.w.Env.Wall().Sub(one.until), err))
				}
				return err == nil
			})
			return nil
		})
		return left, err
	})
}

// skipTime lets time pass while all machines are paused. Their clocks go on, and it costs no events.
func (r *run) skipTime(d time.Duration) error {
	for _, m := range r.w.Machines {
		m.SetPaused(true)
	}
	err := r.w.Sched.Run(max(d, 0))
	for _, m := range r.w.Machines {
		m.SetPaused(false)
	}
	return err
}
