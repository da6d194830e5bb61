package contentapi

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"granary/core/s3/importstate"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

// ListedVersion describes a version or a delete marker in a listing.
type ListedVersion struct {
	Key string `json:"key"`
	// ID is the S3 version ID, which is "null" in a bucket without versioning.
	ID string `json:"id"`
	// Write identifies the write that created the version, and thus its content. It is greater for a newer version.
	Write string `json:"write"`
	// State changes whenever the version's tags, lock, ACL or storage class do.
	State  string `json:"state,omitempty"`
	Marker bool   `json:"marker,omitempty"`
	Size   int64  `json:"size,omitempty"`
	ETag   string `json:"etag,omitempty"`
	// Modified is the Last-Modified date, in whole seconds.
	Modified time.Time `json:"modified"`
	// Written is when a client wrote the version, and when the previous one entered the trash.
	Written time.Time `json:"written"`
	// Renamed is set for the delete marker of a rename in a place with a trash.
	Renamed bool `json:"renamed,omitempty"`
	// Former lists the removed versions of which this one is a copy, oldest first.
	Former []FormerVersion `json:"former,omitempty"`
	// RestoredFrom is the version's ID in the backup from which it was restored in the mode exact.
	RestoredFrom string `json:"restored_from,omitempty"`
	// RestoredWrite identifies its write in that backup.
	RestoredWrite string `json:"restored_write,omitempty"`
	// Lost is set, with only a key, if its remaining versions are left out because no replica can read one of them.
	Lost bool `json:"lost,omitempty"`
}

// FormerVersion describes a version that a place has replaced with a copy, for example to rename it.
type FormerVersion struct {
	Key      string    `json:"key"`
	Modified time.Time `json:"modified"`
}

// Version holds all attributes of a version. A delete marker has only those of its listing.
type Version struct {
	Entry
	// Headers includes the user metadata, the tags, the ACL and the storage class.
	Headers   []Header   `json:"headers,omitempty"`
	Checksums []Checksum `json:"checksums,omitempty"`
	Parts     []Part     `json:"parts,omitempty"` // only for a multipart object
	Lock      Lock       `json:"lock,omitzero"`
}

// Entry names the field of a Version that a listing provides.
type Entry = ListedVersion

// Header is the JSON form of an object.Header.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// Checksum is the JSON form of an object.Checksum.
type Checksum struct {
	Algo  string `json:"algorithm"`
	Value string `json:"value"`
	Type  string `json:"type,omitempty"`
}

// Part describes a part of a multipart object.
type Part struct {
	Number   int    `json:"number"`
	Size     int64  `json:"size"`
	Checksum []byte `json:"checksum,omitempty"` // in the algorithm of the object's checksum
}

// Lock is the retention and the legal hold of a version.
type Lock struct {
	Mode         string    `json:"mode,omitempty"` // GOVERNANCE, COMPLIANCE or empty
	Until        time.Time `json:"until,omitzero"`
	LegalHold    bool      `json:"legal_hold,omitempty"`
	HoldReleased bool      `json:"hold_released,omitempty"` // the legal hold was explicitly turned off
}

// Header returns the value of a header, or "" if there is none. Names are spelled as in object.Header.
func (v Version) Header(name string) string {
	for _, h := range v.Headers {
		if h.Name == name {
			return h.Value
		}
	}
	return ""
}

func describeEntry(v object.VersionEntry) Entry {
	if v.Lost {
		return Entry{Key: string(v.Key), Lost: true}
	}
	e := Entry{
		Key:      string(v.Key),
		ID:       v.Version,
		Write:    hex.EncodeToString(v.Order.Bytes()),
		Marker:   v.Marker,
		Size:     v.Size,
		ETag:     v.ETag,
		Modified: v.Modified.Truncate(time.Second),
		Written:  v.FirstWritten,
		Renamed:  v.Renamed,
	}
	if a := v.Amendment; a.Stamp != 0 {
		e.State = fmt.Sprintf("%016x%x", uint64(a.Stamp), a.ID[:8])
	}
	for _, f := range v.Former {
		e.Former = append(e.Former, FormerVersion{string(f.Key), time.Unix(f.Modified, 0).UTC()})
	}
	if v.Original != nil {
		e.RestoredFrom, e.RestoredWrite = object.NullVersion, hex.EncodeToString(v.Original.Order)
		if v.Version != object.NullVersion {
			e.RestoredFrom = base64.RawURLEncoding.EncodeToString(v.Original.Order)
		}
	}
	return e
}

