// Package loss lists the data that is lost for good, and discards the lost rows of a node.
//
// The list has two sources. A scan of this node's rows finds those that fail their checksum, and names them by their
// keys, which remain readable. A verification of all objects then finds those whose blocks or content are missing.
// Both proceed in pages, so neither the node nor the caller has to hold the whole list.
//
// A Tracker remembers the losses that requests and jobs come across, for the status; see DESIGN.md.
//
// This package is not public API, and may change at any time.
package loss

import (
	"context"
	"encoding/hex"
	"fmt"
	"slices"

	"granary/core/rt"
	"granary/core/service/verify"
	"granary/core/store/block"
	"granary/core/store/bucket"
	"granary/core/store/k2v"
	"granary/core/store/object/inspect"
	"granary/core/store/table"
	"granary/core/store/table/repair"
	"granary/core/store/table/replica"
)

// The values of Entry.Kind.
const (
	KindObject = "object" // an object, or one of its versions
	KindItem   = "item"   // a K2V item
	KindUpload = "upload" // a multipart upload, or one of its parts
	KindRecord = "record" // a row of any other table, such as a bucket's settings or an access key
	KindBucket = "bucket" // a bucket that cannot be listed, so that it may hold further lost objects
)

// The values of Entry.State.
const (
	// Lost means that all nodes and disks are present, and that none has a readable copy.
	Lost = "lost"
	// Uncertain means that a copy remains, but that it may be outdated.
	Uncertain = "uncertain"
	// Unavailable means that the data is waiting for its repair, or for an absent node or disk.
	Unavailable = "unavailable"
	// ReadError means that a disk fails to read a copy, which may be intact.
	ReadError = "read-error"
)

// searchTasks is the number of blocks for which the members search their disks at the same time.
const searchTasks = 16

// Entry identifies something that cannot be read.
type Entry struct {
	Kind  string `json:"kind"`  // object, item, upload, record or bucket
	State string `json:"state"` // lost, uncertain, unavailable or read-error
	// Bucket is the name of the bucket, or its ID if the name is unknown. It is absent for a record.
	Bucket string `json:"bucket,omitempty"`
	// PartitionKey is set only for a K2V item, and Key is then its sort key.
	PartitionKey string `json:"partition_key,omitempty"`
	Key          string `json:"key,omitempty"`
	// Version is the version ID. It is absent or "null" if the bucket has no versioning, and absent for the
	// row that names the current version of a key.
	Version string `json:"version,omitempty"`
	// WriteID distinguishes a version with lost content from other writes that have the version ID "null". It is
	// present only if the version can be discarded, and not for an unreadable row of the responding node.
	WriteID string `json:"write_id,omitempty"`
	// Block is the hash of the first lost block of such a version, if it has one.
	Block string `json:"block,omitempty"`
	// Detail is the table of a record, or the reason why a bucket cannot be listed.
	Detail string `json:"detail,omitempty"`
}

// Page is a part of the list. Any page may be empty.
type Page struct {
	Entries []Entry `json:"entries"`
	// Next is the cursor of the next page. It is absent on the last page.
	Next string `json:"next,omitempty"`
}

// Inventory finds the lost data of a node. All fields are required. It is safe for concurrent use.
type Inventory struct {
	Env       rt.Env
	Tables    *table.Tables
	Buckets   *bucket.Store
	Inspector *inspect.Inspector
	Items     *k2v.Store
	Verifier  *verify.Verifier
	Tracker   *Tracker
	// IsBlockLost reports whether every member has searched all its disks for a block in vain.
	IsBlockLost func(context.Context, block.Hash) bool
}

// List returns the page at a cursor, or the first page if the cursor is empty. An object appears once for each of its
// unreadable rows.
//
// Errors: ErrBadCursor; errors of the metadata store and of ctx.
// Cost: a few seconds per page. The whole list reads all rows of this node, and all copies of all objects.
func (inv *Inventory) List(ctx context.Context, text string) (Page, error) {
	at, err := parseCursor(text)
	if err != nil {
		return Page{}, err
	}
	if at.objects != nil {
		return inv.listObjects(ctx, *at.objects)
	}

	rows, next, err := inv.Tables.Repairer.ScanUnreadable(ctx, at.row, repair.DiscardNothing)
	if err != nil {
		return Page{}, err
	}

	page := Page{Entries: []Entry{}, Next: cursor{row: next}.String()}
	if next == nil {
		page.Next = cursor{objects: &verify.ScanPosition{}}.String()
	}

	for _, row := range rows {
		e, ok, err := inv.describeRow(row)
		if err != nil {
			return Page{}, err
		}
		if ok {
			page.Entries = append(page.Entries, e)
		}
	}
	return page, nil
}

// DiscardResult is the outcome of one step of Discard.
type DiscardResult struct {
	// Discarded counts the rows that were removed, or replaced with an uncertain copy.
	Discarded int `json:"discarded"`
	// Kept counts the unreadable rows that are waiting for their repair, an absent node or a disk with read errors.
	Kept int `json:"kept"`
	// ReadErrors is the part of Kept that a disk fails to read, and that no replica can repair.
	ReadErrors int `json:"read_errors,omitempty"`
	// Next is the cursor of the next step. It is absent after the last step.
	Next string `json:"next,omitempty"`
}

