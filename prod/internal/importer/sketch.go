package importer

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"slices"
)

// A key that a client has deleted here looks like a new one once the source has rewritten it, because the watermark no
// longer covers its date. Each run therefore saves a checksum of the keys that it knows. A key stays recognizable
// while either store leaves it alone, so the next run finds the same checksum unless both have changed one.

const sketchCellSize = 3

// keySketch is a checksum of a set of keys. Each key affects one of 64 cells, so a difference between two sets casts
// doubt on only a few other keys. Its text fills a tag.
type keySketch [64 * sketchCellSize]byte

// parseSketch is the inverse of String. A damaged text only makes keys look changed.
func parseSketch(text string) (s keySketch) {
	raw, _ := base64.RawURLEncoding.DecodeString(text)
	copy(s[:], raw)
	return s
}

// String returns the value of a tag, which is empty for the empty set.
func (s *keySketch) String() string {
	if *s == (keySketch{}) {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(s[:])
}

func (s *keySketch) locate(key string) (cell, checksum []byte) {
	sum := sha256.Sum256([]byte(key))
	start := int(sum[0]) * sketchCellSize % len(s)
	return s[start : start+sketchCellSize], sum[1 : 1+sketchCellSize]
}

// toggle adds a key to the set, or removes it if the set has it.
func (s *keySketch) toggle(key string) {
	cell, checksum := s.locate(key)
	subtle.XORBytes(cell, cell, checksum)
}

// mayHave reports whether the set has a key, or another one of the same cell.
func (s *keySketch) mayHave(key string) bool {
	cell, _ := s.locate(key)
	return slices.Max(cell) != 0
}

// tracksKeys reports whether the sketch decides about absent keys. A history shows its deletions, and a replica has
// received them.
func (t *BucketTask) tracksKeys() bool { return !t.versions && !t.isFailback && !t.copyAbsent }

// isKnownKey reports whether a key belongs to the sketch. departure is the result of findDepartedObject, or nil.
func (t *BucketTask) isKnownKey(p keyVersions, departure *Departure) bool {
	return departure != nil || (len(p.from) > 0 && len(p.to) > 0) || t.mayBeDeleted(p)
}

// findChangedKeys finds the keys that both stores have changed since the last run. It stages the result in place of
// the sketch, which the first copy would outdate. task has one element.
func (i *Importer) findChangedKeys(ctx context.Context, task []BucketTask) error {
	m := &task[0]
	saved := m.tags[m.objectWatermark.tag+suffixKeys]
	if saved == "" || !m.tracksKeys() || m.isFinished {
		return nil
	}

	changed := parseSketch(saved)
	m.changedKeys = keySketch{}
	err := i.forEachKey(ctx, task, func(ctx context.Context, m *BucketTask, p keyVersions) error {
		var departure *Departure
		err := retry(ctx, i.env, func() (err error) {
			departure, _, err = m.findDepartedObject(ctx, p)
			return err
		})
		if m.isKnownKey(p, departure) {
			i.updateTally(m, func(*tally) { changed.toggle(p.key) })
		}
		if IsPermanentError(err) { // the comparison reports it
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	m.changedKeys = changed
	i.stageState(m, suffixKeys, "")
	i.stageState(m, suffixChanged, changed.String())
	return nil
}

// stageKnownKeys stages the sketch of the keys that the comparison has found, once the watermark covers them.
func (i *Importer) stageKnownKeys(m *BucketTask) {
	if !m.versions && m.objectWatermark.coversAllCopies() {
		i.stageState(m, suffixKeys, m.tally.knownKeys.String())
		i.stageState(m, suffixChanged, "")
	}
}
