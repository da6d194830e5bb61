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

var errParts = errors.New("parts from before a restart cannot be compared: all are sent again")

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
	up, sent, err := c.resume(ctx, to, &info)
	if err == nil && up == nil {
		up = &upload{Version: info.Version, To: to.to.String()}
		if up.ID, err = to.Create(ctx, key, h); err == nil {
			err = c.remember(ctx, info.Key, up)
		}
	}
	if err != nil {
		return err
	}
	var parts []s3client.Part
	off, resumed := int64(0), len(sent) > 0
	for _, p := range o.Parts() {
		part, ok := sent[p.Number]
		if !ok || part.Size != p.Size {
			if part, err = c.sendPart(ctx, to, o, up.ID, p.Number, off, p.Size); err != nil {
				return err
			}
		}
		parts, off = append(parts, part), off+p.Size
	}
	if resumed && s3client.ETagOf(parts) != info.ETag {
		return errors.Join(errParts, c.abort(ctx, to, info.Key, up))
	}
	if err := to.Complete(ctx, key, up.ID, nil, parts); err != nil {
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
		body, err := c.open(ctx, o, off, size)
		if err == nil {
			_, err = io.Copy(sum, body)
			body.Close()
		}
		if err != nil {
			return part, err
		}
		h.Set("Content-Md5", base64.StdEncoding.EncodeToString(sum.Sum(nil)))
	}
	body, err := c.open(ctx, o, off, size)
	if err != nil {
		return part, err
	}
	defer body.Close()
	return to.PutPart(ctx, to.to.Prefix+string(o.Info().Key), id, n, h, body, size)
}

// resume returns the upload of a version that was begun, with its parts by number; nil: there is none. It
// ends that of another version.
func (c *copying) resume(ctx context.Context, to *there, info *object.Info) (up *upload,
	sent map[int]s3client.Part, err error) {
	err = c.w.KV.View(func(r kv.Reader) error {
		raw := r.Get(recordOf(c.id, info.Key))
		if raw == nil {
			return nil
		}
		now, err := codec.Load[upload](raw, kindUpload)
		up = &now
		return err
	})
	if err != nil || up == nil {
		return nil, nil, err
	}
	if up.Version != info.Version || up.To != to.to.String() {
		return nil, nil, c.abort(ctx, to, info.Key, up)
	}
	sent = map[int]s3client.Part{}
	for last := 0; ; {
		page, err := to.Parts(ctx, to.to.Prefix+string(info.Key), up.ID, last)
		if s3client.Absent(err) {
			return nil, nil, c.remember(ctx, info.Key, nil)
		}
		if err != nil || len(page) == 0 {
			return up, sent, err
		}
		for _, p := range page {
			sent[p.PartNumber], last = p, p.PartNumber
		}
	}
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