// Discard discards this node's rows that mode covers, from a cursor on, for a few seconds. It ignores the object
// locks that they may hold. The last step also ends the warning about the lost objects that this node has found.
//
// Errors: as List. Some rows may have been discarded, and the call can be repeated.
func (inv *Inventory) Discard(ctx context.Context, text string, mode repair.DiscardMode) (result DiscardResult,
	err error) {
	at, err := parseCursor(text)
	if err != nil || at.objects != nil {
		return result, ErrBadCursor
	}

	rows, next, err := inv.Tables.Repairer.ScanUnreadable(ctx, at.row, mode)
	for _, row := range rows {
		if mode.Covers(row.Loss) {
			result.Discarded++
			continue
		}
		result.Kept++
		if row.Loss == replica.ReadFailed {
			result.ReadErrors++
		}
	}

	if result.Discarded > 0 {
		inv.Env.Warn("an operator discarded lost rows", "rows", result.Discarded)
	}
	if next != nil {
		result.Next = cursor{row: next}.String()
	} else if err == nil {
		inv.Tracker.forgetObjects()
	}
	return result, err
}

// RestoreItemIndex adds this node's keys to the K2V index again; see k2v.Store.ResendCounts. The index omits
// those whose rows were discarded, or were lost with a node or in a restore.
func (inv *Inventory) RestoreItemIndex(ctx context.Context) error { return inv.Items.ResendCounts(ctx) }

// describeRow names an unreadable row. ok is false if the row holds nothing that a client would miss, or if another
// unreadable row stands for it.
func (inv *Inventory) describeRow(row repair.UnreadableRow) (e Entry, ok bool, err error) {
	s, at, err := inv.Tables.Store.Registry().ParseKey(row.Key)
	if err != nil {
		return e, false, err
	}
	e.State = stateOfRow(row)
	id, name, _ := s.Describe()
	if id == replica.K2VItem {
		key, err := inv.Items.KeyOfRow(at)
		e.Kind = KindItem
		e.Bucket = inv.nameOf(key.Bucket)
		e.PartitionKey = key.PK
		e.Key = key.SK
		return e, true, err
	}

	subject, ok, err := inv.Inspector.SubjectOfRow(id, at)
	switch {
	case err != nil, !ok && s.Derived():
		return e, false, err
	case !ok:
		e.Kind = KindRecord
		e.Key = printableKey(at.Sort)
		e.Detail = name
		return e, true, nil
	case subject.Upload:
		e.Kind = KindUpload
	default:
		e.Kind = KindObject
	}
	e.Bucket = inv.nameOf(subject.Bucket)
	e.Key = string(subject.Key)
	e.Version = subject.Version
	return e, true, nil
}

// stateOfRow returns the Entry.State of an unreadable row.
func stateOfRow(row repair.UnreadableRow) string {
	switch {
	case row.HasReadError():
		return ReadError
	case row.Loss == replica.Uncertain:
		return Uncertain
	case row.Loss == replica.Lost:
		return Lost
	}
	return Unavailable
}

// printableKey returns a sort key as it is if it is a name, and otherwise in hexadecimal.
func printableKey(sort []byte) string {
	if slices.ContainsFunc(sort, func(c byte) bool { return c < ' ' || c > '~' }) {
		return hex.EncodeToString(sort)
	}
	return string(sort)
}

// nameOf returns the name of a bucket, or its ID if it was deleted or its row is unreadable too.
func (inv *Inventory) nameOf(id bucket.BucketID) string {
	if found, _ := inv.Buckets.Search(bucket.SearchQuery{In: bucket.WithID(id)}); len(found) > 0 {
		return found[0].Name
	}
	return hex.EncodeToString(id[:])
}

// listObjects returns a page of the unreadable objects that the scan of this node's rows has not named.
func (inv *Inventory) listObjects(ctx context.Context, from verify.ScanPosition) (Page, error) {
	found, err := inv.Verifier.ScanUnreadable(ctx, from)
	if err != nil {
		return Page{}, err
	}
	page := Page{Entries: []Entry{}}
	if found.Next != nil {
		page.Next = cursor{objects: found.Next}.String()
	}

	lost := make([]bool, len(found.Objects))
	err = rt.Each(ctx, inv.Env, "search for block", searchTasks, len(lost), func(ctx context.Context, i int) error {
		o := found.Objects[i]
		lost[i] = !o.Unanswered && !o.ReadFailed && (o.Block == nil || inv.IsBlockLost(ctx, *o.Block))
		return nil
	})
	for i, o := range found.Objects {
		e := Entry{Kind: KindObject, State: Unavailable, Bucket: o.Bucket, Key: o.Key, Version: o.Version}
		if lost[i] {
			e.State = Lost
			e.WriteID = hex.EncodeToString(o.ID[:])
			if o.Block != nil {
				e.Block = o.Block.String()
			}
		} else if o.ReadFailed {
			e.State = ReadError
		}
		if !o.UnreadableHere {
			page.Entries = append(page.Entries, e)
		}
	}
	for _, b := range found.Unlisted {
		page.Entries = append(page.Entries, Entry{
			Kind:   KindBucket,
			State:  Unavailable,
			Bucket: b.Name,
			Detail: fmt.Sprintf("%.500v", b.Cause),
		})
	}
	return page, err
}
