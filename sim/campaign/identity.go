package campaign

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/rt"
	"granary/core/s3/policy"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/table"
	"granary/sim/check"
	"granary/sim/fault"
	"granary/sim/wire"
)

const (
	// identityStream is the random stream of the identity topic.
	identityStream = 24
	// identitySpan is the duration of the phase with faults and revocations.
	identitySpan = 50 * time.Second
	// runningCheckDelay is the time that a node may take to abort a running request once it knows of a revocation.
	runningCheckDelay = time.Second
)

// identityFaults are the faults of the identity topic. Wrong clocks are absent, because they expire sessions.
var identityFaults = []fault.Kind{fault.Crash, fault.Kill, fault.Pause, fault.ZoneLoss, fault.Restarts, fault.Isolate,
	fault.Partition, fault.OneWay, fault.Flap, fault.Latency, fault.PacketLoss, fault.SlowDisk, fault.LayoutChange}

// identityRareStates lists the rare states that the fixed seeds of the identity topic must reach.
var identityRareStates = []string{"a revocation was retried", "a revoked credential still worked",
	"a running request was revoked", "a subject lost the race for a name", "deleted keys were collected",
	"the collection of deleted keys waited for a member"}

// drawIdentity fills in a plan in which credentials of every kind are used and revoked under faults.
func (p *Plan) drawIdentity(stream func(uint64) *rand.Rand) {
	c, r := &p.Config, stream(identityStream)
	c.drawNodes(stream(1), false)
	c.drawSimulatorSettings(stream(2))
	c.NoSync = false
	c.drawGCAge(stream(7), true)
	for range 10 {
		kind := credentialKinds[r.IntN(len(credentialKinds))]
		signsIn := (!strings.Contains(kind.name, "role") && r.IntN(2) == 0) || kind.name == "user session"
		c.Credentials = append(c.Credentials, Credential{
			Kind:       kind.name,
			SignsIn:    signsIn,
			Revocation: kind.revocations[r.IntN(len(kind.revocations))],
			At:         time.Duration(1 + r.Int64N(int64(identitySpan-15*time.Second))),
		})
	}
	t, err := c.buildTopology()
	if err != nil {
		panic(err) // unreachable: the values are drawn within bounds
	}
	scope := fault.Constraints{Topology: t, Length: identitySpan}
	only := slices.Clone(identityFaults)
	r.Shuffle(len(only), func(i, j int) { only[i], only[j] = only[j], only[i] })
	p.Faults = fault.DrawFocusedPlan(r, scope, scope.DrawVictims(r), append(only[:3], fault.Isolate))
}

// runIdentity runs a plan of the identity topic.
func (sim *simulation) runIdentity() (err error) {
	if sim.key, err = sim.w.MakeBucket(bucketName); err != nil {
		return fmt.Errorf("make the bucket: %w", err)
	}
	holders := make([]*credentialHolder, len(sim.plan.Config.Credentials))
	if err := sim.w.Do(phaseTimeout,
		func(ctx context.Context) error { return sim.issueAll(ctx, holders) }); err != nil {
		return fmt.Errorf("issue the credentials: %w", err)
	}
	if err := sim.w.Sched.Run(propagationTime); err != nil {
		return err
	}
	restored := sim.w.Sched.Rand("restored node").IntN(len(sim.w.Machines))
	image, keys := sim.w.Machines[restored].Backup(), &churnedKeys{}
	sim.startedAt, sim.faults = sim.w.Sched.Now(), sim.w.InjectFaults(sim.plan.Faults)
	var signIns []check.SignIn
	err = sim.w.Do(phaseTimeout, func(ctx context.Context) error {
		g := rt.NewGroup(sim.w.Env, ctx)
		for _, h := range holders {
			g.Go("use", h.useRepeatedly)
			g.Go("revoke", h.revokeInTime)
			g.Go("change", h.changeConcurrently)
			g.Go("run", h.runLongRequest)
		}
		g.Go("churn", func(ctx context.Context) error { return sim.churnKeys(ctx, keys) })
		for subject := range 3 {
			g.Go("sign in", func(ctx context.Context) error { return sim.raceForNames(ctx, subject, &signIns) })
		}
		return g.Wait()
	})
	if sim.Faults = sim.faults.Counts(); err != nil {
		return fmt.Errorf("workload: %w", err)
	}
	if err := sim.healAll(); err != nil {
		return err
	}
	if err := sim.w.Sched.Run(reconnectTime); err != nil {
		return err
	}
	err = sim.w.Do(phaseTimeout, func(context.Context) error {
		for _, h := range holders {
			for i := range sim.w.Machines {
				h.use(i, objectInside, true)
			}
		}
		return nil
	})
	if err == nil {
		err = sim.checkKeyCollection(keys, holders, restored, image)
	}
	for _, h := range holders {
		sim.Violations = slices.Concat(sim.Violations, check.Credentials(&h.requests, table.LeaseDuration))
		h.steps.RevocationAcked = h.requests.RevocationAcked
		sim.Violations = slices.Concat(sim.Violations,
			check.Credentials(&h.steps, table.LeaseDuration+runningCheckDelay))
	}
	sim.Violations = append(sim.Violations, check.UniqueUserNames(signIns)...)
	return err
}

