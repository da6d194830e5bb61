package verify

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/service/quota"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// The names of the jobs.
const (
	FullJob = "verify"
	SpotJob = "spot-check"
)

const (
	// speed bounds the bytes of objects that are verified in a second, unless another speed is set.
	speed = 128 << 20
	// countTimeout bounds the time to count the objects, for the progress of the job.
	countTimeout = 5 * time.Second
)

// The files, which every node has, with the latest report and the latest complete one.
const (
	fileLast     = "verify/last"
	fileComplete = "verify/complete"
)

// ErrRunning means that a verification of the same kind is running on this node.
var ErrRunning = errors.New("a verification is running on this node")

// Config has the parts of a Verifier. All are needed.
type Config struct {
	Env      rt.Env
	KV       kv.Store
	Identity rpc.Identity // signs reports
	Cluster  *membership.Cluster
	Buckets  *bucket.Store
	Objects  *object.Store
	Blocks   *block.Store
	Endpoint *rpc.Endpoint
	Jobs     *job.Registry
}

// Verifier runs the verifications of a node, and answers those of others. Safe for concurrent use.
type Verifier struct {
	Config
	spotRunner, fullRunner *runner
}

// New returns a node's Verifier, and registers its methods with the endpoint.
func New(c Config) *Verifier {
	v := &Verifier{Config: c}
	v.spotRunner, v.fullRunner = newRunner(v, SpotJob), newRunner(v, FullJob)
	rpc.Handle(c.Endpoint, methodInspect, v.handleInspect)
	rpc.Handle(c.Endpoint, methodKey, v.handleKey)
	return v
}

// Start starts the jobs. A full verification that a restart has interrupted goes on.
func (v *Verifier) Start(g *rt.Group) {
	if err := v.fullRunner.resume(); err != nil {
		v.Env.Error("a verification cannot go on: begin another with granary verify --full", "err", err)
	}
	v.spotRunner.job.Start(g, v.spotRunner.step)
	v.fullRunner.job.Start(g, v.fullRunner.step)
}

// Begin begins a full verification or a spot check, of a bucket or, without a name, of all.
//
// Errors: ErrRunning, bucket.ErrNoSuchBucket, membership.ErrNoLayout, *quorum.Error.
func (v *Verifier) Begin(ctx context.Context, name string, full bool) (*Report, error) {
	c := v.Cluster.Status()
	if c.Layout == nil {
		return nil, fmt.Errorf("%w: %s", membership.ErrNoLayout, c.Missing)
	}
	if err := v.Buckets.Fresh(ctx); err != nil {
		return nil, err
	}
	w := &walk{Verifier: v, spot: !full, end: v.Env.Now() + spotTime}
	w.Report = &Report{Cluster: hex.EncodeToString(c.ID), Node: v.Cluster.Describe(v.Env.Self()),
		Bucket: name, Began: v.Env.Wall().UTC(), Wanted: c.Layout.Params.Replicas}
	if err := w.findBuckets(); err != nil {
		return nil, err
	}
	if name != "" && len(w.rest) == 0 {
		return nil, fmt.Errorf("bucket %.80q: %w", name, bucket.ErrNoSuchBucket)
	}
	begun, r := w.Report.clone(), v.spotRunner
	if full {
		w.Total, r = v.countObjects(ctx, w.rest), v.fullRunner
	}
	return begun, r.begin(ctx, w)
}

// countObjects estimates the number of objects in some buckets.
func (v *Verifier) countObjects(ctx context.Context, buckets []target) int64 {
	ctx, cancel := v.Env.WithTimeout(ctx, countTimeout)
	defer cancel()
	ids := make([]bucket.BucketID, len(buckets))
	for i, b := range buckets {
		ids[i] = b.ID
	}
	sum, err := quota.Sum(ctx, v.Env, ids,
		func(ctx context.Context, b bucket.BucketID) (object.Usage, error) {
			u, err := v.Objects.Usage(ctx, b)
			return object.Usage{Objects: max(u.Objects, u.Versions)}, err
		})
	if err != nil {
		v.Env.Info("a verification will take longer than its job says: not all buckets were counted")
	}
	return sum.Objects
}

// Cancel ends the verifications that run on this node, without a report.
func (v *Verifier) Cancel(ctx context.Context) error {
	return errors.Join(v.spotRunner.cancel(ctx), v.fullRunner.cancel(ctx))
}

// Here returns the latest spot check and full verification of this node since its start; nil: there was none.
func (v *Verifier) Here() (spot, full *Report) {
	return v.spotRunner.shown.Load(), v.fullRunner.shown.Load()
}

// Latest returns the latest report of any node, and the latest complete one; nil: there is none. It asks no
// other node.
//
// Errors: those of the store and of Parse.
func (v *Verifier) Latest() (last, complete *Report, err error) {
	read := func(name string) (*Report, error) {
		raw, err := v.Buckets.LocalFile(name)
		if raw == nil {
			return nil, err
		}
		return Parse(raw)
	}
	last, err = read(fileLast)
	complete, failed := read(fileComplete)
	return last, complete, cmp.Or(err, failed)
}

// conclude ends a report, and signs it.
func (v *Verifier) conclude(r *Report) error {
	r.Ended, r.Verdict = v.Env.Wall().UTC(), r.verdict()
	v.Env.Info("verification ended", "verdict", r.Verdict, "objects", r.Objects, "complete", r.Complete())
	return r.sign(ed25519.NewKeyFromSeed(v.Identity.Seed[:]))
}

// publish gives a report to all nodes.
func (v *Verifier) publish(ctx context.Context, r *Report) error {
	raw, err := json.Marshal(r)
	if err == nil && r.Complete() {
		err = v.Buckets.WriteFile(ctx, fileComplete, raw)
	}
	if err != nil {
		return err
	}
	return v.Buckets.WriteFile(ctx, fileLast, raw)
}
