package repair

import (
	"context"
	"errors"

	"granary/core/layout"
	"granary/core/lib/job"
	"granary/core/lib/kv"
	"granary/core/lib/rpc"
	"granary/core/rt"
	"granary/core/store/block"
	"granary/core/store/block/local"
	"granary/core/store/block/transfer"
	"granary/core/store/space"
)

// Config holds the dependencies of a Service. Only the functions are optional.
type Config struct {
	Env      rt.Env
	Blocks   *block.Store
	KV       kv.Store // stores the progress of the scrub
	Topology transfer.Topology
	Endpoint *rpc.Endpoint
	Group    *rt.Group // the node's task group, which runs the jobs
	// CheckOwners keeps the blocks of unused owners from being reported as missing or lost. An interrupted upload
	// usually leaves blocks with too few fragments, and their references stay until they are garbage collected a
	// day later. If nil, every owner counts as used.
	CheckOwners OwnerChecker
	Space       *space.Admission
	// HasFailedDisk reports whether a member is known to have a failed or hung disk. It must not block.
	HasFailedDisk func(rt.NodeID) bool
}

// Service runs the background jobs of a node's block store, and lists and marks lost blocks. It is safe for
// concurrent use.
type Service struct {
	env         rt.Env
	local       *local.Store
	index       *local.Index
	fetcher     *transfer.Fetcher
	blocks      *block.Store
	topology    transfer.Topology
	endpoint    *rpc.Endpoint
	group       *rt.Group
	checkOwners OwnerChecker
	resyncing   *local.SizedPool // blocks that resync fetches

	space         *space.Admission
	hasFailedDisk func(rt.NodeID) bool
	gaps          *surveyGaps

	resync  *resyncJob
	removal *removalJob
	scrub   *scrubJob
	trim    *trimJob
}

// RegisterJobs adds the four jobs to a node's registry, with their default rate limits. The result belongs in the
// configuration of the local store.
func RegisterJobs(r *job.Registry) local.Jobs {
	return local.Jobs{
		Resync:  r.NewJob(resyncSpec),
		Removal: r.NewJob(blockGCSpec),
		Scrub:   r.NewJob(scrubSpec),
		Trim:    r.NewJob(trimSpec),
	}
}

// New returns a node's repair service and registers its RPC handlers with the endpoint.
func New(c Config) *Service {
	if c.HasFailedDisk == nil {
		c.HasFailedDisk = func(rt.NodeID) bool { return false }
	}
	store := c.Blocks.Local
	r := &Service{
		env:           c.Env,
		local:         store,
		index:         store.Index,
		fetcher:       c.Blocks.Fetcher,
		blocks:        c.Blocks,
		topology:      c.Topology,
		endpoint:      c.Endpoint,
		group:         c.Group,
		checkOwners:   c.CheckOwners,
		hasFailedDisk: c.HasFailedDisk,
		gaps:          newSurveyGaps(c.Env),
		resyncing:     store.Memory.NewSizedPool("healing", windowBytes),
		space:         c.Space,
	}
	r.resync = &resyncJob{
		s:      r,
		job:    store.Jobs.Resync,
		queue:  store.Index.Repairs,
		window: newFetchWindow(c.Env),
		urgent: rt.NewSemaphore(c.Env, urgentMax),
	}
	r.removal = &removalJob{s: r, env: c.Env, local: store, job: store.Jobs.Removal, queue: store.Index.Deletions}
	store.Index.Deletions.WakeOnExpedite()
	r.trim = &trimJob{s: r, job: store.Jobs.Trim, queue: store.Index.Trims}
	r.scrub = &scrubJob{
		env:       c.Env,
		kv:        c.KV,
		local:     store,
		job:       store.Jobs.Scrub,
		lock:      c.Env.NewLock(),
		drains:    map[string]drainCheck{},
		startedAt: c.Env.Now(),
	}
	r.scrub.files = store.NewFileScrubber(r.scrub)
	store.OnBadFile(r.scrub.recordBadFile)
	rpc.Handle(c.Endpoint, methodSearchDisks, r.handleSearchDisks)
	rpc.Handle(c.Endpoint, methodHandover, r.handleHandover)
	rpc.Handle(c.Endpoint, methodMarkLost, r.handleMarkLost)
	rpc.Handle(c.Endpoint, transfer.MethodRebuildFragment, r.handleRebuildFragment)
	return r
}

// LoadJobState loads the queue lengths and scrub state persisted before the last restart. It must be called once,
// before the block store is used.
//
// Errors: any error from the metadata store. Cost: one page of each queue.
func (s *Service) LoadJobState() error {
	return errors.Join(s.index.LoadBacklogs(), s.scrub.loadState())
}

// Start launches the background jobs: resync, removal, scrub and trim.
func (s *Service) Start() {
	s.local.OnDiskChange(s.scrub.job.Wake)
	s.group.Keep("count block queues", s.countBacklogs)
	s.resync.job.Start(s.group, s.resync.runStep)
	s.removal.job.Start(s.group, s.removal.removeDue)
	s.scrub.job.DelegatePause()
	s.scrub.job.Start(s.group, s.scrub.runStep)
	s.trim.job.Start(s.group, s.trim.runStep)
}

// countBacklogs counts the queues that were too long for LoadJobState.
func (s *Service) countBacklogs(ctx context.Context) error {
	for retry := 0; ; retry++ {
		err := s.index.CountBacklogs(ctx)
		if err == nil || s.env.Sleep(ctx, resyncBackoff.Delay(retry)) != nil {
			return nil
		}
		s.env.Warn("failed to count the queued blocks; trying again", "err", err)
	}
}

// ReviewHoldings queues the repairs and trims that a new layout requires; see [local.Store.ReviewHoldings].
func (s *Service) ReviewHoldings(ctx context.Context, review local.Review) error {
	return s.local.ReviewHoldings(ctx, review)
}

// EstimateRecoverable approximates CountRecoverable cheaply; see [local.RepairQueue.EstimateRecoverable].
func (s *Service) EstimateRecoverable(first, last layout.Prefix) (int64, error) {
	return s.index.Repairs.EstimateRecoverable(first, last)
}

// CountRecoverable counts the blocks for which a migration must wait; see [local.RepairQueue.CountRecoverable].
func (s *Service) CountRecoverable(first, last layout.Prefix) (int64, error) {
	return s.index.Repairs.CountRecoverable(first, last)
}

// IsOutOfSpace reports whether resync has stopped because the disks are full. With a full metadata disk it
// attempts no write, and so sees no error. The node's capacity does not count, because a migration lifts it.
func (s *Service) IsOutOfSpace() bool {
	return s.space.IsMetadataDiskFull() || s.resync.outOfSpace.Load()
}