// onStore runs f on the bucket store of the node with the given index.
func (sim *simulation) onStore(ctx context.Context, i int, f func(context.Context, *bucket.Store) error) error {
	return sim.w.WithBucketStore(ctx, sim.w.Machines[i], f)
}

// inIdentitySpan waits for d, and reports whether the phase with faults is still going on.
func (sim *simulation) inIdentitySpan(ctx context.Context, d time.Duration) bool {
	return sim.w.Env.Sleep(ctx, d) == nil && sim.w.Sched.Now() < sim.startedAt+identitySpan
}

// raceForNames signs in a new subject under a new name every few seconds, as other tasks do with the same names.
func (sim *simulation) raceForNames(ctx context.Context, racer int, signIns *[]check.SignIn) error {
	const interval = 8 * time.Second
	for sim.inIdentitySpan(ctx, interval-sim.w.Sched.Now()%interval) {
		round := int(sim.w.Sched.Now() / interval)
		subject := fmt.Sprintf("racer-%d-%d", racer, round)
		// A sign-in whose response is lost proves nothing, so its error is ignored.
		_ = sim.onStore(ctx, (racer+round)%len(sim.w.Machines), func(ctx context.Context, s *bucket.Store) error {
			user, _, err := s.Identities().SingleSignOn.SignIn(ctx, issuers[0],
				map[string]any{"sub": subject, "extra": true}, fmt.Sprint("name", round))
			if err == nil {
				*signIns = append(*signIns, check.SignIn{Subject: subject, User: string(user.ID)})
			}
			sim.w.Env.Sometimes("a subject lost the race for a name", errors.Is(err, identity.ErrDenied))
			return nil
		})
	}
	return nil
}

// use reads an object with the credential through a node, and records the outcome.
func (h *credentialHolder) use(node int, object string, mustAnswer bool) {
	u := check.CredentialUse{
		Node:       node,
		Start:      h.w.Sched.Now(),
		MustAnswer: mustAnswer,
		Forbidden:  object == objectForeign || (object == objectOutside && h.isLimited()),
	}
	resp, _, err := h.client.Fetch(node, wire.Request{Method: http.MethodGet, Target: "/" + bucketName + "/" + object})
	u.UnnoticedPause = h.w.Machines[node].UnnoticedPause(u.Start)
	if u.End = h.w.Sched.Now(); err == nil {
		u.Succeeded, u.Denied = resp.Status == http.StatusOK, resp.Status/100 == 4
	}
	h.w.Env.Sometimes("a revoked credential still worked", u.Succeeded && h.requests.RevocationAcked != 0 &&
		u.Start > h.requests.RevocationAcked)
	h.requests.Uses = append(h.requests.Uses, u)
}

func (h *credentialHolder) useRepeatedly(ctx context.Context) error {
	objects := []string{objectInside, objectInside, objectInside, objectOutside, objectForeign}
	for h.inIdentitySpan(ctx, time.Duration(h.rand.Int64N(int64(2*time.Second)))) {
		h.use(h.anyNode(), objects[h.rand.IntN(len(objects))], false)
	}
	return nil
}

func (h *credentialHolder) anyNode() int { return h.rand.IntN(len(h.w.Machines)) }

