//go:build linux

package clients

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
)

// The size of a writesTrial.
const (
	writesBuckets = 40
	writesPerStep = 12 // writes and deletions in each period of a bucket's history
)

var writesKeys = []string{"a", "b", "c", "d", "e", "f"}

// writesTrial gives the buckets of a real MinIO random histories, imports them, and then sends the same random writes
// and deletions to both stores. Each must leave the same versions in both.
type writesTrial struct{}

func (writesTrial) label() string { return "import-minio-writes" }

// writesSession is the state of a writesTrial.
type writesSession struct {
	importSession
	random *rand.Rand
	serial int // makes the content of each write unique

	status string          // the versioning status of the current bucket
	exists map[string]bool // the keys that have a current object
	// renamed holds, by key, the noncurrent null version that a suspended bucket had during an import. Its copy may
	// have a version ID, and then outlives the original.
	renamed map[string]string
	// isOnlyNull is set if the bucket is suspended and has only null versions, so that its copy gets no versioning.
	isOnlyNull bool

	buckets  map[string]int // by final versioning status
	compared int
}

func (t writesTrial) run(ctx context.Context, e *testEnv) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	seed := cmp.Or(e.seed, uint64(rand.Uint32()))
	s := &writesSession{
		importSession: importSession{home: filepath.Join(e.runDir, t.label())},
		random:        rand.New(rand.NewPCG(seed, 0)),
		buckets:       map[string]int{},
	}
	stop, err := s.startStores(ctx, e, minioPeer)
	if err != nil {
		return nil, err
	}
	defer stop()

	for n := range writesBuckets {
		s.bucket = fmt.Sprint("history", n)
		if err := s.checkRandomHistory(ctx); err != nil {
			return nil, fmt.Errorf("%s, with the versioning status %q: %w\nrepeat with -seed %d", s.bucket, s.status,
				err, seed)
		}
	}
	summary := fmt.Sprintf("%d writes and deletions in %d suspended, %d versioned and %d unversioned buckets",
		s.compared, s.buckets[minio.Suspended], s.buckets[minio.Enabled], s.buckets[""])
	return []string{minioPeer.version, summary}, s.checkExcludedPrefixes(ctx)
}

// checkRandomHistory fills a new bucket, imports it once or twice, and compares the effects of further changes.
func (s *writesSession) checkRandomHistory(ctx context.Context) error {
	s.status, s.renamed = "", map[string]string{}
	s.exists, s.isOnlyNull = map[string]bool{}, false
	err := errors.Join(s.from.MakeBucket(ctx, s.bucket, minio.MakeBucketOptions{}), s.writeHistory(ctx))
	if err != nil {
		return err
	}
	s.buckets[s.status]++
	if err := s.importBucket(ctx); err != nil {
		return err
	}

	// The usual move imports twice. An unversioned bucket has no record of a deletion that could be imported.
	if s.random.IntN(2) == 0 {
		for range writesPerStep {
			if err := s.applyRandomChange(ctx, s.status != "" && !s.isOnlyNull, s.from); err != nil {
				return err
			}
		}
		if err := s.importBucket(ctx); err != nil {
			return err
		}
	}

	for range 2 * writesPerStep {
		if err := errors.Join(s.applyRandomChange(ctx, true, s.from, s.to), s.compareVersions(ctx)); err != nil {
			return err
		}
		s.compared++
	}
	return nil
}

