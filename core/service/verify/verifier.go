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
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/inspect"
)

// Names of the jobs for full verifications and spot checks.
const (
	FullJob = "verify"
	SpotJob = "spot-check"
)

var (
	fullSpec = job.Declare(job.Spec{Name: FullJob, Unit: "objects", CanThrottle: true, Speed: defaultSpeed})
	spotSpec = job.Declare(job.Spec{Name: SpotJob, Unit: "objects", CanThrottle: true, Speed: defaultSpeed})
)

const (
	// defaultSpeed is the default rate limit of a verification, in object bytes per second.
	defaultSpeed = 128 << 20
	// countTimeout limits the time spent counting objects for the job's progress estimate.
	countTimeout = 5 * time.Second
)

// Names under which the latest report and the latest report on all data are replicated to every node.
const (
	fileLast     = "verify/last"
	fileComplete = "verify/complete"
)

// ErrRunning means that a verification of the same kind is already running on this node.
var ErrRunning = errors.New("a verification is running on this node")

// Config holds the dependencies of a Verifier. All fields are required.
type Config struct {
	Env       rt.Env
	KV        kv.Store
	Identity  rpc.Identity // signs reports
	Cluster   *membership.Cluster
	Buckets   *bucket.Store
	Objects   *object.Store
	Inspector *inspect.Inspector
	Items     *k2v.Store
	Blocks    *block.Store
	Endpoint  *rpc.Endpoint
	Jobs      *job.Registry
	// OnSuspectedLoss is called for each unreadable object, long before the report is complete. It must not block.
	OnSuspectedLoss func(object.SuspectedLoss)
}

// Verifier runs a node's verifications and serves the inspection requests of other nodes. It is safe for
// concurrent use.
type Verifier struct {
	Config
	spotRunner, fullRunner *verificationRunner
}

// New returns a node's Verifier and registers its jobs and RPC handlers.
func New(c Config) *Verifier {
	v := &Verifier{Config: c}
	v.spotRunner = newRunner(v, spotSpec)
	v.fullRunner = newRunner(v, fullSpec)
	rpc.Handle(c.Endpoint, methodInspect, v.handleInspect)
	rpc.Handle(c.Endpoint, methodInspectItems, v.handleInspectItems)
	rpc.Handle(c.Endpoint, methodRandomKey, v.handleRandomKey)
	return v
}

// Start starts the jobs, and resumes a full verification that a restart interrupted.
func (v *Verifier) Start(g *rt.Group) {
	if err := v.fullRunner.resumeSaved(); err != nil {
		v.Env.Error("cannot resume the verification: start another with granary verify --full", "err", err)
	}
	v.spotRunner.job.Start(g, v.spotRunner.runStep)
	v.fullRunner.job.Start(g, v.fullRunner.runStep)
}

// BeginVerification starts a full verification or a spot check of the named bucket, or of all buckets if name is empty.
//
// Errors: ErrRunning, bucket.ErrNoSuchBucket, membership.ErrNoLayout, *quorum.Error.
func (v *Verifier) BeginVerification(ctx context.Context, name string, full bool) (*Report, error) {
	c := v.Cluster.Status()
	if c.Layout == nil {
		return nil, fmt.Errorf("%w: %s", membership.ErrNoLayout, c.Missing)
	}
	if err := v.Buckets.AwaitLease(ctx); err != nil {
		return nil, err
	}

	w := &verification{Verifier: v, spot: !full, deadline: v.Env.Now() + spotCheckTime}
	w.Report = &Report{
		Cluster:  hex.EncodeToString(c.ID),
		Node:     v.Cluster.Describe(v.Env.Self()),
		Bucket:   name,
		Started:  v.Env.Wall().UTC(),
		Replicas: c.Layout.Params.Replicas,
	}
	if err := w.collectRemainingBuckets(); err != nil {
		return nil, err
	}
	if name != "" && len(w.remaining) == 0 {
		return nil, fmt.Errorf("bucket %.80q: %w", name, bucket.ErrNoSuchBucket)
	}

	begun, r := w.Report.clone(), v.spotRunner
	if full {
		w.Total, w.TotalBytes = v.countObjects(ctx, w.remaining)
		r = v.fullRunner
	}
	return begun, r.startVerification(ctx, w)
}

// countObjects estimates the number and total size of the object versions in the given buckets.
func (v *Verifier) countObjects(ctx context.Context, buckets []bucketRef) (versions, bytes int64) {
	ctx, cancel := v.Env.WithTimeout(ctx, countTimeout)
	defer cancel()
	ids := make([]bucket.BucketID, len(buckets))
	for i, b := range buckets {
		ids[i] = b.ID
	}
	sum, err := quota.SumUsage(ctx, v.Env, ids,
		func(ctx context.Context, b bucket.BucketID) (object.Usage, error) {
			u, err := v.Objects.Usage(ctx, b)
			return object.Usage{Objects: max(u.Objects, u.Versions), Bytes: u.Bytes}, err
		})
	if err != nil {
		v.Env.Info("not all buckets could be counted: the verification will take longer than its job estimates")
	}
	return sum.Objects, sum.Bytes
}

// Cancel stops the verifications running on this node, without producing a report.
func (v *Verifier) Cancel(ctx context.Context) error {
	return errors.Join(v.spotRunner.cancelCurrent(ctx), v.fullRunner.cancelCurrent(ctx))
}

// LocalReports returns the reports of this node's latest spot check and full verification since startup.
// Either is nil if there has been none.
func (v *Verifier) LocalReports() (spot, full *Report) {
	return v.spotRunner.latest.Load(), v.fullRunner.latest.Load()
}

// LatestReports returns the latest report from any node, and the latest complete report. Either is nil if there is
// none. It reads only local data.
//
// Errors: errors of the metadata store and of ParseSignedReport.
func (v *Verifier) LatestReports() (last, complete *Report, err error) {
	last, err = v.readReport(fileLast)
	complete, failed := v.readReport(fileComplete)
	return last, complete, cmp.Or(err, failed)
}

// readReport returns the report in a replicated file, or nil if there is no such file.
func (v *Verifier) readReport(name string) (*Report, error) {
	raw, err := v.Buckets.Cluster().LocalFile(name)
	if raw == nil {
		return nil, err
	}
	return ParseSignedReport(raw)
}

// finalizeReport sets a report's end time and verdict, and signs it.
func (v *Verifier) finalizeReport(r *Report) error {
	r.Ended, r.Verdict = v.Env.Wall().UTC(), r.computeVerdict()
	v.Env.Info("verification ended", "verdict", r.Verdict, "objects", r.Objects, "items", r.Items,
		"complete", r.CoversAllData())
	return r.signWith(ed25519.NewKeyFromSeed(v.Identity.Seed[:]))
}

// publishReport replicates a report to every node as the latest one, and also as the latest complete one if
// it covers all data.
func (v *Verifier) publishReport(ctx context.Context, r *Report) error {
	raw, err := json.Marshal(r)
	if err == nil {
		err = v.updateUnresolved(ctx, r, raw)
	}
	if err == nil && r.CoversAllData() {
		err = v.Buckets.Cluster().WriteFile(ctx, fileComplete, raw)
	}
	if err != nil {
		return err
	}
	return v.Buckets.Cluster().WriteFile(ctx, fileLast, raw)
}
