package replica

import (
	"fmt"

	"granary/core/lib/hlc"
)

// maxStamp returns the highest timestamp in h. A later head may have to exceed it.
func (h Head) maxStamp() hlc.Stamp { return max(h.Stamp, h.Root.Stamp, h.Base.Stamp) }

// maxStamp returns the highest timestamp in a row that a later write may have to exceed.
func (t *typedTable[T]) maxStamp(v T) (at hlc.Stamp) {
	for _, stamp := range []func(T) hlc.Stamp{t.def.Stamp, t.def.Newest} {
		if stamp != nil {
			at = max(at, stamp(v))
		}
	}
	for _, head := range []func(T) Head{t.def.Head, t.def.Last} {
		if head != nil {
			at = max(at, head(v).maxStamp())
		}
	}
	return at
}

// hasStamps reports whether the table's rows contain timestamps that later writes must exceed.
func (t *typedTable[T]) hasStamps() bool {
	return t.def.Stamp != nil || t.def.Newest != nil || t.def.Head != nil || t.def.Last != nil
}

// checkStamp returns hlc.ErrAhead if an encoded row from another node has a timestamp so far in the future
// that later writes could not exceed it.
func (t *typedTable[T]) checkStamp(horizon hlc.Stamp, row []byte) error {
	if !t.hasStamps() {
		return t.CheckFormat(row)
	}
	v, err := t.View(row)
	if err != nil {
		return err
	}
	return checkHorizon(horizon, t.def.Name, t.maxStamp(v))
}

// checkHorizon returns hlc.ErrAhead if a timestamp from another node is beyond the clock's horizon, where
// later writes could not exceed it.
func checkHorizon(horizon hlc.Stamp, subject string, at hlc.Stamp) error {
	if at > horizon {
		return fmt.Errorf("%s: timestamp %v exceeds the local limit %v: %w", subject, at, horizon, hlc.ErrAhead)
	}
	return nil
}

// CheckStamp rejects a row from another node if its timestamps are beyond hlc.Clock.Horizon, or if its format
// is unknown.
//
// Errors: hlc.ErrAhead; ErrUnsupportedRow.
func (s *Store) CheckStamp(row Row) error { return s.CheckStamps([]Row{row}) }

// CheckStamps is like CheckStamp for several rows, and reads the clock once.
func (s *Store) CheckStamps(rows []Row) error {
	horizon := s.clock.Horizon()
	for _, row := range rows {
		schema, err := s.registry.Schema(row.Table)
		if err == nil {
			err = schema.checkStamp(horizon, row.Value)
		}
		if err != nil {
			s.ReportRowError(err)
			return err
		}
	}
	return nil
}

// CheckBallot is like CheckStamp, but checks a ballot from another node and, if p is not nil, a proposal.
func (s *Store) CheckBallot(b Ballot, p *Proposal) error {
	if p == nil {
		p = &Proposal{}
	}
	at := max(b.Stamp, p.Ballot.Stamp, p.Head.maxStamp())
	if err := checkHorizon(s.clock.Horizon(), "conditional write", at); err != nil {
		return err
	}
	for _, row := range p.Rows {
		if err := s.CheckStamp(row); err != nil {
			return err
		}
	}
	return nil
}

// checkGCStamp rejects a closed timestamp, GC watermark or purge mark from another node if it is ahead of the
// cluster's clocks. A legitimate value is always in the past, because every replica has checked it against
// its own clock.
func (s *Store) checkGCStamp(at hlc.Stamp) error {
	if limit := s.clock.MergeLimit(); at > limit {
		return fmt.Errorf("garbage collection timestamp %v exceeds the local limit %v: %w", at, limit, hlc.ErrAhead)
	}
	return nil
}
