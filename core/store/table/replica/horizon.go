package replica

import (
	"fmt"

	"granary/core/lib/hlc"
)

// newest returns the newest stamp that a later head may have to exceed.
func (h Head) newest() hlc.Stamp { return max(h.Stamp, h.Root.Stamp, h.Base.Stamp) }

// exceed returns the newest stamp that a later change of a row may have to exceed.
func (t *Table[T]) exceed(v T) (at hlc.Stamp) {
	for _, stamp := range []func(T) hlc.Stamp{t.def.Stamp, t.def.Newest} {
		if stamp != nil {
			at = max(at, stamp(v))
		}
	}
	for _, head := range []func(T) Head{t.def.Head, t.def.Last} {
		if head != nil {
			at = max(at, head(v).newest())
		}
	}
	return at
}

// stamped reports whether later changes of rows have to exceed a stamp.
func (t *Table[T]) stamped() bool {
	return t.def.Stamp != nil || t.def.Newest != nil || t.def.Head != nil || t.def.Last != nil
}

// checkStamp implements Schema.
func (t *Table[T]) checkStamp(clock *hlc.Clock, row []byte) error {
	if !t.stamped() {
		return nil
	}
	v, err := t.Decode(row)
	if err != nil {
		return err
	}
	return believe(clock, t.def.Name, t.exceed(v))
}

// believe refuses a stamp of another node that no later write could exceed soon.
func believe(clock *hlc.Clock, of string, at hlc.Stamp) error {
	if limit := clock.Horizon(); at > limit {
		return fmt.Errorf("%s: stamp %v, at most %v here: %w", of, at, limit, hlc.ErrAhead)
	}
	return nil
}

// CheckStamp refuses a row of another node whose stamps are beyond hlc.Clock.Horizon.
//
// Errors: hlc.ErrAhead; ErrMalformedRow, ErrUnknownTable.
func (s *Store) CheckStamp(row Row) error {
	schema, err := s.registry.Schema(row.Table)
	if err != nil {
		return err
	}
	return schema.checkStamp(s.clock, row.Value)
}

// CheckBallot is CheckStamp for a ballot of another node, and for a proposal if p is not nil.
func (s *Store) CheckBallot(b Ballot, p *Proposal) error {
	if p == nil {
		p = &Proposal{}
	}
	at := max(b.Stamp, p.Ballot.Stamp, p.Head.newest())
	if err := believe(s.clock, "conditional write", at); err != nil {
		return err
	}
	for _, row := range p.Rows {
		if err := s.CheckStamp(row); err != nil {
			return err
		}
	}
	return nil
}

// checkMark refuses a closed timestamp, GC watermark or purge mark of another node that is ahead of the
// clocks. An honest one is older, since every replica has compared it with its own clock.
func (s *Store) checkMark(at hlc.Stamp) error {
	if limit := s.clock.Limit(); at > limit {
		return fmt.Errorf("garbage collection up to %v, at most %v here: %w", at, limit, hlc.ErrAhead)
	}
	return nil
}
