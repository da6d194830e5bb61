package replica

import (
	"errors"
	"fmt"
	"sync/atomic"

	"granary/core/store/space"
)

// AllowanceBytes is the size of each of the three allowances from which a node admits rows after a space check has
// failed. Together they leave enough of the smallest default reserve for the compaction of metadata.
const AllowanceBytes = 8 << 20

// catchUpContentMax is the size of the largest row with content that anti-entropy may take from an allowance.
const catchUpContentMax = 256 << 10

// ErrReserveLow accompanies ErrFull in the result of space.Admission.CheckRow if the disk has no room for new
// allowances.
var ErrReserveLow = errors.New("the reserve is nearly used up")

// Growth classifies a row by the space that merging it takes.
type Growth uint8

// The classes of rows.
const (
	// InPlace rows delete or amend a stored row, and cannot enlarge it without bound. They are always admitted.
	InPlace Growth = iota
	// AddsRecord rows take new space, but a deletion may need them. An example is a delete marker.
	AddsRecord
	// AddsData rows describe new data.
	AddsData
)

// allowance counts the bytes that a node has admitted since a space check last succeeded.
type allowance struct{ used atomic.Int64 }

func (a *allowance) renew() { a.used.Store(0) }

// lowerTo takes back the charges above used. A concurrent renewal prevails.
func (a *allowance) lowerTo(used int64) {
	if now := a.used.Load(); now > used {
		a.used.CompareAndSwap(now, used)
	}
}

// charge takes bytes from the allowance. If they do not fit, it returns an error that wraps full.
func (a *allowance) charge(bytes int64, full error) error {
	if a.used.Add(bytes) <= AllowanceBytes {
		return nil
	}
	a.used.Add(-bytes)
	if errors.Is(full, ErrReserveLow) {
		return full
	}
	return fmt.Errorf("%w; the allowance for deletions is used up: renew it with granary gc --now --yes", full)
}

// spaceAdmission holds a node's space checks and allowances. The allowances are separate so that one kind of write
// cannot starve the others.
//
// Source: DESIGN.md, "Space".
type spaceAdmission struct {
	node *space.Admission

	values  allowance // for content in a transaction that has called UseReserve
	records allowance // for AddsRecord rows
	catchUp allowance // for the AddsData rows of other replicas, while garbage collection is expedited

	coordinated allowance // see ChargeCoordinatedValue
}

// checkFreeSpace runs the check for new content or for any other row. If that succeeds, the rows that were admitted
// beyond it fit by now, so their allowances are renewed.
func (a *spaceAdmission) checkFreeSpace(isNewContent bool) error {
	if isNewContent {
		err := a.node.CheckContent()
		if err == nil {
			a.values.renew()
		}
		return err
	}
	err := a.node.CheckRow()
	if err == nil {
		a.records.renew()
		a.catchUp.renew()
	}
	return err
}

// renewAllowances renews all allowances at an operator's request, if the disk has room for them.
func (a *spaceAdmission) renewAllowances() {
	if !errors.Is(a.node.CheckRow(), ErrReserveLow) {
		a.values.renew()
		a.records.renew()
		a.catchUp.renew()
		a.coordinated.renew()
	}
}

// refundOnError runs f, whose writes are rolled back if it fails, and then takes back its charges. It must be called
// in a write transaction, which excludes other charges.
func (a *spaceAdmission) refundOnError(f func() error) error {
	if a == nil {
		return f()
	}
	values := a.values.used.Load()
	records := a.records.used.Load()
	catchUp := a.catchUp.used.Load()
	err := f()
	if err != nil {
		a.values.lowerTo(values)
		a.records.lowerTo(records)
		a.catchUp.lowerTo(catchUp)
	}
	return err
}

// ChargeCoordinatedValue accounts for a value that this node sends although its write quorum needs the allowances of
// full replicas. A replica with free space stores it even if those refuse, so only the coordinator can bound how far
// they diverge. The error wraps full.
func (s *Store) ChargeCoordinatedValue(bytes int64, full error) error {
	return s.space.coordinated.charge(bytes, full)
}

// UseReserve sets whether a full node admits the transaction's content from a bounded allowance. It is for
// applications that have to write in order to delete.
func (tx *Tx) UseReserve(use bool) { tx.useReserve = use }

// SkipSpaceChecks admits the transaction's rows however full the node is. It is for rows whose number is bounded by
// data that the node already stores.
func (tx *Tx) SkipSpaceChecks() { tx.space = nil }

// checkSpaceForRow returns an error if the node has no space for a row. encoded is the encoding of row.
func (t *typedTable[T]) checkSpaceForRow(tx *Tx, at Address, row T, encoded []byte) error {
	// Global rows must always arrive, because they revoke access. The rows that hooks write follow from one that has
	// been admitted, but a client's K2V write is a local one too.
	isFromHook := tx.origin == Local && t.def.Data == nil
	if tx.space == nil || t.def.Global || isFromHook {
		return nil
	}
	isNew := tx.origin == Coordinator || tx.origin == Local
	hasContent := t.def.Data != nil && t.def.Data(row)
	full := tx.space.checkFreeSpace(isNew && hasContent)
	if full == nil || tx.hasExactRow(t, at.Sort, encoded) {
		return nil
	}

	growth, err := t.classifyGrowth(tx, at, row)
	if err != nil {
		return err
	}
	if growth == InPlace {
		return nil
	}
	bytes := RowCharge(len(at.Sort), len(encoded))
	if growth == AddsRecord {
		// A missing row was charged with its promise, which could otherwise never be resolved.
		isMissing := tx.storedRecord(t.def.ID, at.Sort) == nil
		if tx.origin == Learned && isMissing && tx.w.Get(acceptorKey(tx.KeyOf(t.def.ID, at.Sort))) != nil {
			return nil
		}
		return tx.space.records.charge(bytes, full)
	}
	if tx.useReserve {
		return tx.space.values.charge(bytes, full)
	}

	// The block references and dependents of deleted data stay live until a GC round, which needs them on every
	// replica. So do the values that record deletions. Large content is needed only by a conditional deletion, which
	// first brings its predecessor to a quorum.
	isLarge := hasContent && len(encoded) > catchUpContentMax
	isNeeded := !isNew && (!isLarge || tx.origin == Learned || tx.origin == WriteBack)
	if isNeeded && tx.store.GCExpedited() && !errors.Is(full, ErrReserveLow) {
		return tx.space.catchUp.charge(bytes, full)
	}
	return full
}

// checkSpaceForPromise treats the first promise for a missing row like the AddsRecord row that will replace it.
func (ps *paxosStep) checkSpaceForPromise() error {
	if ps.row.Value != nil || ps.acceptor.Promised != (Ballot{}) {
		return nil
	}
	if full := ps.tx.space.checkFreeSpace(false); full != nil {
		return ps.tx.space.records.charge(RowCharge(len(ps.key), len(ps.Row.Query.Args)), full)
	}
	return nil
}

// classifyGrowth applies SpaceHooks.Growth or its default.
func (t *typedTable[T]) classifyGrowth(tx *Tx, at Address, row T) (Growth, error) {
	stored, exists, err := t.Get(&tx.Reader, at.Sort)
	switch {
	case err != nil:
		return 0, err
	case t.def.Growth != nil && exists:
		return t.def.Growth(&stored, row), nil
	case t.def.Growth != nil:
		return t.def.Growth(nil, row), nil
	case t.def.Data != nil && t.def.Data(row):
		return AddsData, nil
	case exists:
		return InPlace, nil
	}
	return AddsRecord, nil
}
