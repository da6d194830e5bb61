package world

import (
	"fmt"
	"slices"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/memkv"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/sim/check"
)

// ExposureWatcher checks that no row travels further than its content. Take away any one machine, and join the rows of
// the others. Each version that wins must then have its inline payload, or its block lists and blocks, on those others.
// So must each part of an open upload, which a completion may use. Otherwise the loss of that machine would leave an
// unreadable object, perhaps in the place of an acknowledged one.
//
// The rule holds for unacknowledged writes too, so the watcher needs no history, and no machine has to be lost. Like
// the DestructionWatcher, it compares the states before and after each commit, and counts machines that are down.
//
// The redundancy covers one loss at a time. Once a fault has destroyed data on a machine, the watcher therefore
// considers only the loss of that machine. With a single replica, it checks nothing.
type ExposureWatcher struct {
	// Violations holds the first violations, all of the kind check.Exposed.
	Violations []check.Violation

	w       *World
	storage *storageReader
	images  map[*Machine]*memkv.DiskImage // each machine's first store; a loss or a rollback replaces it
	damaged map[*Machine]bool             // a destructive fault has hit the machine
}

// WatchExposure starts an ExposureWatcher, which does not affect the schedule.
func (w *World) WatchExposure() *ExposureWatcher {
	w.exposure = &ExposureWatcher{
		w:       w,
		storage: newStorageReader(w.Env),
		images:  map[*Machine]*memkv.DiskImage{},
		damaged: map[*Machine]bool{},
	}
	return w.exposure
}

// recordDamage records that a destructive fault has begun on m. Like onCommit, it does nothing if e is nil.
func (e *ExposureWatcher) recordDamage(m *Machine) {
	if e != nil {
		e.damaged[m] = true
	}
}

// mustSurviveLossOf reports whether no machine other than lost has lost data.
func (e *ExposureWatcher) mustSurviveLossOf(lost *Machine) bool {
	return !slices.ContainsFunc(e.w.Machines, func(m *Machine) bool {
		isReplaced := e.images[m] != nil && e.images[m] != m.KV
		return m != lost && (e.damaged[m] || isReplaced)
	})
}

// ownerRow identifies a row that has content: an object row, a version row or a part attempt.
type ownerRow struct {
	table    replica.TableID
	pk, sort []byte
}

func (r ownerRow) objectKey() model.Key {
	if r.table == replica.Object {
		return model.Key(r.sort)
	}
	return model.ObjectKeyOf(r.sort)
}

// onCommit is called after a commit of m has changed the given keys. before is the previous content of its store.
func (e *ExposureWatcher) onCommit(m *Machine, before kv.Reader, keys [][]byte) {
	if e == nil || e.w.opts.Replicas == 1 || len(e.Violations) >= violationsMax {
		return
	}
	if e.images[m] == nil {
		e.images[m] = m.KV
	}

	for _, key := range keys {
		for _, row := range e.findAffectedRows(m, key) {
			for _, lost := range e.w.Machines {
				if lost != m && e.mustSurviveLossOf(lost) {
					e.checkRow(row, m, before, lost)
				}
			}
		}
	}
}

// findAffectedRows returns the rows that m may have exposed by changing the record at a local key: a row that it has
// stored, or the rows on any machine that need a content row which it has removed.
func (e *ExposureWatcher) findAffectedRows(m *Machine, key []byte) (rows []ownerRow) {
	if len(key) == 0 || key[0] != keyspace.Row {
		return nil
	}
	table, at, err := e.storage.registry.ParseKey(key)
	if err != nil {
		return nil
	}

	id, _, _ := table.Describe()
	isStored := m.KV.Reader().Get(key) != nil
	if isStored && (id == replica.Object || id == replica.Version || id == replica.Upload) {
		return []ownerRow{{id, at.PK, at.Sort}}
	}
	if isStored || id != replica.Content {
		return nil
	}

	for _, other := range e.w.Machines {
		owners, _ := table.DependentOf(replica.NewReader(other.KV.Reader(), at.PK), at) // a corrupt row needs nothing
		for _, owner := range owners {
			table, at, _ := e.storage.registry.ParseKey(owner)
			id, _, _ := table.Describe()
			isSame := func(r ownerRow) bool { return r.table == id && slices.Equal(r.sort, at.Sort) }
			if !slices.ContainsFunc(rows, isSame) {
				rows = append(rows, ownerRow{id, at.PK, at.Sort})
			}
		}
	}
	return rows
}

