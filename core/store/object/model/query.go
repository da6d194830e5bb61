package model

import (
	"bytes"
	"fmt"

	"granary/core/lib/codec"
	"granary/core/store/bucket"
	"granary/core/store/table/replica"
)

// Names of the queries that coordinators send to replicas.
const (
	QueryObject      = "object"
	QueryVersion     = "version"
	QuerySegment     = "block_list"
	QueryNextVersion = "next_version"
	QueryUpload      = "upload"
	QueryParts       = "upload_parts"
)

// QueryServer answers the queries of coordinators from this replica's rows. Its Fetch methods are table.Fetchers.
type QueryServer struct {
	rows  *Tables
	store *replica.Store
}

// NewQueryServer returns a QueryServer for the rows in store.
func NewQueryServer(rows *Tables, store *replica.Store) QueryServer {
	return QueryServer{rows: rows, store: store}
}

// FetchObjectArgs are the arguments of FetchObject.
type FetchObjectArgs struct {
	Key         []byte `cbor:"1,keyasint"`
	WithContent bool   `cbor:"2,keyasint,omitempty"` // also fetch the content row needed to read from Offset or Part
	Offset      int64  `cbor:"3,keyasint,omitempty"`
	Part        int    `cbor:"4,keyasint,omitempty"`
	Sort        []byte `cbor:"5,keyasint,omitempty"` // sort key of the version row; only for QueryVersion
}

// RowQuery builds the query for an object row, or for a version row if version is not empty. Without args.WithContent,
// a read still fetches the content if it has to send the row to other replicas; see replica.RowQuery.
//
// Errors: ErrBadVersion.
func RowQuery(b bucket.BucketID, k Key, version string, args FetchObjectArgs) (row replica.RowQuery, err error) {
	row = replica.RowQuery{Table: replica.Object, PK: PartitionKeyOf(b), Sort: []byte(k)}
	row.Query.Name = QueryObject
	if version != "" {
		row.Table, row.Query.Name = replica.Version, QueryVersion
		if row.Sort, err = VersionSortKey(k, version); err != nil {
			return row, err
		}
		args.Sort = row.Sort
	}
	args.Key = []byte(k)
	if !args.WithContent {
		if row.RowOnlyArgs, err = codec.Marshal(args); err != nil {
			return row, err
		}
		args.WithContent = true
	}
	row.Query.Args, err = codec.Marshal(args)
	return row, err
}

// FetchObject runs at a replica. It returns an object row and, if requested, the content row at which the
// read starts.
func (s QueryServer) FetchObject(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args FetchObjectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}
	return s.fetchStoredRow(r, s.rows.Objects, args.Key, args)
}

// fetchStoredRow returns an object or version row as it is stored, and the first content row if args asks for it.
func (s QueryServer) fetchStoredRow(r *replica.Reader, t replica.Table[ObjectRow], sort []byte,
	args FetchObjectArgs) ([]replica.Row, error) {
	row, ok, err := t.GetRow(r, sort)
	if !ok || err != nil {
		return nil, err
	}
	if !args.WithContent {
		return []replica.Row{row}, nil
	}
	o, err := t.Decode(row.Value)
	if err != nil {
		return nil, err
	}
	return s.appendFirstContentRow(r, row, o.Winner, args)
}

// FetchVersion is like FetchObject for a version row. An object that predates versioning has no version row,
// so one is synthesized for it as the null version.
func (s QueryServer) FetchVersion(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args FetchObjectArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}

	if !bytes.Equal(args.Sort, NullSortKey(Key(args.Key))) {
		return s.fetchStoredRow(r, s.rows.Versions, args.Sort, args)
	}

	o, ok, err := s.rows.Versions.Get(r, args.Sort)
	if err == nil {
		var now ObjectRow
		now, _, err = s.rows.Objects.Get(r, args.Key)
		if now.Winner.State != 0 && now.Winner.Versioning == bucket.Unversioned {
			o, ok = s.rows.JoinVersions(o, ObjectRow{Winner: now.Winner.AsNullVersion()}), true
		}
	}
	if !ok || err != nil {
		return nil, err
	}

	row, err := s.rows.Versions.EncodeRow(args.Sort, o)
	if err != nil || !args.WithContent {
		return []replica.Row{row}, err
	}
	return s.appendFirstContentRow(r, row, o.Winner, args)
}

// appendFirstContentRow returns row followed by the content row of version v at which the read starts.
func (s QueryServer) appendFirstContentRow(r *replica.Reader, row replica.Row, v Version,
	args FetchObjectArgs) ([]replica.Row, error) {
	sort, ok := s.rows.FirstContentSortKey(v, args.Key, args.Offset, args.Part)
	if !ok {
		// A read beyond the end needs no content, but it may have to send the row to other replicas.
		sort, ok = s.rows.FirstContentSortKey(v, args.Key, 0, 0)
	}

	rows := []replica.Row{row}
	if ok {
		withContent, err := appendRow(rows, s.rows.Contents, r, sort)
		if !s.store.IsBeyondRepair(err) { // a version must remain deletable without its content
			return withContent, err
		}
	}
	return rows, nil
}

func appendRow[T any](rows []replica.Row, t replica.Table[T], r *replica.Reader, sort []byte) ([]replica.Row, error) {
	row, ok, err := t.GetRow(r, sort)
	if ok {
		rows = append(rows, row)
	}
	return rows, err
}

// FetchNextVersion runs at a replica. It returns the listing projection of the first existing version of a key
// after a sort key.
func (s QueryServer) FetchNextVersion(r *replica.Reader, after []byte) ([]replica.Row, error) {
	v, err := s.rows.nextLiveVersion(r, after)
	if err != nil || !v.IsListable() {
		return nil, err
	}
	row, err := s.rows.Versions.EncodeRow(v.SortKey(ObjectKeyOf(after)), ObjectRow{Winner: v})
	if err == nil {
		row.Value, _, err = projectEncodedObject(nil, row.Value)
	}
	return []replica.Row{row}, err
}

// PartsPerFetch is the number of part numbers that one fetch covers. The response fits in a message even with
// the longest key and the maximum number of attempts per part.
const PartsPerFetch = 200

// FetchPartsArgs are the arguments of FetchParts.
type FetchPartsArgs struct {
	Sort  []byte `cbor:"1,keyasint"` // sort key of the upload row
	First int    `cbor:"2,keyasint"`
	Last  int    `cbor:"3,keyasint"`
}

// FetchParts runs at a replica. It returns an upload's row and the attempt rows for a range of part numbers.
func (s QueryServer) FetchParts(r *replica.Reader, raw []byte) ([]replica.Row, error) {
	var args FetchPartsArgs
	if err := codec.Unmarshal(raw, &args); err != nil {
		return nil, err
	}

	k, id, ok := ParseUploadSortKey(args.Sort)
	if !ok {
		return nil, fmt.Errorf("upload sort key %x: %w", args.Sort, replica.ErrMalformedRow)
	}

	rows, err := appendRow(nil, s.rows.Uploads, r, args.Sort)
	if err != nil {
		return nil, err
	}

	start, end := PartsRange(k, id, args.First, args.Last)
	maxRows := len(rows) + PartsPerFetch*PartAttemptsMax
	err = s.rows.Uploads.ScanRows(r, start, end, func(row replica.Row) bool {
		rows = append(rows, row)
		return len(rows) <= maxRows
	})

	if len(rows) > maxRows {
		return nil, fmt.Errorf("upload %v has more than %d attempts for parts %d to %d: abort the upload", id,
			PartsPerFetch*PartAttemptsMax, args.First, args.Last)
	}
	return rows, err
}
