package repository

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
)

// Share selects the packs that VerifyShare reads.
type Share struct {
	After     string        // Verification.Last of the previous call, or empty
	Parts     int           // at least 1; a share is one of this many parts of the saved bytes
	TimeLimit time.Duration // after which no further pack is begun; 0 means no limit
}

// Verification is the result of VerifyShare.
type Verification struct {
	Last  string `json:"last_pack,omitempty"` // the pack after which the next share begins
	Bytes int64  `json:"bytes"`
	// RoundRuns is the number of such shares that cover the whole backup. It exceeds Share.Parts if time ran out.
	RoundRuns int `json:"round_runs"`
}

// VerifyShare reads and authenticates the next packs in the order of their names, and starts over after the last one.
// It reads at least one pack, and at the end of each round also the index. Damage is not an error: Begin, which should
// follow, confirms it and makes the run store that content again.
func (r *Repository) VerifyShare(ctx context.Context, s Share) (Verification, error) {
	v, start := Verification{Last: s.After, RoundRuns: s.Parts}, r.storage.now()
	sizes, total := map[blob.ID]int64{}, int64(0)
	err := r.contents.IterateContents(ctx, content.IterateOptions{}, func(info content.Info) error {
		// A pack is downloaded whole, so the deleted chunks between the live ones count too.
		if end := int64(info.PackOffset) + int64(info.PackedLength); end > sizes[info.PackBlobID] {
			total += end - sizes[info.PackBlobID]
			sizes[info.PackBlobID] = end
		}
		return ctx.Err()
	})
	if err != nil {
		return v, err
	}

	names := slices.Sorted(maps.Keys(sizes))
	first := max(0, slices.IndexFunc(names, func(pack blob.ID) bool { return string(pack) > s.After }))
	order := slices.Concat(names[first:], names[:first])
	isDue := map[blob.ID]bool{}
	for i, bytes := 0, int64(0); bytes*int64(s.Parts) < total; i++ {
		isDue[order[i]] = true
		bytes += sizes[order[i]]
	}
	chunks, err := r.groupChunks(ctx, func(info content.Info) bool { return isDue[info.PackBlobID] })
	if err != nil {
		return v, err
	}

	for _, pack := range order[:len(isDue)] {
		if v.Bytes > 0 && s.TimeLimit > 0 && r.storage.now().Sub(start) >= s.TimeLimit {
			v.RoundRuns = int((total + v.Bytes - 1) / v.Bytes)
			break
		}
		d, err := r.verifyPack(ctx, pack, chunks[pack])
		if err != nil && !r.isReachable(ctx) {
			return v, err
		}
		isIntact := err == nil && d.problem == ""
		if !isIntact {
			r.suspects[pack] = true
			r.storage.forgetBlob(pack)
		}
		v.Last, v.Bytes = string(pack), v.Bytes+sizes[pack]

		if pack == names[len(names)-1] {
			if err := r.repairIndex(ctx, true); err != nil {
				return v, err
			}
		}
	}
	return v, nil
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
	return report.Damaged, err
}
