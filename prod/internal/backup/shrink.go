package backup

import (
	"slices"

	"granary/core/mail"
	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/prod/internal/backup/repository"
)

// A wrong sync or a defect can empty a bucket that nobody looks at, and pruning would then remove its last copy. The
// functions in this file notice that. Source: DESIGN.md, "Buckets that shrink".

// renamesMax bounds the memory for recognizing the renamed objects of a bucket. Further ones count as removed.
const renamesMax = 250_000

// Shrinkage records that most of a bucket has disappeared since the previous run.
type Shrinkage struct {
	Bucket string `json:"bucket"`
	Runs   []int  `json:"kept_runs"` // the numbers of the runs that are kept for it
}

// tally counts objects and their bytes.
type tally struct{ objects, bytes int64 }

func (t *tally) addObjects(n, sizeEach int64) { t.objects, t.bytes = t.objects+n, t.bytes+n*sizeEach }

// removalCounter compares the current objects of a bucket with those of the base run.
type removalCounter struct {
	before, removed tally
	// balance holds, by a hash of the content, the number of added keys minus the number of removed ones.
	balance map[uint64]int32
}

// countKey takes a key's current object in the base run and in this one. Either is nil if there is none.
func (c *removalCounter) countKey(old, now *record) {
	if old != nil {
		c.before.addObjects(1, old.Size)
	}
	switch {
	case old != nil && now == nil:
		if !c.matchRename(old, -1) {
			c.removed.addObjects(1, old.Size)
		}
	case old == nil && now != nil:
		if c.matchRename(now, +1) {
			c.removed.addObjects(-1, now.Size)
		}
	}
}

// matchRename records an added (+1) or removed (-1) object, and reports whether it cancels out an earlier one.
func (c *removalCounter) matchRename(r *record, change int32) bool {
	if c.balance == nil {
		c.balance = map[uint64]int32{}
	}
	hash := hashValues(r.ETag, r.Size)
	balance, isKnown := c.balance[hash]
	if isKnown || len(c.balance) < renamesMax {
		c.balance[hash] = balance + change
	}
	return balance*change < 0
}

func isMost(part, whole int64) bool { return part > whole/2 }

// countRemoval counts the key whose steps have all been appended.
func (b *bucketBackup) countRemoval() {
	old, now := b.key.oldObject, b.key.newObject
	hasExpired := old != nil && now == nil && b.isDueToExpire(old)
	if len(b.bases) > 0 && !hasExpired {
		b.removals.countKey(old, now)
	}
}

// isDueToExpire reports whether the bucket's lifecycle rules explain the removal of an object.
func (b *bucketBackup) isDueToExpire(r *record) bool {
	tags, _ := tagging.Parse(r.Header("X-Amz-Tagging")) // the cluster has validated them
	at, _, ok := b.rules[b.name].ExpirationTime(b.LifecycleDay, r.Key,
		lifecycle.Version{Size: r.Size, Tags: tags, Modified: r.Modified})
	return ok && !at.After(b.Now().Add(clockSkew))
}

// checkShrinkage follows the saving of a bucket's items and objects.
func (b *bucketBackup) checkShrinkage() {
	c, items := b.removals, b.counts.Items
	if isMost(c.removed.objects, c.before.objects) || isMost(c.removed.bytes, c.before.bytes) ||
		isMost(items.Removed, items.Total-items.Added+items.Removed) {
		b.reportShrinkage(b.name, b.bases...)
	}
}

// checkMailShrinkage takes the names of the previous run's messages, and looks for a user who has lost most of them.
func (c *creation) checkMailShrinkage(files []*mailRecord, previous map[string]bool) {
	before, remaining := map[string]int64{}, map[string]int64{}
	for name := range previous {
		before[(&mailRecord{Name: name}).bucket()]++
	}
	for _, r := range files {
		if previous[r.Name] {
			remaining[r.bucket()]++
		}
	}
	for user, n := range before {
		if isMost(n-remaining[user], n) {
			c.reportShrinkage(mail.DirectoryBucket, c.earlier[0].Run)
			return
		}
	}
}

// reportShrinkage keeps the runs with which a bucket was compared, unless it is exempt. They may be incomplete, so it
// also keeps the newest complete run.
func (c *creation) reportShrinkage(bucket string, bases ...repository.Run) {
	if slices.Contains(c.AllowShrink, bucket) {
		return
	}
	s := Shrinkage{Bucket: bucket}
	newestComplete := slices.IndexFunc(c.earlier, func(run earlierRun) bool { return run.Complete })
	for i, run := range c.earlier {
		isBase := slices.ContainsFunc(bases, func(base repository.Run) bool { return base.ID == run.ID })
		if isBase || i == newestComplete {
			c.keepRuns(run.Run)
			s.Runs = append(s.Runs, run.Number)
		}
	}
	c.report.Shrunk = append(c.report.Shrunk, s)
}

// FindShrinkages returns the shrinkages to which the owner has not agreed yet, each with its unreleased runs.
func FindShrinkages(runs []repository.Run) (open []Shrinkage) {
	isKept := map[int]bool{}
	for _, run := range runs {
		isKept[run.Number] = isKept[run.Number] || run.Kept // numbers can repeat after a loss
	}
	for _, run := range runs {
		summary, _ := SummaryOf(run) // runs and prunes refuse an unknown format
		for _, s := range summary.Shrunk {
			s.Runs = slices.DeleteFunc(s.Runs, func(number int) bool { return !isKept[number] })
			if len(s.Runs) > 0 {
				open = append(open, s)
			}
		}
	}
	return open
}

// SelectMonthlyRuns returns the last complete run of each of the latest calendar months, in UTC, that have one. It
// takes the runs oldest first, and does not consult the clock, so a pause or a wrong date expires none of them.
func SelectMonthlyRuns(runs []repository.Run, months int) (selected []repository.RunID) {
	seen := map[string]bool{}
	for _, run := range slices.Backward(runs) {
		if month := run.Month(); run.Complete && !seen[month] && len(selected) < months {
			seen[month], selected = true, append(selected, run.ID)
		}
	}
	return selected
}