// writeHistory takes the source bucket through up to three versioning states, and changes its objects in most of them.
func (s *writesSession) writeHistory(ctx context.Context) error {
	for period := range 1 + s.random.IntN(4) {
		if period > 0 {
			s.status = []string{minio.Enabled, minio.Suspended}[s.random.IntN(2)]
			err := s.from.SetBucketVersioning(ctx, s.bucket, minio.BucketVersioningConfiguration{Status: s.status})
			if err != nil {
				return err
			}
		}
		for range s.random.IntN(writesPerStep) {
			if err := s.applyRandomChange(ctx, true, s.from); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyRandomChange writes or deletes a random key, in the same way in each of the stores.
func (s *writesSession) applyRandomChange(ctx context.Context, mayDelete bool, stores ...*minio.Client) (err error) {
	key := writesKeys[s.random.IntN(len(writesKeys))]

	// Deleting a key twice adds a second delete marker in granary, as in Amazon S3, but not in MinIO. That has nothing
	// to do with the import.
	isDeletion := s.random.IntN(2) == 0 && mayDelete && s.exists[key]
	s.exists[key] = !isDeletion
	s.serial++
	content := fmt.Sprint("write ", s.serial)
	for _, store := range stores {
		if isDeletion {
			err = store.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{})
		} else {
			_, err = store.PutObject(ctx, s.bucket, key, strings.NewReader(content), int64(len(content)),
				minio.PutObjectOptions{})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// importBucket imports the current bucket, and checks that both stores then have the same versions and status.
func (s *writesSession) importBucket(ctx context.Context) error {
	histories, err := s.listHistories(ctx, s.from)
	if err != nil {
		return err
	}
	s.isOnlyNull = s.status == minio.Suspended
	for key, history := range histories {
		s.isOnlyNull = s.isOnlyNull && len(history) == 1 && isNullEntry(history[0])
		if n := slices.IndexFunc(history, isNullEntry); n > 0 {
			s.renamed[key] = history[n]
		}
	}

	if err := s.runImport(ctx, "", "--skip", "count"); err != nil { // MinIO's count lags behind the deletions
		return err
	}
	want := s.status
	if s.isOnlyNull {
		want = ""
	}
	if got, err := s.to.GetBucketVersioning(ctx, s.bucket); got.Status != want || err != nil {
		return errors.Join(fmt.Errorf("the copy has the versioning status %q", got.Status), err)
	}
	return s.compareVersions(ctx)
}

const (
	markerEntry = "marker"
	nullSuffix  = "(null)"
)

func isNullEntry(entry string) bool { return strings.HasSuffix(entry, nullSuffix) }

// listHistories returns the versions of each key in a store, newest first. An entry is an ETag or markerEntry. While
// versioning is suspended, which is when that matters, the entry of a null version ends with nullSuffix.
func (s *writesSession) listHistories(ctx context.Context, store *minio.Client) (map[string][]string, error) {
	histories := map[string][]string{}
	for v := range store.ListObjects(ctx, s.bucket, minio.ListObjectsOptions{WithVersions: true}) {
		if v.Err != nil {
			return nil, v.Err
		}
		if v.IsDeleteMarker && s.isOnlyNull { // it hides nothing
			continue
		}
		entry := v.ETag
		if v.IsDeleteMarker {
			entry = markerEntry
		}
		if v.VersionID == "null" && s.status == minio.Suspended {
			entry += nullSuffix
		}
		histories[v.Key] = append(histories[v.Key], entry)
	}
	return histories, nil
}

// compareVersions checks that each key has the same history in both stores.
func (s *writesSession) compareVersions(ctx context.Context) error {
	want, wantErr := s.listHistories(ctx, s.from)
	got, err := s.listHistories(ctx, s.to)
	if err := errors.Join(wantErr, err); err != nil {
		return err
	}
	for _, key := range writesKeys {
		if !isSameHistory(want[key], got[key], s.renamed[key]) {
			return fmt.Errorf("%s has the versions %q in granary, but %q in MinIO", key, got[key], want[key])
		}
	}
	return nil
}

// isSameHistory compares the histories of a key. If the source has had the noncurrent null version renamed, the copy
// has it with an ID, whether or not the source still has it.
func isSameHistory(source, copied []string, renamed string) bool {
	if renamed == "" {
		return slices.Equal(source, copied)
	}
	withID := strings.TrimSuffix(renamed, nullSuffix)
	if n := slices.Index(source, renamed); n > 0 {
		source = slices.Delete(slices.Clone(source), n, n+1)
	}
	for n, entry := range copied {
		if entry == withID && slices.Equal(source, slices.Delete(slices.Clone(copied), n, n+1)) {
			return true
		}
	}
	return false
}

// checkExcludedPrefixes checks that the receipt reports an option with which MinIO would keep fewer versions.
func (s *writesSession) checkExcludedPrefixes(ctx context.Context) error {
	s.bucket = "excluded"
	err := errors.Join(s.from.MakeBucket(ctx, s.bucket, minio.MakeBucketOptions{}),
		s.from.SetBucketVersioning(ctx, s.bucket, minio.BucketVersioningConfiguration{
			Status:           minio.Enabled,
			ExcludedPrefixes: []minio.ExcludedPrefix{{Prefix: "tmp/"}},
		}))
	if err != nil {
		return err
	}
	return errors.Join(s.runImport(ctx, "versioning-options"), s.runImport(ctx, "", "--skip", "versioning-options"))
}
