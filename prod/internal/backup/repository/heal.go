package repository

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

// Content is split into chunks, which runs (backups) share. Chunks are stored in files called packs, and the
// index says which pack has each chunk. A blob is any file of the destination. A suspect is a pack that may be
// damaged.

// suspectsBlob lists the packs in which a command found damage, one on each line. It is only a hint: healIndex reads
// them again.
const suspectsBlob = "granary.suspects"

// healFlushInterval bounds the repair work that an interruption wastes.
const healFlushInterval = 5 * time.Minute

// packedChunk is the part of an index entry that is needed to go through a pack.
type packedChunk struct {
	id     content.ID
	offset uint32
}

// groupChunks returns the selected live chunks by pack, in the order in which they were written.
func (r *Repository) groupChunks(ctx context.Context,
	selected func(content.Info) bool) (map[blob.ID][]packedChunk, error) {
	packs := map[blob.ID][]packedChunk{}
	err := r.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		if selected(info) {
			packs[info.PackBlobID] = append(packs[info.PackBlobID], packedChunk{info.ContentID, info.PackOffset})
		}
		return ctx.Err()
	})
	for _, chunks := range packs {
		slices.SortFunc(chunks, func(a, b packedChunk) int { return cmp.Compare(a.offset, b.offset) })
	}
	return packs, err
}

// packDamage is the result of verifying a pack.
type packDamage struct {
	problem string // completes a sentence about the pack; empty if it is intact
	lost    map[content.ID]bool
}

// verifyPack reads a pack with one request, and authenticates the given chunks.
func (r *Repository) verifyPack(ctx context.Context, pack blob.ID, chunks []packedChunk) (packDamage, error) {
	d := packDamage{lost: map[content.ID]bool{}}
	data, err := r.storage.loadPack(ctx, pack)
	missing := errors.Is(err, blob.ErrBlobNotFound)
	if err != nil && !missing {
		return d, err
	}
	for _, c := range chunks {
		if !missing {
			_, err = r.contents.GetContent(ctx, c.id)
		}
		if isFault(err) {
			return d, err
		} else if err != nil {
			d.lost[c.id] = true
		}
	}
	if missing {
		d.problem = "is missing"
	} else if len(d.lost) > 0 || isPackChanged(data) {
		d.problem = "has changed"
	}
	return d, ctx.Err()
}

// confirmDamage is like verifyPack, but reports damage only if a second read finds some too.
func (r *Repository) confirmDamage(ctx context.Context, pack blob.ID, chunks []packedChunk) (packDamage, error) {
	d, err := r.verifyPack(ctx, pack, chunks)
	if err != nil {
		return d, err
	}
	if d.problem == "" {
		return d, nil
	}
	r.storage.forgetBlob(pack)
	return r.verifyPack(ctx, pack, chunks)
}

// moveChunks copies chunks to a new pack, except for the lost ones, which it drops from the index.
func (r *Repository) moveChunks(ctx context.Context, pack blob.ID, chunks []packedChunk, d packDamage) error {
	if d.problem != "" {
		r.hasHealed.Store(true)
		r.warnf("%s %s; runs store its content again if the source still has it", r.storage.backend.path(pack),
			d.problem)
	}
	if len(d.lost) > 0 {
		// Once the index has dropped the chunks, no verification will come across this pack again.
		if err := r.revokeReceipt(ctx); err != nil {
			return err
		}
	}
	for _, c := range chunks {
		change := r.contents.RewriteContent
		if d.lost[c.id] {
			change = r.contents.DeleteContent
		}
		if err := r.countChange(ctx, change(ctx, c.id)); err != nil {
			return err
		}
	}
	return nil
}

// loadSuspects adds the suspects that earlier commands have saved, and reports whether there are any.
func (r *Repository) loadSuspects(ctx context.Context) (found bool, err error) {
	lines, err := r.storage.readBlob(ctx, suspectsBlob)
	for pack := range strings.FieldsSeq(string(lines)) {
		r.suspects[blob.ID(pack)] = true
	}
	return len(lines) > 0, ignoreNotFound(err)
}

// saveSuspects leaves the packs in which this process has found damage to the next healIndex.
func (r *Repository) saveSuspects(ctx context.Context) error {
	var lines []byte
	r.damageMu.Lock()
	for pack := range r.suspects {
		lines = append(lines, pack+"\n"...)
	}
	r.damageMu.Unlock()
	lines = append(lines, r.refused...)
	if len(lines) == 0 {
		return nil
	}
	return r.storage.writeBlob(ctx, suspectsBlob, lines)
}

// healIndex makes the index stop relying on packs that are missing, truncated, or known to have changed. Kopia would
// otherwise deduplicate new content against lost chunks.
func (r *Repository) healIndex(ctx context.Context) error {
	if r.repairErr != nil {
		return r.repairErr
	}
	if r.storage.readOnly {
		return errReadOnly
	}

	// Reading every pack would take too long. The suspects are those that earlier commands have noted, and
	// those that are too short for their chunks according to a listing, in which a missing pack has the length
	// 0.
	hasHints, err := r.loadSuspects(ctx)
	if err != nil {
		return err
	}
	listed, err := r.storage.listPrefixes(ctx, content.PackBlobIDPrefixes...)
	if err != nil {
		return err
	}
	err = r.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		if listed[info.PackBlobID].Length < int64(info.PackOffset)+int64(info.PackedLength) {
			r.suspects[info.PackBlobID] = true
		}
		return nil
	})
	if err != nil {
		return err
	}
	if len(r.suspects) == 0 {
		return nil
	}

	// A listing or a single read can be wrong, so a chunk is dropped only after two reads have found damage.
	// The next run then stores it again, which repairs the earlier runs too. A failed request is no evidence,
	// and ends the command. If the rest of the destination is reachable, the error says how to get past that
	// file.
	packs, err := r.groupChunks(ctx, func(info content.Info) bool { return r.suspects[info.PackBlobID] })
	if err != nil {
		return err
	}
	flushedAt := r.storage.now()
	for _, pack := range slices.Sorted(maps.Keys(packs)) {
		// A repaired pack has no live chunks, so that a command which follows an interrupted one passes over it.
		if r.storage.now().Sub(flushedAt) >= healFlushInterval {
			if err := r.contents.Flush(ctx); err != nil {
				return err
			}
			flushedAt = r.storage.now()
		}

		d, err := r.confirmDamage(ctx, pack, packs[pack])
		if err != nil && r.isReachable(ctx) {
			if r.noteRefusal(pack, err) {
				continue
			}
			return explainUnreadable(err)
		}
		if err == nil && d.problem != "" {
			err = r.moveChunks(ctx, pack, packs[pack], d)
		}
		if err != nil {
			return err
		}
	}

	// The hints are cleared only once the changes of the index are durable, so that an interrupted repair is
	// repeated.
	clear(r.suspects)
	if err := r.contents.Flush(ctx); err != nil {
		return err
	}
	if !hasHints {
		return nil
	}
	return r.storage.writeBlob(ctx, suspectsBlob, []byte(r.refused))
}
