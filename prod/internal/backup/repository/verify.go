package repository

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

const (
	// shareProgressBlob is a signedBlob with the shareProgress of the latest call of VerifyShare.
	shareProgressBlob = "granary.verifying"
	// shareProgressInterval bounds the verification that an interruption wastes.
	shareProgressInterval = time.Minute
)

// Share selects the packs that VerifyShare reads.
type Share struct {
	PreviousRun RunID         // the newest run; all attempts to add the next one have one share between them
	After       string        // Verification.Last of the latest run that has verified anything, or empty
	Parts       int           // at least 1; a share is one of this many parts of the saved bytes
	TimeLimit   time.Duration // after which no further pack is begun; 0 means no limit
}

// Verification is the result of VerifyShare.
type Verification struct {
	Last  string `json:"last_pack,omitempty"` // the pack after which the next share begins
	Bytes int64  `json:"bytes"`
	// RoundRuns is the number of such shares that cover the whole backup. It exceeds Share.Parts if time ran out, or if
	// the verification was interrupted.
	RoundRuns int `json:"round_runs"`
	// IsResumed is set if the other fields describe the work of an earlier attempt at the same run.
	IsResumed bool `json:"resumed,omitempty"`
}

// shareProgress records that an attempt has begun its share, and what the result is if it gets no further.
type shareProgress struct {
	PreviousRun RunID `json:"previous_run"`
	Parts       int   `json:"parts"`
	Verification
}

// VerifyShare reads and authenticates the next packs in the order of their names, and starts over after the last one.
// It reads at least one pack, and at the end of each round also the index. Damage is not an error: Begin, which should
// follow, confirms it and makes the run store that content again.
//
// If an earlier attempt has begun the same share, VerifyShare reads nothing and returns the progress of that attempt.
// A machine that is never on for long enough to read a share would otherwise never get to save anything.
func (r *Repository) VerifyShare(ctx context.Context, s Share) (Verification, error) {
	var earlier shareProgress
	if r.loadSigned(ctx, signedBlob{shareProgressBlob, r.location}, &earlier) && earlier.PreviousRun == s.PreviousRun {
		if earlier.Parts == s.Parts {
			earlier.IsResumed = true
			return earlier.Verification, nil
		}
		s.After = earlier.Last
	}
	return r.readShare(ctx, s)
}

// sharePlan describes the packs of a share.
type sharePlan struct {
	due         []blob.ID // in the order in which they are read
	lastOfRound blob.ID
	sizes       map[blob.ID]int64 // of all packs of the backup, in bytes
	totalBytes  int64
	chunks      map[blob.ID][]packedChunk // of the due packs
}

func (r *Repository) planShare(ctx context.Context, s Share) (sharePlan, error) {
	p := sharePlan{sizes: map[blob.ID]int64{}}
	err := r.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		// A pack is downloaded whole, so the deleted chunks between the live ones count too.
		if end := int64(info.PackOffset) + int64(info.PackedLength); end > p.sizes[info.PackBlobID] {
			p.totalBytes += end - p.sizes[info.PackBlobID]
			p.sizes[info.PackBlobID] = end
		}
		p.lastOfRound = max(p.lastOfRound, info.PackBlobID)
		return ctx.Err()
	})
	if err != nil {
		return p, err
	}

	names := slices.Sorted(maps.Keys(p.sizes))
	first := max(0, slices.IndexFunc(names, func(pack blob.ID) bool { return string(pack) > s.After }))
	order := slices.Concat(names[first:], names[:first])
	isDue := map[blob.ID]bool{}
	for i, bytes := 0, int64(0); bytes*int64(s.Parts) < p.totalBytes; i++ {
		isDue[order[i]] = true
		bytes += p.sizes[order[i]]
	}
	p.due = order[:len(isDue)]
	p.chunks, err = r.groupChunks(ctx, func(info content.Info) bool { return isDue[info.PackBlobID] })
	return p, err
}

// readShare verifies a share, and saves its progress before the first two packs, at intervals, and at the end.
func (r *Repository) readShare(ctx context.Context, s Share) (Verification, error) {
	start := r.storage.now()
	plan, err := r.planShare(ctx, s)
	if err != nil {
		return Verification{}, err
	}

	// Until a pack has been read, the length of a round assumes the slowest progress, which is one pack in each run.
	v := Verification{Last: s.After, RoundRuns: max(s.Parts, len(plan.sizes))}
	var savedAt time.Time
	for i, pack := range plan.due {
		now := r.storage.now()
		if i > 0 && s.TimeLimit > 0 && now.Sub(start) >= s.TimeLimit {
			break
		}
		if i < 2 || now.Sub(savedAt) >= shareProgressInterval {
			if err := r.saveShareProgress(ctx, s, v); err != nil {
				return v, err
			}
			savedAt = now
		}

		if err := r.inspectPack(ctx, pack, plan.chunks[pack]); err != nil {
			return v, err
		}
		if pack == plan.lastOfRound {
			if err := r.finishRound(ctx); err != nil {
				return v, err
			}
		}
		v.Last = string(pack)
		v.Bytes += plan.sizes[pack]
		v.RoundRuns = max(s.Parts, int((plan.totalBytes+v.Bytes-1)/v.Bytes))
	}
	return v, r.saveShareProgress(ctx, s, v)
}

// finishRound looks after the damage that no pack reveals. If a part of the index is lost together with its copy, only
// a walk through the runs shows that, which is left to the review that follows the run.
func (r *Repository) finishRound(ctx context.Context) error {
	if err := r.repairIndex(ctx, true); err != nil {
		return err
	}
	return r.requestReview(ctx)
}

func (r *Repository) saveShareProgress(ctx context.Context, s Share, v Verification) error {
	return r.saveSigned(ctx, signedBlob{shareProgressBlob, r.location}, shareProgress{s.PreviousRun, s.Parts, v})
}

// inspectPack verifies a pack. Unless it is intact or refused, it becomes a suspect, which is durable before the
// position of the verification can move past it.
func (r *Repository) inspectPack(ctx context.Context, pack blob.ID, chunks []packedChunk) error {
	d, err := r.verifyPack(ctx, pack, chunks)
	if err != nil && !r.isReachable(ctx) {
		return err
	}
	isIntact, isRefused := err == nil && d.problem == "", r.noteRefusal(pack, err)
	if isIntact || (isRefused && pack != r.refused) {
		return nil
	}

	if !isRefused {
		r.suspects[pack] = true
		r.storage.forgetBlob(pack)
	}
	if _, err := r.loadSuspects(ctx); err != nil { // so that saving does not drop those of a check
		return err
	}
	return r.saveSuspects(ctx)
}

// HasFoundDamage reports whether a pack was found missing or changed since the repository was opened.
func (r *Repository) HasFoundDamage() bool {
	r.damageMu.Lock()
	defer r.damageMu.Unlock()
	return r.hasHealed.Load() || len(r.suspects) > 0
}

// FindDamagedRuns returns the runs that lack content because of damage that a run or a prune has already found. Unlike
// Check, it reads only metadata.
func (r *Repository) FindDamagedRuns(ctx context.Context) ([]DamagedRun, error) {
	var report CheckReport
	err := r.checkRuns(ctx, &report, map[content.ID]bool{})
	r.noteRepair(r.saveSuspects(ctx))
	return report.Damaged, err
}
