package replication

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"

	"granary/core/cluster/feature"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/rpc"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// uploadRecord is the persistent record of a multipart upload that this node has started at the destination,
// so that it can be resumed after a crash.
type uploadRecord struct {
	ID      string           `cbor:"1,keyasint"`
	Version object.VersionID `cbor:"2,keyasint"` // source version being uploaded
	To      string           `cbor:"3,keyasint"` // the destination, in its String form
	// WithMD5 is set if every part is sent with a Content-MD5 header, so that the destination stores only intact
	// parts. Otherwise the parts of a resumed upload must be verified by their ETags.
	WithMD5 bool `cbor:"4,keyasint,omitempty"`
	// EqualParts is set if the upload has the parts of splitEqually instead of those of the source.
	EqualParts bool `cbor:"5,keyasint,omitempty"`
}

// featureEqualParts enables storing uploadRecord.EqualParts.
const featureEqualParts feature.Feature = 8

var (
	prefixUpload = []byte(keyspace.ReplicationUpload)
	kindUpload   = codec.Register(0x81, 1, "replication upload")
)

// uploadRecordKey returns the metadata store key of the uploadRecord for an object key.
func uploadRecordKey(b bucket.BucketID, k object.Key) []byte {
	return append(append(bytes.Clone(prefixUpload), b[:]...), k...)
}

// decodeUploadRecord returns the zero record if raw is damaged. That matches no destination, so the record is deleted
// and the upload starts over.
func decodeUploadRecord(raw []byte) uploadRecord {
	record, _ := codec.Load[uploadRecord](raw, kindUpload)
	return record
}

// hasEqualParts reports whether every store accepts an upload with these parts.
func hasEqualParts(parts []object.PartInfo) bool {
	for i, p := range parts {
		isShortEnd := i == len(parts)-1 && p.Size < parts[0].Size
		if p.Number > s3client.EqualPartsMax || (p.Size != parts[0].Size && !isShortEnd) {
			return false
		}
	}
	return true
}

// splitEqually returns parts for an object of the given size that satisfy hasEqualParts.
func splitEqually(size int64) (parts []object.PartInfo) {
	partSize := max(16<<20, (size+s3client.EqualPartsMax-1)/s3client.EqualPartsMax)
	for off := int64(0); off == 0 || off < size; off += partSize {
		parts = append(parts, object.PartInfo{Number: len(parts) + 1, Size: min(partSize, size-off)})
	}
	return parts
}

// uploadMultipart uploads an object with the same part boundaries as the source, so that both have the same ETag,
// unless the destination refuses those.
func (br *bucketReplicator) uploadMultipart(ctx context.Context, dest *destination, o *object.Object,
	h, condition http.Header) error {
	info := o.Info()
	record, up, err := br.resumeUpload(ctx, dest, &info)
	if err == nil && up == nil {
		record = &uploadRecord{
			Version:    info.Version,
			To:         dest.target.String(),
			WithMD5:    dest.requiresMD5 || dest.Traits.OpaqueETags.Load(),
			EqualParts: dest.Traits.EqualParts.Load() && !hasEqualParts(o.Parts()),
		}
		if record.ID, err = dest.CreateUpload(ctx, dest.target.Prefix+string(info.Key), h); err == nil {
			up, err = &transfer.Upload{ID: record.ID}, br.saveUploadRecord(ctx, info.Key, record)
		}
	}
	if err != nil {
		return err
	}

	err = br.finishUpload(ctx, dest, o, record, up, condition)
	refusal, ok := errors.AsType[*s3client.Error](err)
	isRefused := ok && (refusal.Code == "InvalidPart" || refusal.Code == "InvalidArgument")
	isUnconfirmed := errors.Is(err, s3client.ErrUnconfirmed) || errors.Is(err, transfer.ErrStaleParts)
	mustSplit := isRefused && !record.EqualParts && !hasEqualParts(o.Parts())
	if !mustSplit && (record.WithMD5 || !isUnconfirmed) {
		return err
	}

	// The ETags cannot confirm the copy, so start again and let the destination check each part.
	dest.Traits.OpaqueETags.Store(true)
	if mustSplit {
		dest.Traits.EqualParts.Store(true)
	}
	dest.recordSourceVersion(h, &info)
	if err := br.abortUpload(ctx, dest, info.Key, record); err != nil {
		return err
	}
	return br.uploadMultipart(ctx, dest, o, h, condition)
}

