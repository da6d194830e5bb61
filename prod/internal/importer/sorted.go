package importer

import (
	"bufio"
	"encoding/gob"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
	"strings"

	s3client "granary/core/s3/client"
	"granary/prod/internal/system/parallel"
)

// sortRunMax is the number of listing entries that are sorted in memory.
const sortRunMax = 100_000

// listing yields the entries of a listing, and ends after an error.
type listing = iter.Seq2[s3client.Version, error]

// sortListing returns a listing in the byte order of its keys, with each key's entries in their original
// order. Not every store lists that way: SeaweedFS walks its directories, and so lists "a/b" before "a.zip".
// It reads the whole input first, and spills sorted runs of runMax entries to a temporary file.
func sortListing(all listing, runMax int) listing {
	return func(yield func(s3client.Version, error) bool) {
		var spill spillFile
		defer spill.close()
		var run []s3client.Version
		for v, err := range all {
			if err == nil && len(run) == runMax {
				err, run = spill.writeRun(sortRun(run)), run[:0]
			}
			if err != nil {
				yield(s3client.Version{}, err)
				return
			}
			run = append(run, v)
		}
		mergeRuns(append(spill.runs, sortRun(run)))(yield)
	}
}

// sortRun sorts entries in place and returns them as a listing.
func sortRun(run []s3client.Version) listing {
	slices.SortStableFunc(run, func(a, b s3client.Version) int { return strings.Compare(a.Key, b.Key) })
	return parallel.Values(run)
}

// mergeRuns merges one or more sorted listings. Among equal keys, earlier listings come first.
func mergeRuns(runs []listing) listing {
	if len(runs) == 1 {
		return runs[0]
	}
	return func(yield func(s3client.Version, error) bool) {
		nextLeft, stopLeft := iter.Pull2(mergeRuns(runs[:len(runs)/2]))
		defer stopLeft()
		left, leftErr, more := nextLeft()
		for right, err := range mergeRuns(runs[len(runs)/2:]) {
			for ; err == nil && more && (leftErr != nil || left.Key <= right.Key); left, leftErr, more = nextLeft() {
				if !yield(left, leftErr) || leftErr != nil {
					return
				}
			}
			if !yield(right, err) || err != nil {
				return
			}
		}

		for more && yield(left, leftErr) && leftErr == nil {
			left, leftErr, more = nextLeft()
		}
	}
}

// spillFile stores sorted runs in a temporary file. The zero value is empty.
type spillFile struct {
	file *os.File
	size int64
	runs []listing
}

// writeRun appends a run to the file, and a reader of it to s.runs.
func (s *spillFile) writeRun(run listing) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("sort the source's listing (TMPDIR selects the directory): %w", err)
		}
	}()

	if s.file == nil {
		if s.file, err = os.CreateTemp("", "granary-import-"); err != nil {
			return err
		}
		if err := os.Remove(s.file.Name()); err != nil { // so that a killed import leaves nothing behind
			return err
		}
	}

	w := bufio.NewWriter(s.file)
	encoder := gob.NewEncoder(w)
	count := 0
	start := s.size
	for v := range run {
		if err := encoder.Encode(v); err != nil {
			return err
		}
		count++
	}

	if err := w.Flush(); err != nil {
		return err
	}
	if s.size, err = s.file.Seek(0, io.SeekCurrent); err != nil {
		return err
	}

	// A gob stream starts with its type definitions, so each run needs its own encoder and decoder.
	decoder := gob.NewDecoder(io.NewSectionReader(s.file, start, s.size-start))
	s.runs = append(s.runs, func(yield func(s3client.Version, error) bool) {
		for range count {
			var v s3client.Version
			if err := decoder.Decode(&v); !yield(v, err) || err != nil {
				return
			}
		}
	})
	return nil
}

func (s *spillFile) close() {
	if s.file != nil {
		s.file.Close()
	}
}
