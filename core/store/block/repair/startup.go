package repair

import (
	"bytes"
	"context"
	"time"

	"granary/core/lib/job"
	"granary/core/store/block/local"
)

// startupRest leaves the disks to clients after each shard, until the startup search finds a loss. The pauses add up to
// less than 45 seconds.
var startupRest = job.RestRatio{Factor: 20, Max: 170 * time.Millisecond}

// startupSearch compares the presence records with the names of the files after every start, because files may have
// vanished while the node was stopped. It stores nothing: a record without a file is its own evidence, and remains
// until the block is queued for repair. The search is repeated after each failure of a disk, and the node claims no
// block until it has finished; see [local.Store.PresenceTrust].
type startupSearch struct {
	epoch local.DiskEpoch // the epoch in which the search began
	after local.Hash      // the end of the last shard that was searched
	done  bool
}

// restartIfOutdated begins a new search if the epoch has changed. A search in progress ends first, so that a series of
// failures cannot keep it from the last shards.
func (s *startupSearch) restartIfOutdated(epoch local.DiskEpoch) {
	isSearching := !s.done && s.after != local.Hash{}
	if !isSearching && epoch != s.epoch {
		*s = startupSearch{epoch: epoch}
	}
}

// SearchForMissing repeats the startup search, for a disk that has lost an unknown set of blocks. It does not block.
func (s *Service) SearchForMissing() {
	s.local.SuspectMissingFiles()
	s.scrub.job.Wake()
}

// continueStartupSearch searches the next shard that has any records, and returns the pause that should follow.
func (j *scrubJob) continueStartupSearch(ctx context.Context, isPassWaiting bool) (rest time.Duration, err error) {
	next, err := j.local.Index.ListPresent(j.startup.after, 1)
	if err != nil || len(next) == 0 {
		j.startup.done = err == nil
		if j.startup.done {
			j.local.ConfirmPresence(j.startup.epoch)
		}
		return 0, err
	}

	began, shard := j.env.Now(), next[0][0]
	j.records[shard], err = j.files.FindMissing(ctx, shard)
	if err != nil {
		return 0, err
	}
	j.startup.after = local.Hash(bytes.Repeat([]byte{0xff}, len(local.Hash{})))
	j.startup.after[0] = shard
	if isPassWaiting || j.foundMissing.Load() {
		return 0, nil
	}
	return startupRest.RestAfter(j.env.Now() - began), nil
}
