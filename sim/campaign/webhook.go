package campaign

import (
	"context"
	"math/rand/v2"
	"net/http"

	"granary/core/rt"
	"granary/core/store/bucket"
	"granary/sim/check"
)

// Host names of the private webhook of all buckets, and of the shared webhook that they all select.
const (
	privateWebhookHost = "webhook"
	sharedWebhookHost  = "shared"
)

// configureWebhooks gives every bucket two webhooks, if the plan has them. The shared one rejects everything until
// the private one has received all events, which shows that a dead webhook delays no other. Its events are split
// between two rules.
func (sim *simulation) configureWebhooks() error {
	sim.webhook = flakyWebhook{random: sim.w.Sched.Rand("webhook"), events: check.EventLog{}}
	sim.lateWebhook = flakyWebhook{random: sim.w.Sched.Rand("late webhook"), events: check.EventLog{}, down: true}
	if !sim.plan.Config.Webhook {
		return nil
	}
	sim.w.Outside[privateWebhookHost], sim.w.Outside[sharedWebhookHost] = &sim.webhook, &sim.lateWebhook
	private := bucket.NotificationRule{URL: "http://" + privateWebhookHost + "/"}
	shared := bucket.Webhook{Name: sharedWebhookHost, URL: "http://" + sharedWebhookHost + "/"}
	rules := []bucket.NotificationRule{{Webhook: shared.Name, Events: []string{"ObjectCreated:*"}},
		{Webhook: shared.Name, Events: []string{"ObjectRemoved:*", "LifecycleExpiration:*"}}}
	for _, c := range sim.bucketClientConfigs() {
		err := sim.w.WithBucket(c.Bucket, func(ctx context.Context, s *bucket.Store, b bucket.Bucket) error {
			if _, err := s.SetPrivateWebhook(ctx, b, private, false); err != nil {
				return err
			}
			if _, err := s.Cluster().SetWebhook(ctx, shared, false); err != nil {
				return err
			}
			return s.SetNotificationRules(ctx, b, rules)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitLateWebhook brings the shared webhook up, and checks that it receives all the events that it has missed.
func (sim *simulation) awaitLateWebhook() error {
	if !sim.plan.Config.Webhook {
		return nil
	}
	sim.lateWebhook.down, sim.lateWebhook.healed = false, true
	return sim.pollUntilClean(func() (all []check.Violation, _ error) {
		for _, c := range sim.bucketClientConfigs() {
			contents, err := sim.listContents(c)
			if err != nil {
				return nil, err
			}
			all = append(all, sim.checkEvents(&sim.lateWebhook, contents)...)
		}
		return all, nil
	})
}

// flakyWebhook records the event notifications of all buckets. Until it is healed, it rejects some deliveries and
// drops the connection after accepting others.
type flakyWebhook struct {
	random *rand.Rand
	healed bool
	down   bool           // every delivery is rejected
	events check.EventLog // by bucket, in the order of arrival
}

// ServeHTTP records the events of one delivery. Until the webhook is healed, it rejects one delivery in eight
// with status 503, and drops the connection after recording another one in eight.
func (fw *flakyWebhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const (
		refuse     = 0
		disconnect = 1
		outcomes   = 8
	)
	outcome := fw.random.IntN(outcomes)
	if fw.down || (!fw.healed && outcome == refuse) {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	if err := fw.events.Record(r.Body); err != nil {
		rt.Break("webhook: %v", err)
	}
	if !fw.healed && outcome == disconnect {
		panic(http.ErrAbortHandler)
	}
}
