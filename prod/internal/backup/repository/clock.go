package repository

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/kopia/kopia/repo/blob"
)

// futureBlob has futureBlobs.firstSeen as JSON. It exists only after a clock has been wrong.
const futureBlob = "granary.future"

// futureBlobs tracks the blobs that were written while a clock was far ahead. Their timestamps would keep them for as
// long as the clock was wrong by, so their age counts from the time at which Prune first needed it.
type futureBlobs struct {
	latestClock time.Time             // the later of this machine's and the destination's time
	stored      map[blob.ID]time.Time // firstSeen of the previous call of Prune
	firstSeen   map[blob.ID]time.Time
}

// readClocks sets now, so that one clock that is ahead cannot shorten the safety margins. Likewise, a date lies in the
// future only if both clocks agree.
func (p *pruner) readClocks(ctx context.Context) error {
	if err := p.storage.writeBlob(ctx, clockBlob, nil); err != nil {
		return err
	}
	m, err := p.storage.GetMetadata(ctx, clockBlob)
	if err != nil {
		return err
	}
	clocks := []time.Time{p.storage.now(), m.Timestamp}
	p.now = slices.MinFunc(clocks, time.Time.Compare)
	p.future = futureBlobs{latestClock: slices.MaxFunc(clocks, time.Time.Compare), firstSeen: map[blob.ID]time.Time{}}

	data, err := p.storage.readBlob(ctx, futureBlob)
	if data, ok := stripChecksum(data); ok { // after damage, the ages start again
		return json.Unmarshal(data, &p.future.stored)
	}
	return ignoreNotFound(err)
}

// isFuture reports whether a date is further ahead than the duration of Prune or a wrong time zone can explain.
func (p *pruner) isFuture(t time.Time) bool { return t.After(p.future.latestClock.Add(garbageAgeMin)) }

// measureAge returns the time for which a blob is known to have existed.
func (p *pruner) measureAge(m blob.Metadata) time.Duration {
	if !p.isFuture(m.Timestamp) {
		return p.now.Sub(m.Timestamp)
	}
	seen, ok := p.future.stored[m.BlobID]
	if !ok || p.isFuture(seen) {
		seen = p.future.latestClock
	}
	p.future.firstSeen[m.BlobID] = seen
	return p.now.Sub(seen)
}

func (p *pruner) saveFutureBlobs(ctx context.Context) error {
	if maps.EqualFunc(p.future.firstSeen, p.future.stored, time.Time.Equal) {
		return nil
	}
	if len(p.future.firstSeen) == 0 {
		return p.storage.removeBlob(ctx, futureBlob)
	}
	data, err := json.Marshal(p.future.firstSeen)
	if err != nil {
		return err
	}
	return p.storage.writeBlob(ctx, futureBlob, prependChecksum(data))
}

// removeFutureWatermarks undoes the deletion watermarks of a clock that was ahead. All new index entries would inherit
// their date (see indexTime), and never become old enough to be deleted. A lower watermark is always safe, because it
// only makes expired tombstones visible again.
func (p *pruner) removeFutureWatermarks(ctx context.Context) error {
	const prefix = indexPrefix + "w"
	floor := p.now.Add(-tombstoneAgeMin).Unix() + 1
	for id := range p.storage.listIndex(ctx, prefix) {
		seconds, err := strconv.ParseInt(strings.TrimPrefix(string(id), prefix), 10, 64)
		isClockSet := p.now.Year() > 2000
		isMisdated := err == nil && isClockSet && p.isFuture(time.Unix(seconds, 0))
		if !isMisdated {
			floor = max(floor, seconds+1)
			continue
		}
		if err := p.storage.removeIndex(ctx, id); err != nil {
			return err
		}
	}
	p.timeFloor.Store(floor)
	return nil
}