// checkRow records a violation if a commit of m has made a row unreadable without the machine lost.
func (e *ExposureWatcher) checkRow(row ownerRow, m *Machine, before kv.Reader, lost *Machine) {
	rest := storageState{storageReader: e.storage}
	for _, other := range e.w.Machines {
		if other != lost {
			rest.machines, rest.stores = append(rest.machines, other), append(rest.stores, other.KV.Reader())
		}
	}
	v, missing := rest.findExposed(row)
	if missing == "" {
		return
	}

	rest.stores[slices.Index(rest.machines, m)] = before
	earlier, wasMissing := rest.findExposed(row)
	wasExposed := wasMissing != "" && earlier.ID == v.ID
	if wasExposed || len(e.Violations) >= violationsMax {
		return
	}
	subject := fmt.Sprintf("version %v (%d parts, %v)", v.ID, len(v.Parts), v.Cause)
	if row.table == replica.Upload {
		subject = fmt.Sprintf("the part attempt %v", v.ID)
	}
	e.Violations = append(e.Violations, check.Violation{
		Kind: check.Exposed,
		Op:   -1,
		By:   -1,
		Key:  string(row.objectKey()),
		Text: fmt.Sprintf("at %v, a commit of %s exposed %s: without %s, no machine has %s", e.w.Sched.Now(), m.Name,
			subject, lost.Name, missing),
	})
}

// findExposed returns the version that wins in a row, and names content of it that no machine has. missing is "" if the
// version is readable, or if there is none.
func (s storageState) findExposed(row ownerRow) (v model.Version, missing string) {
	var stores []*replica.Reader
	for _, store := range s.stores {
		stores = append(stores, replica.NewReader(store, row.pk))
	}
	switch row.table {
	case replica.Object:
		v = joinCopies(s.objects.Objects, stores, row.sort, model.ObjectRow.Join).Winner
	case replica.Version:
		v = joinCopies(s.objects.Versions, stores, row.sort, s.objects.JoinVersions).Winner
	case replica.Upload:
		v = s.findOpenPart(stores, row.sort)
	}
	if s.findMissingContent(row.objectKey(), v, stores, nil) == "" {
		return v, ""
	}

	// A replica that has accepted a conditional write takes the content from its proposal when the row arrives.
	var proposed []replica.Row
	for _, rows := range stores {
		proposed = append(proposed, proposedRows(rows, replica.Object, []byte(row.objectKey()))...)
	}
	return v, s.findMissingContent(row.objectKey(), v, stores, proposed)
}

// findOpenPart returns a version with the content of the part attempt at a sort key. It returns the zero version if the
// row is no attempt, or if its upload has ended.
func (s storageState) findOpenPart(stores []*replica.Reader, sort []byte) model.Version {
	part := joinCopies(s.objects.Uploads, stores, sort, model.UploadRow.Join).Part
	if part == nil {
		return model.Version{}
	}
	idEnd := len(sort) - model.PartSuffixLen
	id := model.UploadID(sort[idEnd-len(model.UploadID{}) : idEnd])
	uploadSort := model.UploadSortKey(model.ObjectKeyOf(sort), id)
	upload := joinCopies(s.objects.Uploads, stores, uploadSort, model.UploadRow.Join)
	if upload.Created == 0 || !upload.IsOpen() {
		return model.Version{}
	}

	_, owner := model.ParsePartSortKey(sort)
	return model.Version{
		ID:        model.VersionID(owner),
		State:     model.StateComplete,
		Size:      part.Size,
		BlockSize: part.BlockSize,
	}
}

// joinCopies returns the join of the intact copies of a row, or the zero value if there are none.
func joinCopies[T any](t replica.Table[T], stores []*replica.Reader, sort []byte, join func(T, T) T) (joined T) {
	isFirst := true
	for _, rows := range stores {
		row, found, err := t.Get(rows, sort)
		switch {
		case !found || err != nil:
		case isFirst:
			joined, isFirst = row, false
		default:
			joined = join(joined, row)
		}
	}
	return joined
}
