package importer

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/core/s3/importstate"
	"granary/prod/internal/system/parallel"
)

// Departure is something that has left the source, and that the destination still has.
type Departure struct {
	Kind string `json:"kind"` // "object", "K2V item", "grant" or "key"
	Name string `json:"name"`
	// Kept, if not empty, is the reason why Importer.Prune does not remove it.
	Kept    string `json:"kept,omitempty"`
	Removed bool   `json:"removed,omitempty"`

	// remove returns a permanent error if the departure no longer qualifies. It is needed only if Kept is empty.
	remove func(context.Context) error
	// doubtfulWriter, if not empty, is the writerID of another address, which may be that of another store.
	doubtfulWriter string
}

const (
	keptUnproven = "it has been changed here, or there is no record that an import from this address wrote it"
	keptOriginal = "the replica may have lost it, or never received it"
)

// fingerprint returns a digest of 8 characters, all of which are valid in a tag.
func fingerprint(fields ...any) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%#v", fields))
	return base64.RawURLEncoding.EncodeToString(sum[:6])
}

// markOf returns the mark of a copy, given the headers with its date and tags.
func (t *BucketTask) markOf(key string, h http.Header) string {
	return t.writerID() + stateFingerprint(key, h)
}

// stateFingerprint covers the key and everything that can change without a new write, so a changed copy no longer
// matches its mark.
func stateFingerprint(key string, h http.Header) string {
	tags, _ := url.ParseQuery(h.Get("X-Amz-Tagging")) // the value is always the result of Set.String
	return fingerprint(key, h.Get(s3client.HeaderModified), tags.Encode())
}

// isUnchangedCopy reports whether an import has written a destination version as it is now.
// h is the response to HEAD for that version.
func (t *BucketTask) isUnchangedCopy(ctx context.Context, key, id string, h http.Header) (bool, error) {
	state := http.Header{s3client.HeaderModified: h[s3client.HeaderModified]}
	if h.Get(headerTagCount) != "" {
		tags, err := t.To.Tags(ctx, key, id)
		if err != nil {
			return false, err
		}
		state.Set("X-Amz-Tagging", tags.String())
	}
	return strings.HasSuffix(h.Get(importstate.HeaderMark), stateFingerprint(key, state)), nil
}

// findDepartedObject returns nil unless the source had a key, as far as its copy or replication shows, and has it no
// longer. etag identifies the object that was examined.
func (t *BucketTask) findDepartedObject(ctx context.Context, p keyVersions) (d *Departure, etag string, err error) {
	isOnlyHere := len(p.from) == 0 && len(p.to) > 0 && !p.to[len(p.to)-1].IsDeleteMarker()
	if !isOnlyHere || (!t.isRepetition && !t.isFailback) {
		return nil, "", nil
	}
	key := p.key
	h, _, err := t.To.Head(ctx, key, "")
	if IsPermanentError(err) { // it has just been deleted, or uses SSE-C, which no copy does
		return nil, "", nil
	} else if err != nil {
		return nil, "", err
	}

	// A copy without a mark is recognized by its date alone, which is enough to name it.
	date, dateErr := http.ParseTime(h.Get(s3client.HeaderModified))
	mark := h.Get(importstate.HeaderMark)
	isMarked := strings.HasPrefix(mark, t.markPrefix())
	mayBeCopy := dateErr == nil && mark == "" && h.Get(s3client.HeaderDateRestored) == "" &&
		t.objectWatermark.covers(date)
	if !isMarked && !mayBeCopy && !t.isFailback {
		return nil, "", nil
	}

	original, err := t.From.Current(ctx, key)
	if err != nil {
		return nil, "", blameSource(err)
	}
	if original != nil {
		return nil, "", nil
	}

	d = &Departure{Kind: "object", Name: key}
	d.remove = func(ctx context.Context) error { return t.removeDepartedObject(ctx, p) }
	if isMarked && !strings.HasPrefix(mark, t.writerID()) && !t.isSoleSource() && !t.isFailback {
		d.doubtfulWriter = t.writerOf(h)
	}
	isUnchanged, err := t.isUnchangedCopy(ctx, key, "", h)
	if t.isFailback && !isMarked {
		d.Kept = keptOriginal
	} else if !isUnchanged || !strings.HasPrefix(mark, t.writerID()) {
		d.Kept = keptUnproven
	}
	return d, h.Get("Etag"), err
}

// removeDepartedObject deletes an object if it still qualifies, because the confirmation can take any time.
func (t *BucketTask) removeDepartedObject(ctx context.Context, p keyVersions) error {
	d, etag, err := t.findDepartedObject(ctx, p)
	if err != nil {
		return err
	}
	if d == nil || d.Kept != "" {
		return refuse("it has changed in one of the stores since the comparison")
	}
	return t.To.PutDeleteMarker(ctx, p.key, http.Header{"If-Match": {etag}})
}

// pruneDepartures removes the departures that qualify, once Importer.Prune has confirmed them.
func (i *Importer) pruneDepartures(ctx context.Context, tasks []BucketTask) error {
	var plan []*Departure
	var steps []string
	for n := range tasks {
		m := &tasks[n]
		slices.SortFunc(m.report.Departed, func(a, b Departure) int {
			return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
		})
		for k := range m.report.Departed {
			d := &m.report.Departed[k]
			switch {
			case d.Kept != "":
			case m.isFinished: // the old store may be on its way out
				d.Kept = reasonFinished
			case m.tally.failedKeys > 0: // the object may have been renamed to one of these
				d.Kept = "some keys could not be copied or compared"
			case d.Kind == "object" && m.tally.keys == 0:
				d.Kept = "the source is empty"
			default:
				plan = append(plan, d)
				steps = append(steps, fmt.Sprintf("%s: remove the %s %q", m.To.Name, d.Kind, d.Name))
			}
		}
	}
	if i.Prune == nil || len(plan) == 0 || !i.Prune(steps) {
		return nil
	}

	i.beginPhase("removing what has left the source", int64(len(plan)))
	departures := parallel.Values(plan)
	return parallel.ForEach(ctx, departures, parallel.NoContent, func(ctx context.Context, d *Departure) error {
		defer i.job.AddDone(1)
		err := retry(ctx, i.env, func() error { return d.remove(ctx) })
		d.Removed = err == nil
		if IsPermanentError(err) {
			d.Kept, err = oneLine(err), nil
		}
		return err
	})
}

// reportDepartures makes the departures that remain a failure of the run that is to end the move.
func (i *Importer) reportDepartures(m *BucketTask) {
	r, remaining := &m.report, 0
	for _, d := range r.Departed {
		if !d.Removed {
			remaining++
		} else if d.Kind == "object" {
			r.OnlyInDestination--
		}
	}
	if remaining > 0 && i.ApplyRules && !i.skips(propertyDeparted) {
		r.addOmission(propertyDeparted, "what has left the source is still here: %d. --prune removes the unchanged "+
			"copies, and you can delete the others by hand", remaining)
	}
}
