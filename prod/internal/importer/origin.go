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
	hasMoved := t.hasNewAddress() && (t.tally.hasDatedCopy || !t.tally.hasOtherObjects)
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

// findWriters returns who has written the copies that have the size and date of their originals, and the earliest of
// those dates. Each such writer is the source itself, perhaps at an earlier address or path, or "" if it is unknown.
//
// Cost: both listings, and one request per copy.
func (i *Importer) findWriters(ctx context.Context, m *BucketTask) (writers map[string]bool, earliest time.Time,
	err error) {
	writers = map[string]bool{}
	err = i.forEachKey(ctx, []BucketTask{*m}, func(ctx context.Context, _ *BucketTask, p keyVersions) error {
		originalDates := map[[2]int64]time.Time{} // by size and kept date
		for _, from := range p.from {
			originalDates[[2]int64{from.Size, keptDate(&from).UnixNano()}] = from.LastModified
		}
		for _, to := range p.to {
			date, isCopy := originalDates[[2]int64{to.Size, keptDate(&to).UnixNano()}]
			if !isCopy {
				continue
			}
			h, _, _ := m.To.Head(ctx, p.key, to.VersionId) // after an error, the writer is unknown
			i.mu.Lock()
			writers[m.writerOf(h)] = true
			if earliest.IsZero() || date.Before(earliest) {
				earliest = date
			}
			i.mu.Unlock()
		}
		return nil
	})
	return writers, earliest, err
}

// dropDeparturesOfNamesakes removes the copies from another store's bucket of the same name from the departures.
func (i *Importer) dropDeparturesOfNamesakes(ctx context.Context, m *BucketTask) error {
	if !slices.ContainsFunc(m.report.Departed, func(d Departure) bool { return d.doubtfulWriter != "" }) {
		return nil
	}
	writers, _, err := i.findWriters(ctx, m)
	m.report.Departed = slices.DeleteFunc(m.report.Departed, func(d Departure) bool {
		return d.doubtfulWriter != "" && !writers[d.doubtfulWriter]
	})
	return err
}

// sampleMax is the number of fingerprints that fit into the value of a tag.
const sampleMax = 28

// fileID returns a fingerprint that survives the move of a file's directory, even to another disk.
func fileID(v s3client.Version) string { return fingerprint(v.Key, v.Size, v.LastModified.Unix()) }

// sampleFile keeps the smallest fileIDs. They are spread over the whole directory, and rarely change between runs.
func (t *tally) sampleFile(id string) {
	n, _ := slices.BinarySearch(t.sample, id)
	t.sample = slices.Insert(t.sample, n, id)[:min(len(t.sample)+1, sampleMax)]
}

// inheritState keeps deleted keys away from a directory that has been imported under an earlier path. That path is
// recognized by any file of its sample. If all of those have changed, or an earlier release has recorded none,
// the marks on the copies decide, or else their dates. A coincidence only makes the receipt ask for a flag,
// because the copies keep the marks of the earlier path.
//
// Any other source may be a further path that is no longer recognized. The directory therefore gets the bucket's
// latest watermark, and counts as stopped if any import is.
func (i *Importer) inheritState(ctx context.Context, m *BucketTask) error {
	values := strings.Join(slices.Collect(maps.Values(m.tags)), " ")
	var present []string               // the sampled files that the directory has
	for v := range m.listSource(ctx) { // findWriters reports an unreadable directory
		if id := fileID(v); strings.Contains(values, id) {
			present = append(present, id)
		}
	}
	writers, copyDate, err := i.findWriters(ctx, m)

	var earlier string
	var earlierDate, latest time.Time
	for _, tag := range slices.Sorted(maps.Keys(m.tags)) {
		name, isState := strings.CutSuffix(tag, suffixState) // an interrupted first run has saved no date
		date, dateErr := time.Parse(time.RFC3339Nano, m.tags[name])
		if (dateErr != nil && !isState) || strings.HasSuffix(name, suffixItems) {
			continue
		}
		coversCopy := !copyDate.IsZero() && (dateErr != nil || !copyDate.Truncate(time.Second).After(date))
		writer := strings.TrimPrefix(name, importstate.TagPrefix) + "." + fingerprint("") // if it is a directory
		sample := m.tags[name+suffixSample]
		hasFile := slices.ContainsFunc(present, func(id string) bool { return strings.Contains(sample, id) })
		mayBeWriter := hasFile || writers[writer] || (writers[""] && coversCopy)
		if mayBeWriter && (earlier == "" || date.After(earlierDate)) {
			earlier, earlierDate = name, date
		}
		if date.After(latest) {
			latest = date
		}
	}
	if earlier == "" {
		return err
	}

	state := m.tags[earlier+suffixState]
	if slices.Contains(slices.Collect(maps.Values(m.tags)), importstate.Stopped) {
		state = importstate.Stopped
	}
	m.stageTag(m.objectWatermark.tag, latest.Format(time.RFC3339Nano))
	m.stageTag(m.objectWatermark.tag+suffixState, state)
	return err
}
