package importer

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
)

// soleWriterTag holds the writerID of the only source that a bucket has had, or severalWriters. It stands in for the
// marks that copies lack below feature level 8 and after a restore.
const (
	soleWriterTag  = importstate.TagPrefix + "writer"
	severalWriters = "several"
)

// markPrefix returns the start of the marks of all copies from the task's source, at any address.
func (t *BucketTask) markPrefix() string {
	return strings.TrimPrefix(t.objectWatermark.tag, importstate.TagPrefix) + "."
}

// writerID returns the start of the marks of the copies from the source's present address. Another address may be
// another store with a bucket of the same name.
func (t *BucketTask) writerID() string {
	var endpoint string
	if t.remote != nil {
		endpoint = strings.TrimSuffix(t.remote.Endpoint, "/")
	}
	return t.markPrefix() + fingerprint(endpoint)
}

// isSoleSource reports whether an object with a kept date can only have come from the task's source.
func (t *BucketTask) isSoleSource() bool {
	if writer := t.tags[soleWriterTag]; writer != "" {
		return writer == t.writerID()
	}
	return t.isRepetition && !t.hasOtherSources() // an earlier release has recorded no address
}

func (t *BucketTask) hasOtherSources() bool {
	isOther := func(name string) bool { return !strings.HasPrefix(name, t.objectWatermark.tag) }
	return slices.ContainsFunc(slices.Collect(maps.Keys(t.tags)), isOther)
}

// hasNewAddress reports whether the bucket's only source had the name of the task's, but another address.
func (t *BucketTask) hasNewAddress() bool {
	return strings.HasPrefix(t.tags[soleWriterTag], t.markPrefix()) && !t.isSoleSource()
}

// stageWriter records after the first pass whether the source is the bucket's only one. A store is recognized at a new
// address by an object that has been copied with its date, unless there is nothing to protect.
func (t *BucketTask) stageWriter() {
	writer := severalWriters
	isFirstRun := !t.isRepetition && !t.hasOtherSources() && !t.tally.hasOtherObjects
	hasMoved := t.hasNewAddress() && (len(t.tally.writers) > 0 || !t.tally.hasOtherObjects)
	if isFirstRun || hasMoved || t.isSoleSource() {
		writer = t.writerID()
	}
	t.stageTag(soleWriterTag, writer)
}

// writerOf returns the writerID in the mark of a copy, given the response to HEAD, or "" if it has none.
func (t *BucketTask) writerOf(h http.Header) string {
	mark := h.Get(importstate.HeaderMark)
	return mark[:min(len(mark), len(t.writerID()))]
}

// noteWriter records who has written a destination version that has the size and date of a source version. That writer
// is the source itself, perhaps at an earlier address or path.
func (i *Importer) noteWriter(ctx context.Context, m *BucketTask, v *s3client.Version) {
	h, _, _ := m.To.Head(ctx, v.Key, v.VersionId) // after an error, the writer is unknown, as it is without a mark
	i.updateTally(m, func(t *tally) { t.writers[m.writerOf(h)] = true })
}

// isOwnWriter reports whether a writerID is that of the task's source, at this or an earlier address.
func (t *BucketTask) isOwnWriter(writer string) bool {
	isEarlierAddress := strings.HasPrefix(writer, t.markPrefix()) && (t.isSoleSource() || t.tally.writers[writer])
	return writer == t.writerID() || isEarlierAddress
}

// inheritState gives a directory the tags that it had under an earlier path, so that deleted keys stay away. That path
// is recognized by the marks on the copies of its files, or else by their dates. A coincidence only makes the receipt
// ask for a flag, because the copies keep the marks of the earlier path.
func (i *Importer) inheritState(ctx context.Context, m *BucketTask) error {
	if len(m.tags) == 0 {
		return nil
	}
	var copyDate time.Time // the earliest date of a file that has a copy
	err := i.forEachKey(ctx, []BucketTask{*m}, func(ctx context.Context, _ *BucketTask, p keyVersions) error {
		isPair := len(p.from) > 0 && len(p.to) > 0
		if !isPair || p.to[0].Size != p.from[0].Size || !keptDate(&p.to[0]).Equal(keptDate(&p.from[0])) {
			return nil
		}
		i.noteWriter(ctx, m, &p.to[0])
		i.mu.Lock()
		defer i.mu.Unlock()
		if date := p.from[0].LastModified; copyDate.IsZero() || date.Before(copyDate) {
			copyDate = date
		}
		return nil
	})

	var earlier string
	var latest time.Time
	for _, name := range slices.Sorted(maps.Keys(m.tags)) {
		date, dateErr := time.Parse(time.RFC3339Nano, m.tags[name])
		coversCopy := !copyDate.IsZero() && !copyDate.Truncate(time.Second).After(date)
		writer := strings.TrimPrefix(name, importstate.TagPrefix) + "." + fingerprint("") // if it is a directory
		mayBeWriter := m.tally.writers[writer] || (m.tally.writers[""] && coversCopy)
		if dateErr == nil && date.After(latest) && mayBeWriter && !strings.HasSuffix(name, suffixItems) {
			earlier, latest = name, date
		}
	}
	if earlier != "" {
		for _, suffix := range []string{"", suffixState} {
			m.stageTag(m.objectWatermark.tag+suffix, m.tags[earlier+suffix])
		}
	}
	return err
}
