package driver

import (
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"granary/sim/model"
	"granary/sim/model/checker"
	"granary/sim/model/generator"
)

// bucket is what the clients remember about a bucket name.
type bucket struct {
	name string
	keys []*key // in the order of their first use

	partitions []*partition // of K2V
	// place is set if the bucket was first created as a place, and awaitsTrash if Verify waits for its trash to expire.
	place, awaitsTrash bool
}

// key is what the clients have seen of a key. The lists end with the latest.
type key struct {
	name    string
	ids     []string
	etags   []string
	uploads []*upload
}

type upload struct {
	id    string
	parts []model.Part // the latest acknowledged upload of each part, by number
}

func (d *Driver) bucket(name string) *bucket {
	i := slices.IndexFunc(d.buckets, func(b *bucket) bool { return b.name == name })
	if i < 0 {
		i, d.buckets = len(d.buckets), append(d.buckets, &bucket{name: name})
	}
	return d.buckets[i]
}

func (b *bucket) key(name string) *key {
	i := slices.IndexFunc(b.keys, func(k *key) bool { return k.name == name })
	if i < 0 {
		i, b.keys = len(b.keys), append(b.keys, &key{name: name})
	}
	return b.keys[i]
}

// byRank returns the latest element for rank 1, and so on, or the oldest if there are too few.
func byRank[T any](list []T, rank int) (v T, ok bool) {
	if len(list) == 0 {
		return v, false
	}
	return list[max(0, len(list)-rank)], true
}

// moveToEnd makes v the latest element, unless it is empty.
func moveToEnd(list []string, v string) []string {
	if v == "" {
		return list
	}
	return append(slices.DeleteFunc(list, func(o string) bool { return o == v }), v)
}

// learn remembers the version IDs, ETags, uploads and parts in a response.
func (d *Driver) learn(op *checker.Operation) {
	if !op.Succeeded() || op.Key == "" {
		return
	}
	k, v := d.bucket(op.Bucket).key(op.Key), op.Response.Version
	switch op.Kind {
	case model.CreateUpload:
		k.uploads = append(k.uploads, &upload{id: v.ID})
	case model.UploadPart, model.UploadPartCopy:
		u := k.uploads[slices.IndexFunc(k.uploads, func(u *upload) bool { return u.id == op.Upload })]
		u.parts = slices.DeleteFunc(u.parts, func(p model.Part) bool { return p.Number == op.Part })
		u.parts = append(u.parts, model.Part{Upload: u.id, Number: op.Part, Content: d.describePart(v.ETag)})
		slices.SortFunc(u.parts, func(a, b model.Part) int { return a.Number - b.Number })
	default:
		k.ids, k.etags = moveToEnd(k.ids, v.ID), moveToEnd(k.etags, v.ETag)
		for _, v := range slices.Backward(op.Response.Versions) {
			k.ids, k.etags = moveToEnd(k.ids, v.ID), moveToEnd(k.etags, v.ETag)
		}
	}
}

// resolve turns a step into a request. It fails if the step needs an upload or a part that does not exist.
func (d *Driver) resolve(s generator.Step) (r model.Request, ok bool) {
	r = model.Request{
		Kind:        s.Kind,
		Bucket:      s.Bucket,
		Key:         s.Key,
		Source:      s.Source,
		Tags:        s.Tags,
		Lock:        s.Lock,
		Bypass:      s.Bypass,
		IfNoneMatch: s.Match == generator.IfAbsent,
		Settings:    s.Settings,
	}
	if s.Key == "" {
		return r, true
	}
	b := d.bucket(s.Bucket)
	target := b.key(s.Key)
	source := target
	if s.Source != "" {
		source = b.key(s.Source)
	}

	if s.Version != 0 {
		r.VersionID = model.Null
		if id, ok := byRank(source.ids, max(s.Version, 1)); ok && s.Version != generator.NullVersion {
			r.VersionID = id
		}
	}
	if s.Match > 0 {
		if r.IfMatch, ok = byRank(target.etags, s.Match); !ok {
			r.IfMatch = hashOf([]byte("never written"))
		}
	}
	if s.Lock.Until%model.Day != 0 {
		r.Lock.Until = (d.now() + s.Lock.Until).Truncate(time.Second)
	}
	if s.Kind == model.PutObject || s.Kind == model.UploadPart {
		r.Content = d.register(seed{{s.ID, s.Size}})
	}
	if s.Upload == 0 {
		return r, true
	}

	u, ok := byRank(target.uploads, s.Upload)
	if !ok || (s.Kind == model.CompleteUpload && len(u.parts) == 0) {
		return r, false
	}
	r.Upload = u.id
	switch s.Kind {
	case model.UploadPart, model.UploadPartCopy:
		r.Part = s.Part
	case model.CompleteUpload:
		r.Parts = slices.Clone(u.parts[:min(s.Part, len(u.parts))])
		r.Content = d.join(r.Parts)
	}
	return r, true
}

// seed describes content as a sequence of pseudorandom pieces.
type seed []piece

type piece struct{ step, size int }

func (s seed) bytes() (all []byte) {
	for _, p := range s {
		var key [32]byte
		binary.LittleEndian.PutUint64(key[:], uint64(p.step))
		data := make([]byte, p.size)
		rand.NewChaCha8(key).Read(data) // never fails
		all = append(all, data...)
	}
	return all
}

func hashOf(data []byte) string {
	sum := md5.Sum(data)
	return hex.EncodeToString(sum[:])
}

// register describes content that a request will write.
func (d *Driver) register(s seed) model.Content {
	data := s.bytes()
	sum := hashOf(data)
	d.contents[sum] = s
	return model.Content{ETag: sum, MD5: sum, Size: len(data)}
}

// describePart returns the content of a part with the given ETag.
func (d *Driver) describePart(etag string) model.Content {
	c := model.Content{ETag: etag, MD5: etag}
	for _, p := range d.contents[etag] {
		c.Size += p.size
	}
	return c
}

// join describes the object that consists of some parts. As in Amazon S3, its ETag is the MD5 of theirs.
func (d *Driver) join(parts []model.Part) model.Content {
	var whole seed
	var sums []byte
	for _, p := range parts {
		whole = append(whole, d.contents[p.MD5]...)
		sums, _ = hex.AppendDecode(sums, []byte(p.MD5)) // the checker reports a part with a malformed ETag
	}
	c := d.register(whole)
	c.ETag = fmt.Sprint(hashOf(sums), "-", len(parts))
	return c
}
