package salvage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"granary/core/cluster/membership"
	"granary/core/lib/kv"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/storage/bolt"
)

// store is a node's metadata store, or a snapshot of it.
type store struct {
	*bolt.SalvageReader // nil until the store is needed, and if it is unusable

	path       string
	isSnapshot bool
	isOutdated bool
	attempted  bool
	coverage   membership.StoreCoverage
}

// isWhole reports whether the store should have every row of its node.
func (s *store) isWhole() bool { return s.coverage.InSync() && len(s.Gaps()) == 0 }

// covers reports whether the store was an in-sync replica of the row at a local key.
func (s *store) covers(key []byte) bool {
	if replica.TableID(rowkey.Table(key)) == replica.Bucket {
		return s.coverage.InSync()
	}
	return s.coverage.Covers(rowkey.Prefix(key))
}

// staleReason explains why the store's state of a row may be outdated, or returns "".
func (s *store) staleReason(key []byte, intact bool) string {
	switch {
	case s.isSnapshot:
		return "it comes from a snapshot"
	case errors.Is(s.LogErr, bolt.ErrOutdated):
		return "the metadata lacks recent writes"
	case s.LogErr != nil:
		return "the write-ahead log is damaged"
	case !intact:
		return "it comes from a damaged part of the metadata"
	case !s.covers(key):
		return "the node is not known to be an in-sync replica"
	}
	return ""
}

// openStore opens a store, and checks that it can be merged with the others.
func (m *mergedSource) openStore(s *store) error {
	s.attempted = true
	m.logf("reading %s", s.path)
	r, err := bolt.OpenForSalvage(s.path, m.DataKeys)
	if err != nil {
		return err
	}
	if s.isOutdated {
		r.AssumeOutdated(s.path)
	}

	s.coverage, err = m.ReadCoverage(localRecords{store: r})
	switch {
	case errors.Is(err, ErrUnsupported):
		r.Close()
		return fmt.Errorf("%s: %w", s.path, err)
	case err != nil:
		m.logf("  warning: its cluster is unknown; it is damaged, empty, or needs a missing key (%v)", err)
	case len(s.coverage.Cluster) == 0:
	case m.reference == nil:
		m.reference = s
	case !bytes.Equal(m.reference.coverage.Cluster, s.coverage.Cluster):
		r.Close()
		return fmt.Errorf("%w: salvage %s and %s separately", ErrMixedClusters, m.reference.path, s.path)
	}
	s.SalvageReader = r

	var written time.Time
	for _, path := range bolt.FilePaths(s.path) {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(written) {
			written = info.ModTime()
		}
	}

	m.logf("  node %s, last modified %s UTC", cmp.Or(s.coverage.Name, "unknown"), written.UTC().Format(time.DateTime))
	switch {
	case s.isSnapshot:
		m.logf("  this is a snapshot, which lacks all later changes")
	case r.LogErr != nil:
		m.logf("  warning: recent writes may be missing: %v", r.LogErr)
	case !r.HasLog:
		m.logf("  no write-ahead log: normal after a clean stop, but after a crash the last writes are missing")
	}
	if n := len(r.Gaps()); n > 0 && r.LogErr == nil {
		m.logf("  warning: damaged key ranges: %d", n)
	}
	return nil
}

// readProposals collects the conditional writes that a store had accepted but not yet merged. A client may have
// been told that such a write succeeded. It may also have failed, so a proposed deletion only makes its row stale.
func (m *mergedSource) readProposals(s *store) {
	all := rowkey.RangeOfPrefixes(0, math.MaxUint16)
	err := m.registry.EachPending(localRecords{store: s.SalvageReader}, all,
		func(q replica.RowQuery, a replica.Acceptor) bool {
			if a.Accepted == nil || len(a.Accepted.Rows) == 0 {
				return true
			}
			rows := a.Accepted.Rows
			schema, _ := m.registry.Schema(q.Table) // EachPending has found the table
			voted := rows[len(rows)-1].Value
			if exists, _ := schema.Visible(voted); !exists {
				rows = []replica.Row{{Table: q.Table, Sort: q.Sort}}
			}
			for _, row := range rows {
				key := string(replica.NewReader(nil, q.PK).KeyOf(row.Table, row.Sort))
				m.proposed[key] = append(m.proposed[key], row.Value)
			}
			return true
		})
	if err != nil {
		m.logf("  warning: conditional writes of the last seconds may be missing: %v", err)
	}
}

// localRecords adapts a store to the two methods of kv.Reader with which core reads a node's own records.
type localRecords struct {
	kv.Reader
	store *bolt.SalvageReader
}

// Get returns any surviving value of a key.
func (l localRecords) Get(key []byte) []byte {
	if values, _, _ := l.store.Get(key); len(values) > 0 {
		return values[0]
	}
	return nil
}

// Ascend visits only current records, because a freed page may hold a proposal that was later rejected.
func (l localRecords) Ascend(start, end []byte, f func(key, value []byte) bool) {
	for key := l.store.NextKey(start); key != nil && bytes.Compare(key, end) < 0; key = l.store.NextKey(keyAfter(key)) {
		if values, certain, _ := l.store.Get(key); certain && len(values) > 0 && !f(key, values[0]) {
			return
		}
	}
}
