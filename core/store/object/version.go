package object

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"

	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// NullVersion is the name of the one version of a key that has no id of its own: it was written before the
// bucket was versioned, or while that was suspended.
const NullVersion = "null"

// ErrBadVersion means that a text names no version of any object.
var ErrBadVersion = errors.New("invalid version id")

// planned calls write with the expected versioning state as, and again if replicas report a different one.
// Some replicas may have stored a plain write that others rejected, so the outcome of a failed retry is
// unknown. The rejection of a conditional write is final.
func planned(as bucket.Versioning, conditional bool, write func(bucket.Versioning) error) error {
	const triesMax = 4 // more can only be needed while the versioning changes
	for try := 1; ; try++ {
		err := write(as)
		now, ok := bucket.PlannedAs(err)
		if try > 1 && !conditional {
			err = quorum.Incomplete("object", err)
		}
		if !ok || try == triesMax {
			return err
		}
		as = now
	}
}

// versionOrder is the sort position of a version among those of its key, and the source of its version ID. It
// orders like replica.Head: by the root ballot, then by the ballot of the conditional write, if any. Each
// ballot contributes its timestamp and the first half of its ID.
type versionOrder [2 * plainLen]byte

// plainLen is the length of what is not zero in the order of a plain write.
const plainLen = 16

func (v version) order() (p versionOrder) {
	root, own := replica.Ballot{Stamp: v.Stamp, ID: v.ID}, replica.Ballot{}
	if v.Chain != (replica.Chain{}) {
		root, own = v.Chain.Root, root
	}
	for i, b := range []replica.Ballot{root, own} {
		binary.BigEndian.PutUint64(p[plainLen*i:], uint64(b.Stamp))
		copy(p[plainLen*i+8:plainLen*(i+1)], b.ID[:])
	}
	return p
}

// name is the id that clients know a version by, "" if it has none.
func (v version) name() string {
	switch v.Kept {
	case bucket.Unversioned:
		return ""
	case bucket.Suspended:
		return NullVersion
	}
	p := v.order()
	text := p[:]
	if v.Chain == (replica.Chain{}) {
		text = p[:plainLen]
	}
	return base64.RawURLEncoding.EncodeToString(text)
}

// conditionalName reports whether a name is that of a version which was written under a condition.
func conditionalName(name string) bool {
	return len(name) == base64.RawURLEncoding.EncodedLen(len(versionOrder{}))
}

// The sort keys of versions:
//
//	escaped key | 0                  the null version: the newest that was written
//	escaped key | 1 | ^order         any other; the newest comes first
const (
	sortNull  = 0
	sortOrder = 1
)

