package replication

import (
	"bytes"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"

	"granary/core/lib/codec"
	"granary/core/lib/kv"
	s3client "granary/core/s3/client"
	"granary/core/s3/transfer"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// upload is a multipart upload there that this node has begun. The node remembers it, so that it goes on
// after a crash.
type upload struct {
	ID      string           `cbor:"1,keyasint"`
	Version object.VersionID `cbor:"2,keyasint"` // that it copies
	To      string           `cbor:"3,keyasint"` // see bucket.CopyTo.String
}

var (
	prefixUpload = []byte("\x02copier/upload/")
	kindUpload   = codec.Register(0x81, 1, "upload of a copy")
)

// recordOf is the key of the record of an upload.
func recordOf(b bucket.BucketID, k object.Key) []byte {
	return append(append(bytes.Clone(prefixUpload), b[:]...), k...)
}

// sendParts sends an object in the parts that it has here, so that both have the same ETag.
func (c *copying) sendParts(ctx context.Context, to *there, o *object.Object, h http.Header) error {
	info := o.Info()
	key := to.to.Prefix + string(info.Key)
	up, err := c.resume(ctx, to, &info)
	if err == nil && up == nil {
		up = &transfer.Upload{}
		if up.ID, err = to.Create(ctx, key, h); err == nil {
			err = c.remember(ctx, info.Key, &upload{ID: up.ID, Version: info.Version, To: to.to.String()})
		}
	}
	if err != nil {
		return err
	}
	var off int64
	for _, p := range o.Parts() {
		if err := up.AddPart(p.Number, p.Size, func() (s3client.Part, error) {
			return c.sendPart(ctx, to, o, up.ID, p.Number, off, p.Size)
		}); err != nil {
			return err
		}
		off += p.Size
	}
	if err := up.Verify(func() (string, error) { return info.ETag, nil }); err != nil {
		return errors.Join(err, c.abort(ctx, to, info.Key, &upload{ID: up.ID, To: to.to.String()}))
	}
	if err := to.Complete(ctx, key, up.ID, nil, up.Parts); err != nil {
		return err
	}
	return c.remember(ctx, info.Key, nil)
}

// sendPart sends one part.
func (c *copying) sendPart(ctx context.Context, to *there, o *object.Object, id string, n int,
	off, size int64) (part s3client.Part, err error) {
	h := http.Header{}
	if to.summed { // so the part is read twice
		sum := md5.New()
		body, err := o.Open(ctx, off, size)
		if err == nil {
			_, err = io.Copy(sum, transfer.Throttle(ctx, c.w.job, body))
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
	key := to.to.Prefix + string(o.Info().Key)
	return to.PutPart(ctx, key, id, n, h, transfer.Throttle(ctx, c.w.job, body), size)
}

// resume returns the interrupted upload of an object version, or nil if there is none. It aborts an upload
// that was started for another version or destination.
func (c *copying) resume(ctx context.Context, to *there, info *object.Info) (*transfer.Upload, error) {
	var up *upload
	err := c.w.KV.View(func(r kv.Reader) error {
		raw := r.Get(recordOf(c.id, info.Key))
		if raw == nil {
			return nil
		}
		now, err := codec.Load[upload](raw, kindUpload)
		up = &now
		return err
	})
	if err != nil || up == nil {
		return nil, err
	}
	if up.Version != info.Version || up.To != to.to.String() {
		return nil, c.abort(ctx, to, info.Key, up)
	}
	resumed, err := transfer.Resume(ctx, &to.Bucket, to.to.Prefix+string(info.Key), up.ID)
	if err == nil && resumed == nil {
		err = c.remember(ctx, info.Key, nil)
	}
	return resumed, err
}

// abort ends an upload, and forgets it. The other side may have done so before.
func (c *copying) abort(ctx context.Context, to *there, k object.Key, up *upload) error {
	if up.To == to.to.String() {
		if err := to.Abort(ctx, to.to.Prefix+string(k), up.ID); err != nil && !s3client.Refused(err) {
			return err
		}
	}
	return c.remember(ctx, k, nil)
}

// remember replaces the record of the upload of a key; nil: there is none any more.
func (c *copying) remember(ctx context.Context, k object.Key, up *upload) error {
	return c.w.KV.Update(ctx, func(w kv.Writer) error {
		if up == nil {
			w.Delete(recordOf(c.id, k))
			return nil
		}
		raw, err := codec.Seal(kindUpload, 1, *up)
		w.Put(recordOf(c.id, k), raw)
		return err
	})
}

// abortAll ends all uploads of the bucket that this node has begun.
func (c *copying) abortAll(ctx context.Context, to *there) error {
	prefix := recordOf(c.id, "")
	var keys [][]byte
	var uploads []upload
	err := c.w.KV.View(func(r kv.Reader) (err error) {
		r.Ascend(prefix, kv.PrefixEnd(prefix), func(key, value []byte) bool {
			var up upload
			up, err = codec.Load[upload](value, kindUpload)
			keys, uploads = append(keys, bytes.Clone(key)), append(uploads, up)
			return err == nil
		})
		return err
	})
	for i := range uploads {
		if err == nil {
			err = c.abort(ctx, to, object.Key(keys[i][len(prefix):]), &uploads[i])
		}
	}
	return err
}

// CheckRecord checks a record of this package. known is false for records of other packages.
func CheckRecord(key, value []byte) (known bool, err error) {
	if !bytes.HasPrefix(key, prefixUpload) {
		return false, nil
	}
	_, err = codec.Load[upload](value, kindUpload)
	return true, err
}