func describeVersion(e object.ExportedVersion) Version {
	v := Version{
		Entry: describeEntry(e.VersionEntry),
		Lock:  Lock{LegalHold: e.Lock.LegalHold, HoldReleased: e.Lock.HoldReleased},
	}
	if e.Lock.Mode != bucket.NoRetention {
		v.Lock.Mode, v.Lock.Until = e.Lock.Mode.String(), e.Lock.RetainUntil()
	}
	for _, h := range e.Headers {
		if h.Name != importstate.HeaderMark { // a backup may be restored below its feature level
			v.Headers = append(v.Headers, Header(h))
		}
	}
	for _, c := range e.Checksums {
		v.Checksums = append(v.Checksums, Checksum(c))
	}
	for _, p := range e.Parts {
		v.Parts = append(v.Parts, Part{p.Number, p.Size, p.Sum})
	}
	return v
}

// parse is the inverse of describeVersion. It rejects a version that the store could not serve.
func (v Version) parse() (e object.ExportedVersion, err error) {
	e.Key = object.Key(v.Key)
	e.Version = v.ID
	e.Marker = v.Marker
	e.Size = v.Size
	e.ETag = v.ETag
	e.Modified = v.Modified
	e.FirstWritten = v.Written
	e.Renamed = v.Renamed
	order, err := hex.DecodeString(v.Write)
	if err != nil || (len(order) != model.BallotOrderLen && len(order) != len(e.Order)) {
		return e, fmt.Errorf("write %.80q: want the value from a listing", v.Write)
	}
	copy(e.Order[:], order)

	e.Lock = object.LockState{LegalHold: v.Lock.LegalHold, HoldReleased: v.Lock.HoldReleased}
	if v.Lock.Mode != "" {
		mode, ok := bucket.ParseRetentionMode(v.Lock.Mode)
		if !ok || v.Lock.Until.Unix() <= 0 {
			return e, fmt.Errorf("retention %.40q: want GOVERNANCE or COMPLIANCE, and a date", v.Lock.Mode)
		}
		e.Lock.Mode, e.Lock.Until = mode, v.Lock.Until.UnixMilli()
	}
	for _, f := range v.Former {
		e.Former = append(e.Former, model.FormerVersion{Key: object.Key(f.Key), Modified: f.Modified.Unix()})
	}
	for _, h := range v.Headers {
		e.Headers = append(e.Headers, object.Header(h))
	}
	for _, c := range v.Checksums {
		e.Checksums = append(e.Checksums, object.Checksum(c))
	}
	for _, p := range v.Parts {
		e.Parts = append(e.Parts, model.Part{Number: p.Number, Size: p.Size, Sum: p.Checksum})
	}
	return e, errors.Join(checkEntry(e), checkHeaders(e), checkParts(e))
}

// attributesMax is the maximum length in bytes of the line of a Version. It fits object.PartMax parts.
const attributesMax = 2 << 20

// EncodeLine returns the line that precedes the version's content in a request or a response.
func (v Version) EncodeLine() ([]byte, error) {
	line, err := json.Marshal(v)
	return append(line, '\n'), err
}

// DecodeLine reads the result of EncodeLine from r, and returns the rest of r as the content. It rejects unknown
// attributes, which a backup or a restore would otherwise drop silently.
func DecodeLine(r io.Reader) (v Version, content io.Reader, err error) {
	limited := &io.LimitedReader{R: r, N: attributesMax}
	buffered := bufio.NewReaderSize(limited, 1<<10)
	line, err := buffered.ReadBytes('\n')
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	if err == nil {
		err = decodeStrictly(bytes.NewReader(line), &v)
	}
	if err != nil {
		return v, nil, fmt.Errorf("read the attributes of a version: %w", err)
	}
	limited.N = object.ObjectMax + 1
	return v, buffered, nil
}

func decodeStrictly(r io.Reader, out any) error {
	decoder := json.NewDecoder(r)
	decoder.DisallowUnknownFields()
	return decoder.Decode(out)
}
