package backup

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"

	"granary/prod/internal/backup/contents"
	"granary/prod/internal/backup/repository"
)

// An attempt misses an object that moves from a key which it has yet to read to one which it has passed. The functions
// in this file find such objects. Source: DESIGN.md, "Moves".

// attemptsMax limits the attempts of a run during which objects keep moving.
const attemptsMax = 3

var errMissedMove = errors.New("the attempt has missed an object that was moved")

// moveSources holds hashes of the contents and keys that may have moved. Its add methods are safe for concurrent use.
type moveSources struct{ hashSet }

// hashSet holds results of hashValues. Its methods are safe for concurrent use.
type hashSet struct {
	mu     sync.Mutex
	hashes map[uint64]bool
}

func hashValues(values ...any) uint64 {
	h := fnv.New64a()
	fmt.Fprintln(h, values...)
	return h.Sum64()
}

func (s *hashSet) addHash(hash uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.hashes == nil {
		s.hashes = map[uint64]bool{}
	}
	s.hashes[hash] = true
}

func (s *hashSet) hasHash(hash uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hashes[hash]
}

// addRemoved records a version that is gone or no longer current. An empty one would match unrelated objects.
func (m *moveSources) addRemoved(e contents.Entry) {
	if !e.Marker && e.Size > 0 {
		m.addHash(hashValues(e.ETag, e.Size))
	}
}

// addStep records any sign of a move in a step, given the record that it has added to the manifest, or nil.
func (m *moveSources) addStep(bucket string, s *step, r *record) {
	switch {
	case s.listed == nil:
		m.addRemoved(s.old.Entry)
	case r == nil || r.Write != s.listed.Write, r.Noncurrent && s.known != nil && !s.known.Noncurrent:
		m.addRemoved(*s.listed)
	}
	if r != nil && r.Renamed && (s.old == nil || s.old.Write != r.Write) {
		m.addHash(hashValues(bucket, r.Key))
	}
}

// hasSourceOf reports whether an object may be the target of a move.
func (m *moveSources) hasSourceOf(bucket string, e contents.Entry) bool {
	return m.hashes[hashValues(e.ETag, e.Size)] ||
		slices.ContainsFunc(e.Former, func(f contents.Former) bool { return m.hashes[hashValues(bucket, f.Key)] })
}

// isFirstListing reports whether the attempt has no earlier listing, by which it would notice removals.
func (c *creation) isFirstListing() bool { return len(c.earlier) == 0 && c.attempt == 1 }

// checkMoves lists the saved buckets again if anything may have moved. It returns errMissedMove if the attempt lacks
// the target of a move, except that the last attempt names those in its report.
func (c *creation) checkMoves(ctx context.Context, ids map[string]string) error {
	// No restore selects a deleted bucket, and no step has seen its objects go.
	for _, b := range c.report.Buckets {
		if !b.Deleted || b.Versions == 0 {
			continue
		}
		if c.attempt < attemptsMax {
			return errMissedMove
		}
		c.report.Notes.Addf("the bucket %s was deleted at the end of the run, which may lack objects that were moved "+
			"out of it; an earlier run may have them", b.Name)
	}
	if len(c.moved.hashes) == 0 && !c.isFirstListing() {
		return nil
	}

	// The checkpoint makes the attempt's manifests readable.
	if err := c.writer.Checkpoint(ctx); err != nil {
		return err
	}
	checkpoints, err := c.listCheckpoints(ctx)
	if err != nil {
		return err
	} else if len(checkpoints) == 0 {
		return errors.New("another machine has added a run meanwhile")
	}

	for _, b := range c.report.Buckets {
		if b.Deleted || b.Mail || slices.Contains(c.report.Partial, b.Name) {
			continue
		}
		if err := c.checkMovesInto(ctx, b.Name, ids[b.Name], checkpoints[0]); err != nil {
			return err
		}
	}
	return nil
}

func (c *creation) checkMovesInto(ctx context.Context, bucket, id string, checkpoint repository.Run) error {
	saved, lastKey := newCursor(readFile[record](ctx, c.repo, checkpoint, versionsFile(bucket))), ""
	defer saved.close()
	source := c.cluster.OpenBucket(bucket, id)
	for e, err := range listUnlessDeleted(ctx, source, listVersions) {
		if err != nil {
			c.report.Unsaved.Addf("any objects that were moved in %s during the run: %v", bucket, err)
			return checkCanContinue(ctx, c.cluster)
		}
		isCurrentObject := e.Key != lastKey && !e.Marker && !e.Lost
		lastKey = e.Key
		if !isCurrentObject || c.Exclude.matches(bucket, e.Key) {
			continue
		}
		if !c.isFirstListing() && !c.moved.hasSourceOf(bucket, e) {
			continue
		}

		seekRecord(saved, e.Key, "", func(*record) {})
		switch r := saved.head; {
		case saved.err != nil:
			return saved.err
		case r != nil && r.Key == e.Key && !r.Marker && r.ETag == e.ETag:
		case c.mayBeNested(ctx, source, bucket, e.Key):
		case c.attempt < attemptsMax:
			return errMissedMove
		default:
			c.report.Notes.Addf("%q seems to have been moved there at the end of the run, which lacks it; an earlier "+
				"run may have it under its former name", bucket+"/"+e.Key)
		}
	}
	return nil
}