// versionSort is the sort key of the version that a name stands for.
//
// Errors: ErrBadVersion.
func versionSort(k Key, name string) ([]byte, error) {
	if name == NullVersion {
		return append(escapeKey(k), sortNull), nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(name)
	if err != nil || len(raw) != plainLen && len(raw) != 2*plainLen {
		return nil, fmt.Errorf("%w %.80q", ErrBadVersion, name)
	}
	var p versionOrder
	copy(p[:], raw)
	return p.sort(k), nil
}

func (p versionOrder) sort(k Key) []byte {
	for i := range p {
		p[i] ^= 0xff
	}
	return append(append(escapeKey(k), sortOrder), p[:]...)
}

// sort is the sort key of a version's row.
func (v version) sort(k Key) []byte {
	if v.Kept == bucket.Versioned {
		return v.order().sort(k)
	}
	return append(escapeKey(k), sortNull)
}

// rowsOf makes the rows of a new state of a key: that of the version if it is kept, and last that of the key.
func (s *Store) rowsOf(k Key, v version) (rows []replica.Row, err error) {
	object := objectRow{Winner: v}
	if v.Kept != bucket.Unversioned {
		row, err := s.rows.versions.Row(v.sort(k), object)
		if err != nil {
			return nil, err
		}
		if rows = append(rows, row); v.head().Conditional() {
			object.Lasted = v.head().Position()
		}
	}
	row, err := s.rows.objects.Row([]byte(k), object)
	return append(rows, row), err
}

// restamped is a write whose versions are stamped again and again until one is the newest.
type restamped struct{ stamps []hlc.Stamp }

// rows makes the rows of a version that has just been stamped. Where earlier attempts may have left it, they
// say that it has moved.
func (r *restamped) rows(s *Store, k Key, v version) (rows []replica.Row, err error) {
	if v.Kept == bucket.Versioned {
		earlier := r.stamps
		r.stamps = append(r.stamps, v.Stamp)
		for _, stamp := range earlier {
			old := version{ID: v.ID, Stamp: stamp, State: moved, Kept: v.Kept, Amended: v.head()}
			row, err := s.rows.versions.Row(old.sort(k), objectRow{Winner: old})
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
	}
	state, err := s.rowsOf(k, v)
	return append(rows, state...), err
}

// registerVersions adds the table of versions. It has the same rows as that of objects, without votes: a
// version is written once, and changed only under conditions.
func (r *Rows) registerVersions(to *replica.Registry) {
	r.versions = replica.Register(to, replica.Def[objectRow]{ID: replica.Version, Name: "version",
		Kind: kindVersion, Version: 1, PKLen: pkLen, Join: objectRow.joinVersion,
		VoteHooks: replica.VoteHooks[objectRow]{
			Last:    func(o objectRow) replica.Head { return o.Winner.head() },
			Decided: func(o objectRow) replica.Ballot { return o.Decided },
			Decide:  objectRow.decide,
		},
		ListHooks: replica.ListHooks[objectRow]{
			Live:    func(o objectRow) bool { return o.Winner.kept() },
			Project: objectRow.project, Summary: versionSummary, Foldable: keyLen,
		},
		PartHooks: replica.PartHooks[objectRow]{
			Parts: func(reader *replica.Reader, at replica.Address, o objectRow, f func(replica.Row)) (bool, error) {
				return r.contentOf(reader, []byte(keyOf(at.Sort)), o.Winner, f)
			},
		},
		GCHooks: replica.GCHooks[objectRow]{
			Newest: objectRow.newest, Oldest: objectRow.oldest, Tombstone: objectRow.spent,
			OnCollect: r.versionYielded,
		},
		TxHooks: replica.TxHooks[objectRow]{
			Validate: r.admitVersion, OnMerge: r.supersedeVersion,
			OnRepair: func(tx *replica.Tx, at replica.Address, is *objectRow) error {
				r.versions.SetFlag(tx, at.Sort, is != nil && is.Winner.Pending)
				return r.leftOver(tx, []byte(keyOf(at.Sort)))
			},
			Verify: func(reader *replica.Reader, at replica.Address, o objectRow) error {
				return r.verifyObject(reader, []byte(keyOf(at.Sort)), o)
			},
		},
		SpaceHooks: replica.SpaceHooks[objectRow]{Usage: usageOfVersion},
	})
}

// versionSummary is summary for rows of versions, of which listings show delete markers, too.
func versionSummary(dst, row []byte) (projected []byte, live bool, err error) {
	dst, live, err = summary(dst, row)
	return dst, live || state(replica.PickUint(row, 1, 3)) == marker, err
}

// admitObject refuses a coordinator's write that was planned with another versioning than the bucket's.
func (r *Rows) admitObject(tx *replica.Tx, at replica.Address, _ *objectRow, in objectRow) error {
	if v := in.Winner; tx.Origin() != replica.Coordinator || v.Amended != (replica.Head{}) {
		return r.writeLocks.Admit(&tx.Reader, bucketOf(at.PK))
	}
	return r.writeLocks.AdmitObject(&tx.Reader, bucketOf(at.PK), in.Winner.Kept)
}

// refusedChange is the code of the refusal to delete a version, or to change it.
const refusedChange = "version-change"

// admitVersion refuses a coordinator's write of a version.
func (r *Rows) admitVersion(tx *replica.Tx, at replica.Address, old *objectRow, in objectRow) error {
	if old != nil && old.Winner.head().Compare(in.Winner.head()) < 0 {
		if err := r.mayReplace(Key(keyOf(at.Sort)), old.Winner, in.Winner); err != nil {
			return &replica.Refusal{Code: refusedChange, Msg: err.Error()}
		}
	}
	if in.spent() && in.Applied != 0 { // the end of a deletion, which may outlive its bucket
		return nil
	}
	return r.writeLocks.Admit(&tx.Reader, bucketOf(at.PK))
}

// nullVersion is what an object that was written without versions leaves when a version replaces it. A
// deletion leaves a tombstone, which keeps replicas that missed it from bringing the object back.
func (v version) nullVersion() version {
	if !v.exists() {
		v.State = removed
	}
	v.Kept = bucket.Suspended
	return v
}

// leave follows the replacement of a state of a key by another one. What is kept stays as a version.
func (r *Rows) leave(tx *replica.Tx, key []byte, loser, winner version) error {
	if loser.ID == winner.ID || loser.State == 0 {
		return nil
	}
	if loser.Kept == bucket.Unversioned {
		// A copied replica knows the null version as such, or that it is gone.
		if winner.Kept == bucket.Unversioned || tx.Origin() == replica.Bootstrap {
			return r.discard(tx, key, loser, winner.head().Stamp, false)
		}
		null := loser.nullVersion()
		return r.versions.Merge(tx, null.sort(Key(key)), objectRow{Winner: null})
	}
	row, ok, err := r.versions.Get(&tx.Reader, loser.sort(Key(key)))
	if err != nil || ok && row.Winner.ID == loser.ID && row.Winner.State != removed {
		return err
	}
	// Without a row, the version may still come, and its content with it.
	return r.discard(tx, key, loser, winner.head().Stamp, !ok)
}

// supersedeVersion follows every merge of a version. A version that was deleted leaves its content, and so
// does a null version that another one replaced.
func (r *Rows) supersedeVersion(tx *replica.Tx, at replica.Address, old *objectRow, in, joined objectRow) error {
	losers := []version{in.Winner}
	if old != nil {
		losers = append(losers, old.Winner)
	}
	for _, loser := range losers {
		if joined.Winner.State == moved && loser.exists() && !loser.Multipart {
			// The content stays for the row under the new id, which is lost if only one replica had it.
			err := r.noteLoose(tx, []byte(keyOf(at.Sort)), block.Owner(loser.ID), joined.Winner.head().Stamp)
			if err != nil {
				return err
			}
		}
		if loser.State == moved || loser.ID == joined.Winner.ID && joined.Winner.State != removed {
			continue
		}
		// A write that met a change of the versioning may have left a null version beside its own.
		loose := loser.Kept == bucket.Suspended
		if err := r.forget(tx, []byte(keyOf(at.Sort)), loser, joined.Winner.head().Stamp, loose); err != nil {
			return err
		}
	}
	if old != nil && old.Winner.Pending || joined.Winner.Pending {
		r.versions.SetFlag(tx, at.Sort, joined.Winner.Pending)
	}
	if tx.Origin() != replica.Coordinator || in.Winner.Amended != (replica.Head{}) {
		r.flagObject(tx, []byte(keyOf(at.Sort)))
	}
	if in.Applied != 0 && old != nil && old.Winner.head().Compare(in.Winner.head()) >= 0 {
		return nil // clearing Pending is no change for clients
	}
	return r.note(tx, at, []byte(keyOf(at.Sort)), old, in.Winner)
}

// versionYielded follows the removal of a version's row that is gone at other replicas.
func (r *Rows) versionYielded(tx *replica.Tx, at replica.Address, old objectRow) error {
	if !old.Winner.exists() {
		return nil
	}
	return r.forget(tx, []byte(keyOf(at.Sort)), old.Winner, tx.Now(), true)
}

// forget discards a version that is no longer kept, unless it is still the present state of the key here.
func (r *Rows) forget(tx *replica.Tx, key []byte, v version, at hlc.Stamp, loose bool) error {
	object, _, err := r.objects.Get(&tx.Reader, key)
	if err != nil || object.Winner.ID == v.ID && object.Winner.exists() {
		return err
	}
	return r.discard(tx, key, v, at, loose)
}

// versionWith returns the sort key of a version that is there and names an owner; nil: there is none. Cost:
// all versions of the key.
func (r *Rows) versionWith(reader *replica.Reader, key []byte, owner block.Owner) (sort []byte, err error) {
	prefix := escapeKey(Key(key))
	failed := r.versions.ScanRows(reader, prefix, after(prefix), func(row replica.Row) bool {
		var o objectRow
		if !bytes.Contains(row.Value, owner[:]) {
			return true
		}
		if o, err = r.versions.Decode(row.Value); err != nil || o.Winner.exists() && o.Winner.names(owner) {
			sort = bytes.Clone(row.Sort)
			return false
		}
		return true
	})
	return sort, errors.Join(failed, err)
}
