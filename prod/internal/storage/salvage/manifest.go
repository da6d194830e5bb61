package salvage

import (
	"encoding/json"
	"time"

	"granary/core/store/object/model"
	"granary/prod/internal/system/durable"
)

// ManifestName is the file in the destination that has one Entry per line, in JSON.
const ManifestName = "manifest.jsonl"

// Result is the outcome for one object or key range.
type Result string

// The results in a manifest.
const (
	Recovered Result = "recovered"
	Stale     Result = "stale"     // a complete file, but the object may have been overwritten or deleted
	Partial   Result = "partial"   // a file with zeros in place of the missing ranges
	Lost      Result = "lost"      // no file
	Encrypted Result = "encrypted" // no file, for lack of the SSE-C key
	Gap       Result = "gap"       // a key range in which further objects may have existed
)

// Entry is a line of the manifest.
type Entry struct {
	Result     Result            `json:"result"`
	Bucket     string            `json:"bucket,omitempty"`
	Key        string            `json:"key,omitempty"`
	Path       string            `json:"path,omitempty"` // relative to the destination
	VersionID  string            `json:"version_id,omitempty"`
	Noncurrent bool              `json:"noncurrent,omitempty"`
	Size       *int64            `json:"size,omitempty"`
	Modified   time.Time         `json:"modified,omitzero"`
	ETag       string            `json:"etag,omitempty"`
	Headers    map[string]string `json:"headers,omitempty"`
	// Missing holds the start and the exclusive end of each byte range that could not be read.
	Missing [][2]int64 `json:"missing,omitempty"`
	// From and To are the inclusive bounds of a gap. An empty bound is the start or the end of the bucket.
	From   string `json:"from,omitempty"`
	To     string `json:"to,omitempty"`
	Reason string `json:"reason,omitempty"`
	// ReadError is set if a disk has failed to read missing content, which a later attempt may therefore recover.
	ReadError bool `json:"read_error,omitempty"`
}

// newEntry returns the entry of a version, on the assumption that its content can be read.
func newEntry(bucket string, v model.SalvagedVersion) Entry {
	e := Entry{Result: Recovered, Bucket: bucket, Key: string(v.Key), Noncurrent: v.Noncurrent}
	if v.Err != nil {
		return e
	}
	e.VersionID = v.VersionName
	e.Size = &v.Size
	e.Modified = v.Modified()
	e.ETag = v.ETag
	e.Headers = map[string]string{}
	for _, h := range v.Headers {
		e.Headers[h.Name] = h.Value
	}
	if v.Stale != "" {
		e.Result, e.Reason = Stale, v.Stale
	}
	return e
}

// addMissing records an unreadable extent. The first one determines the reason.
func (e *Entry) addMissing(x model.SalvagedExtent) {
	e.ReadError = e.ReadError || durable.IsReadError(x.Err)
	switch n := len(e.Missing); {
	case n > 0 && e.Missing[n-1][1] == x.Offset:
		e.Missing[n-1][1] += x.Size
		return
	case e.Result == Stale:
		e.Reason = x.Err.Error() + "; also stale, because " + e.Reason
	case n == 0:
		e.Reason = x.Err.Error()
	}
	e.Result, e.Missing = Partial, append(e.Missing, [2]int64{x.Offset, x.Offset + x.Size})
}

// record appends an entry to the manifest. It does not buffer, so that an interrupted run has marked its stale files.
func (d *destination) record(e Entry) error {
	switch s := &d.summary; e.Result {
	case Recovered:
		s.Recovered, s.Bytes = s.Recovered+1, s.Bytes+*e.Size
	case Stale:
		s.Stale, s.Bytes = s.Stale+1, s.Bytes+*e.Size
	case Partial:
		s.Partial++
	case Lost:
		s.Lost++
	case Encrypted:
		s.Encrypted++
	case Gap:
		s.Gaps++
	}
	if e.ReadError {
		d.summary.ReadErrors++
	}
	encoder := json.NewEncoder(d.manifest)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(e)
}