// finishUpload sends the parts that an upload lacks, and completes it.
func (br *bucketReplicator) finishUpload(ctx context.Context, dest *destination, o *object.Object, record *uploadRecord,
	up *transfer.Upload, condition http.Header) error {
	info := o.Info()
	parts := o.Parts()
	if record.EqualParts {
		parts = splitEqually(info.Size)
	}
	var off int64
	for _, p := range parts {
		if err := up.AddPart(p.Number, p.Size, func() (s3client.Part, error) {
			return br.uploadPart(ctx, dest, o, record, p.Number, off, p.Size)
		}); err != nil {
			return err
		}
		off += p.Size
	}

	if !record.WithMD5 {
		if err := up.VerifyResumedParts(func() (string, error) { return info.ETag, nil }); err != nil {
			return err
		}
	}
	if err := dest.CompleteUpload(ctx, dest.target.Prefix+string(info.Key), up.ID, condition, up.Parts); err != nil {
		return err
	}
	return br.saveUploadRecord(ctx, info.Key, nil)
}

// uploadPart uploads part n, the size bytes at offset off, to the destination.
func (br *bucketReplicator) uploadPart(ctx context.Context, dest *destination, o *object.Object, up *uploadRecord,
	n int, off, size int64) (part s3client.Part, err error) {
	ctx = rpc.WithPriority(ctx, rpc.Background)
	h := http.Header{}
	if up.WithMD5 || dest.requiresMD5 { // computing the MD5 up front means reading the part twice
		sum := md5.New()
		body, err := o.Open(ctx, off, size)
		if err == nil {
			_, err = io.Copy(sum, transfer.Throttle(ctx, br.w.job, body))
			body.Close()
		}
		if err != nil {
			return part, err
		}
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum.Sum(nil)))
	}

	body, err := o.Open(ctx, off, size)
	if err != nil {
		return part, err
	}
	defer body.Close()
	key := dest.target.Prefix + string(o.Info().Key)
	source := &sourceReader{Reader: body}
	part, err = dest.PutPart(ctx, key, up.ID, n, h, br.w.paceBody(ctx, source), size)
	return part, source.explain(err)
}

// resumeUpload returns the interrupted upload of an object version, or nil if there is none. It aborts an upload
// that was started for another version or destination, or at a destination that gets only plain requests.
func (br *bucketReplicator) resumeUpload(ctx context.Context, dest *destination,
	info *object.Info) (up *uploadRecord, resumed *transfer.Upload, err error) {
	err = br.w.KV.View(func(r kv.Reader) error {
		raw := r.Get(uploadRecordKey(br.id, info.Key))
		if raw == nil {
			return nil
		}
		up = new(decodeUploadRecord(raw))
		return nil
	})
	if err != nil || up == nil {
		return nil, nil, err
	}

	if up.Version != info.Version || up.To != dest.target.String() || dest.plain {
		return nil, nil, br.abortUpload(ctx, dest, info.Key, up)
	}
	resumed, err = transfer.ResumeUpload(ctx, &dest.Bucket, dest.target.Prefix+string(info.Key), up.ID)
	if err == nil && resumed == nil {
		err = br.saveUploadRecord(ctx, info.Key, nil)
	}
	return up, resumed, err
}

// abortUpload aborts a multipart upload at the destination and deletes its record. The destination may
// already have discarded the upload.
func (br *bucketReplicator) abortUpload(ctx context.Context, dest *destination, k object.Key, up *uploadRecord) error {
	if up.To == dest.target.String() {
		if err := dest.AbortUpload(ctx, dest.target.Prefix+string(k), up.ID); err != nil &&
			!s3client.IsPermanentError(err) {
			return err
		}
	}
	return br.saveUploadRecord(ctx, k, nil)
}

// saveUploadRecord stores the upload record for a key, or deletes it if up is nil.
func (br *bucketReplicator) saveUploadRecord(ctx context.Context, k object.Key, up *uploadRecord) error {
	return br.w.KV.Update(ctx, func(w kv.Writer) error {
		if up == nil {
			w.Delete(uploadRecordKey(br.id, k))
			return nil
		}
		stored := *up
		if up.EqualParts && !br.w.Features.Has(featureEqualParts) {
			stored = uploadRecord{ID: up.ID, To: up.To} // it matches no version, and so is aborted instead of resumed
		}
		raw, err := codec.Seal(kindUpload, 1, stored)
		w.Put(uploadRecordKey(br.id, k), raw)
		return err
	})
}

// abortAllUploads aborts every multipart upload that this node has started for the bucket.
func (br *bucketReplicator) abortAllUploads(ctx context.Context, dest *destination) error {
	prefix := uploadRecordKey(br.id, "")
	var keys [][]byte
	var uploads []uploadRecord
	err := kv.Ascend(br.w.KV, prefix, kv.PrefixEnd(prefix), func(key, value []byte) bool {
		keys = append(keys, bytes.Clone(key))
		uploads = append(uploads, decodeUploadRecord(value))
		return true
	})
	for i := range uploads {
		if err == nil {
			err = br.abortUpload(ctx, dest, object.Key(keys[i][len(prefix):]), &uploads[i])
		}
	}
	return err
}

// CheckRecord validates an upload record in the metadata store during an offline check. known is false for
// records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.HasPrefix(key, prefixUpload) {
		return false, nil
	}
	_, err = codec.Load[uploadRecord](value, kindUpload)
	return true, err
}
