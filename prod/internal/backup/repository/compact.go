package repository

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/content/index"
	"github.com/kopia/kopia/repo/content/indexblob"
)

const (
	// unsettledEpochs is the number of Kopia's epochs to which writers may still add. Each lasts at least a day.
	unsettledEpochs = 2
	// epochsPerRewrite is about a month of nightly runs.
	epochsPerRewrite = 6
)

// entriesPerShard limits the memory of rewriting the index. Tests lower it.
var entriesPerShard = 200_000

// compactIndex runs Kopia's maintenance of the index, which has its own safety margins, but replaces its merging of
// epochs. That keeps every tombstone and every merged blob forever.
func (p *pruner) compactIndex(ctx context.Context) error {
	p.needed, p.walker = nil, nil // compaction needs the memory
	epochs, _, err := p.contents.EpochManager(ctx)
	if err != nil {
		return err
	}
	if _, err := epochs.MaybeCompactSingleEpoch(ctx); err != nil {
		return err
	}
	if _, err := epochs.MaybeAdvanceWriteEpoch(ctx); err != nil {
		return err
	}
	if _, err := epochs.CleanupMarkers(ctx); err != nil {
		return err
	}
	if _, err := epochs.CleanupSupersededIndexes(ctx); err != nil {
		return err
	}
	if p.anyLost { // an index blob may be missing, and must still count if it returns
		return nil
	}

	state, err := epochs.Current(ctx)
	if err != nil {
		return err
	}
	rewritten := 0
	if ranges := state.LongestRangeCheckpointSets; len(ranges) > 0 {
		rewritten = ranges[0].MaxEpoch
		if err := p.removeSupersededIndex(ctx, ranges[0].Blobs, rewritten); err != nil {
			return err
		}
	}
	return p.rewriteIndexIfDue(ctx, state.WriteEpoch-unsettledEpochs, rewritten)
}

// rewriteIndexIfDue writes all entries but the expired tombstones as Kopia's range checkpoint of the settled epochs,
// which readers then load instead of those. That it also repeats entries of later epochs does no harm.
// rewritten is the last epoch of the previous checkpoint.
func (p *pruner) rewriteIndexIfDue(ctx context.Context, settled, rewritten int) error {
	if settled <= rewritten {
		return nil
	}

	// The index must be loaded after the epochs have settled, or it could lack some of their entries.
	if err := p.contents.Refresh(ctx); err != nil {
		return err
	}
	entries, anyMisdated := 0, false
	err := p.contents.IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(info content.Info) error {
		entries++
		anyMisdated = anyMisdated || p.needsNewDate(info)
		return ctx.Err()
	})
	if err != nil {
		return err
	}
	if isDue := anyMisdated || settled-rewritten >= epochsPerRewrite; !isDue {
		return nil
	}

	// Kopia ignores the shards until all of them exist.
	shards := entries/entriesPerShard + 1
	prefix, suffix := fmt.Sprintf("%sr0_%d_", indexPrefix, settled), fmt.Sprintf("s%.16s-c%d", randomID(), shards)
	return p.writeShards(ctx, blob.ID(prefix), blob.ID(suffix), shards)
}

// needsNewDate reports whether an entry is from a clock that was ahead. Dating it now restarts its safety margins. That
// waits while a run is unfinished, because the chunks of that run are recognized by their dates.
func (p *pruner) needsNewDate(info content.Info) bool {
	return p.isFuture(info.Timestamp()) && info.Timestamp().After(p.indexTime()) && len(p.catalog.checkpoints) == 0
}

// writeShards divides the entries by their packs, because each shard stores the names of all packs that it refers to.
func (p *pruner) writeShards(ctx context.Context, prefix, suffix blob.ID, shards int) error {
	// All shards must come from one state of the index, or an entry that moves to another pack could be in none.
	frozen := content.NewWriteManager(ctx, p.contents.SharedManager, content.SessionOptions{}, "")
	frozen.DisableIndexRefresh()
	out := indexblob.NewEncryptionManager(p.storage, p.keys, nil, nil)
	now := max(p.indexTime().Unix(), p.future.latestClock.Unix())

	for shard := range shards {
		builder := index.Builder{}
		err := frozen.IterateContents(ctx, content.IterateOptions{IncludeDeleted: true}, func(info content.Info) error {
			isInShard := crc32.ChecksumIEEE([]byte(info.PackBlobID))%uint32(shards) == uint32(shard)
			if isInShard || len(builder) == 0 { // Kopia builds no empty shard, so all repeat the first entry
				if p.needsNewDate(info) {
					info.TimestampSeconds = now
				}
				builder.Add(info)
			}
			return ctx.Err()
		})
		if err != nil {
			return err
		}
		const isStable = false // adds random bytes, so that equal shards have different names
		built, release, err := builder.BuildShards(content.DefaultIndexVersion, isStable, len(builder))
		if err != nil {
			return err
		}
		_, err = out.EncryptAndWriteBlob(ctx, built[0], prefix, suffix)
		release()
		if err != nil {
			return err
		}
	}
	return nil
}

// lastEpochOf matches the name of a blob with index entries, and captures the last epoch that it covers.
var lastEpochOf = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^x(?:[ns]|r\d+_)(\d+)_`) })

// removeSupersededIndex removes the index blobs that an earlier call has rewritten. This call has loaded their
// replacement instead, and has found every needed chunk.
func (p *pruner) removeSupersededIndex(ctx context.Context, replacement []blob.Metadata, lastEpoch int) error {
	youngest := garbageAgeMin
	for _, m := range replacement {
		youngest = min(youngest, p.measureAge(m))
	}
	if youngest < garbageAgeMin {
		return nil
	}

	// Of two sets for the same epochs, another command may have chosen the other one, so both stay.
	ownPrefix := fmt.Sprintf("%sr0_%d_", indexPrefix, lastEpoch)
	superseded := map[int][]blob.ID{}
	for id := range p.storage.listIndex(ctx, indexPrefix) {
		match := lastEpochOf().FindStringSubmatch(string(id))
		if match == nil || strings.HasPrefix(string(id), ownPrefix) {
			continue
		}
		if epoch, err := strconv.Atoi(match[1]); err == nil && epoch <= lastEpoch {
			superseded[epoch] = append(superseded[epoch], id)
		}
	}
	for _, epoch := range slices.Sorted(maps.Keys(superseded)) { // Kopia expects no gaps between compacted epochs
		for _, id := range superseded[epoch] {
			if err := p.storage.removeIndex(ctx, id); err != nil {
				return err
			}
		}
	}
	return nil
}