// revokeInTime revokes the credential at its planned time, and repeats that until a node acknowledges it.
func (h *credentialHolder) revokeInTime(ctx context.Context) error {
	for wait := h.At; h.Revocation != "none" && h.inIdentitySpan(ctx, wait); wait = time.Second {
		if h.requests.RevocationBegan == 0 {
			h.requests.RevocationBegan = h.w.Sched.Now()
		}
		for _, other := range h.all {
			if h.alsoRevokes(other) && other.requests.RevocationBegan == 0 {
				other.requests.RevocationBegan = h.w.Sched.Now()
			}
		}
		err := h.onStore(ctx, h.anyNode(), h.revoke)
		if err == nil || errors.Is(err, identity.ErrNoSuchKey) || errors.Is(err, identity.ErrNoSuchProvider) {
			h.requests.RevocationAcked = h.w.Sched.Now()
			break
		}
		h.w.Env.Sometimes("a revocation was retried", true)
	}
	return nil
}

// changeConcurrently writes the principal's row around the time of the revocation, which must not undo it.
func (h *credentialHolder) changeConcurrently(ctx context.Context) error {
	wait := max(0, h.At-time.Duration(h.rand.Int64N(int64(300*time.Millisecond))))
	for i := 0; i < 4 && h.inIdentitySpan(ctx, wait); i, wait = i+1, 0 {
		// These changes may fail, by a fault or by the revocation.
		_ = h.onStore(ctx, h.anyNode(), func(ctx context.Context, s *bucket.Store) (err error) {
			if h.SignsIn && h.rand.IntN(3) > 0 {
				_, _, err = s.Identities().SingleSignOn.SignIn(ctx, h.issuer(), h.claims(i%2 == 0), h.name)
				return err
			}
			_, err = s.Identities().UpdateIdentity(ctx, h.principal, func(k *identity.Key) error {
				k.QuotaBytes++
				return nil
			})
			return err
		})
	}
	return nil
}

// runLongRequest keeps a request running on a node, and records each of its steps. A paused node can take a step
// before its next check, so plans with pauses have no such requests.
func (h *credentialHolder) runLongRequest(ctx context.Context) error {
	if slices.ContainsFunc(h.plan.Faults, func(e fault.Event) bool { return e.Kind == fault.Pause }) {
		return nil
	}
	at, signer := h.anyNode(), h.client.Signer
	env := h.w.Machines[at].Env
	mayRead := func(who *identity.Caller, b *bucket.Bucket) bool {
		return b.Decide(who, policy.Request{Action: "s3:GetObject", Object: objectInside}).Allowed
	}
	err := h.onStore(ctx, at, func(ctx context.Context, s *bucket.Store) error {
		found, err := s.Identities().FindSigner(ctx, identity.KeyID(signer.Key), signer.Token)
		who, errCaller := s.Identities().ResolveCaller(ctx, found, string(signer.Secret))
		b, errBucket := s.ByName(ctx, bucketName)
		if err = errors.Join(err, errCaller, errBucket); err != nil {
			return err
		}
		return s.RunRevocable(ctx, bucket.RequestAuthorization{Caller: who, Bucket: b, Allowed: mayRead},
			func(ctx context.Context) error {
				for h.w.Sched.Now() < h.startedAt+identitySpan && env.Sleep(ctx, time.Second) == nil {
					h.steps.Uses = append(h.steps.Uses,
						check.CredentialUse{
							Node:           at,
							Start:          h.w.Sched.Now(),
							Succeeded:      true,
							UnnoticedPause: h.w.Machines[at].UnnoticedPause(h.w.Sched.Now()),
						})
				}
				return ctx.Err()
			})
	})
	h.w.Env.Sometimes("a running request was revoked", errors.Is(err, bucket.ErrRevoked))
	return nil
}

// readPolicy returns an identity policy with one statement about reading the given objects.
func readPolicy(effect string, objects ...string) string {
	const arn = `"arn:aws:s3:::` + bucketName + "/"
	return `{"Version":"2012-10-17","Statement":{"Effect":"` + effect + `","Action":"s3:GetObject","Resource":[` +
		arn + strings.Join(objects, `",`+arn) + `"]}}`
}
