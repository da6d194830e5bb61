package s3

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"sort"
	"strings"

	"granary/core/api/s3/internal/backend"
	"granary/core/cluster/quorum"
	"granary/core/lib/hlc"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/table"
)

func (s *fakeStore) stamp() hlc.Stamp { return hlc.At(s.now()) }

func (s *fakeStore) Put(_ context.Context, in *bucket.Bucket, k object.Key, h []object.Header, size int64,
	body object.Body, opts object.WriteOptions) (object.Info, error) {
	b := in.ID
	data, sums, err := readBody(body, size)
	if err != nil {
		return object.Info{}, err
	}
	defer s.lock()()
	if s.fail != nil {
		return object.Info{}, s.fail
	}
	if err := s.allowed(b, k, opts.Condition); err != nil {
		return object.Info{}, err
	}
	o := &fakeObject{data: data, key: body.SSEC(), info: object.Info{Key: k, Stamp: s.stamp(),
		Size: int64(len(data)), Encrypted: body.SSEC() != nil,
		ETag:    sums.ETag,
		Headers: h, Checksums: sums.Checksums}}
	s.objects[b][k] = o
	return o.info, nil
}

func (s *fakeStore) PutAtFreeKey(ctx context.Context, in *bucket.Bucket, keys []object.Key, h []object.Header,
	size int64, body object.Body, opts object.WriteOptions) (object.Info, error) {
	opts.Condition = object.Condition{Absent: true}
	for _, k := range keys {
		if s.CheckCondition(ctx, in.ID, k, opts.Condition) == nil {
			return s.Put(ctx, in, k, h, size, body, opts)
		}
	}
	return object.Info{}, object.ErrPrecondition
}

// fits checks the customer's key of a request against that of the content.
func fits(have, sent *ssec.Key) error {
	switch {
	case have == nil && sent == nil:
		return nil
	case sent == nil:
		return object.ErrEncrypted
	case have == nil:
		return object.ErrNotEncrypted
	case *have != *sent:
		return object.ErrWrongKey
	}
	return nil
}

func readBody(body object.Body, size int64) ([]byte, object.BodyDigests, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, object.BodyDigests{}, fmt.Errorf("read body: %w", err)
	}
	sums, err := body.Sums()
	if err == nil && size >= 0 && int64(len(data)) != size {
		err = fmt.Errorf("%d bytes instead of %d", len(data), size)
	}
	return data, sums, err
}

func (s *fakeStore) find(b bucket.BucketID, k object.Key, version string) (*fakeObject, error) {
	if s.fail != nil {
		return nil, s.fail
	}
	if o := s.versions[version]; o != nil {
		return o, nil
	} else if version != "" {
		return nil, object.ErrNoSuchVersion
	}
	o := s.objects[b][k]
	if o == nil {
		return nil, fmt.Errorf("object %q: %w", k, object.ErrNoSuchKey)
	}
	return o, nil
}

func (s *fakeStore) Get(_ context.Context, b bucket.BucketID, k object.Key, o object.GetOptions) (backend.Object,
	error) {
	defer s.lock()()
	s.gets = append(s.gets, o)
	f, err := s.find(b, k, o.Version)
	if err != nil {
		return nil, err
	}
	return &fakeReader{fakeObject: f, s: s}, fits(f.key, o.SSEC)
}

type fakeReader struct {
	*fakeObject
	s *fakeStore
}

func (r *fakeReader) Info() object.Info { return r.info }

func (r *fakeReader) Close() {}

func (r *fakeReader) Parts() []object.PartInfo {
	if len(r.parts) == 0 {
		return []object.PartInfo{{Number: 1, Size: r.info.Size, Checksums: r.info.Checksums}}
	}
	return r.parts
}

func (r *fakeReader) Open(_ context.Context, off, n int64) (io.ReadCloser, error) {
	if r.s.failAll {
		return nil, fmt.Errorf("block 0: %w", quorum.ErrUnavailable)
	}
	content := io.Reader(bytes.NewReader(r.data[off : off+n]))
	if r.s.failAt > 0 && off+n > r.s.failAt {
		content = io.MultiReader(bytes.NewReader(r.data[off:r.s.failAt]), failingReader{})
	}
	return io.NopCloser(struct{ io.Reader }{content}), nil
}

// content reads what is copied.
func (s *fakeStore) content(data []byte) io.Reader {
	if s.failAll {
		return failingReader{}
	}
	return bytes.NewReader(data)
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, quorum.ErrUnavailable }

func (s *fakeStore) Head(_ context.Context, b bucket.BucketID, k object.Key, version string) (object.Info, error) {
	defer s.lock()()
	if s.headed != nil {
		defer s.headed()
	}
	o, err := s.find(b, k, version)
	if err != nil {
		return object.Info{}, err
	}
	return o.info, nil
}

func (s *fakeStore) CheckCondition(_ context.Context, b bucket.BucketID, k object.Key, c object.Condition) error {
	defer s.lock()()
	return s.allowed(b, k, c)
}

// allowed judges the condition of a write.
func (s *fakeStore) allowed(b bucket.BucketID, k object.Key, c object.Condition) error {
	if !c.IsSet() {
		return nil
	}
	etag := ""
	if o := s.objects[b][k]; o != nil {
		etag = o.info.ETag
	}
	return c.Check(k, etag)
}

func (s *fakeStore) remove(b bucket.BucketID, k object.Key, c object.Condition) error {
	defer s.lock()()
	if s.fail != nil {
		return s.fail
	}
	if err := s.allowed(b, k, c); err != nil {
		return err
	}
	delete(s.objects[b], k)
	return nil
}

func (s *fakeStore) Remove(_ context.Context, in *bucket.Bucket, all []object.RemoveRequest) []object.RemoveResult {
	b := in.ID
	done := make([]object.RemoveResult, len(all))
	for i, r := range all {
		if r.Version == "" {
			done[i].Err = s.remove(b, r.Key, r.Condition)
		} else {
			done[i].Err = object.ErrNoSuchVersion
		}
	}
	return done
}

func (s *fakeStore) SetRetention(_ context.Context, _ bucket.BucketID, _ object.Key, version string,
	_ object.LockState, _ bool) error {
	return s.refuseLockChange(version)
}

func (s *fakeStore) SetLegalHold(_ context.Context, _ bucket.BucketID, _ object.Key, version string, _ bool) error {
	return s.refuseLockChange(version)
}

func (s *fakeStore) refuseLockChange(version string) error {
	defer s.lock()()
	if version != "" && s.versions[version] == nil {
		return object.ErrNoSuchVersion
	}
	return object.ErrLocked
}

// ListVersions shows each object as its null version.
func (s *fakeStore) ListVersions(ctx context.Context, b bucket.BucketID, q object.VersionsQuery) (
	page object.VersionsPage, err error) {
	if q.Max == 0 {
		return page, nil
	}
	found, err := s.List(ctx, b, object.ListQuery{Prefix: q.Prefix, Delimiter: q.Delimiter, Max: q.Max,
		After: q.KeyMarker})
	for _, e := range found.Entries {
		page.Versions = append(page.Versions,
			object.VersionEntry{ListEntry: e, Version: object.NullVersion, Latest: true})
	}
	page.Prefixes, page.Truncated, page.NextKey = found.Prefixes, found.Truncated, found.NextKey
	if n := len(page.Versions); found.Truncated && n > 0 && string(page.Versions[n-1].Key) == found.NextKey {
		page.NextVersion = object.NullVersion
	}
	return page, err
}

func (s *fakeStore) List(_ context.Context, b bucket.BucketID, q object.ListQuery) (object.ListPage, error) {
	defer s.lock()()
	if s.fail != nil {
		return object.ListPage{}, s.fail
	}
	after := q.After
	if q.Token != "" {
		raw, err := hex.DecodeString(q.Token)
		if err != nil {
			return object.ListPage{}, object.ErrBadToken
		}
		after = string(raw)
	}
	var keys []string
	for k := range s.objects[b] {
		keys = append(keys, string(k))
	}
	sort.Strings(keys)
	var p object.ListPage
	more := fold(keys, q.Prefix, q.Delimiter, after, q.Max, func(k string) {
		o := s.objects[b][object.Key(k)]
		e := object.ListEntry{Key: o.info.Key, Size: o.info.Size, ETag: o.info.ETag, Modified: o.info.Modified(),
			Class: object.StorageClassOf(o.info.Headers)}
		if len(o.info.Checksums) > 0 {
			e.Checksum, e.ChecksumType = o.info.Checksums[0].Algo, o.info.Checksums[0].Type
		}
		p.Entries, p.NextKey = append(p.Entries, e), k
	}, func(prefix string) { p.Prefixes, p.NextKey = append(p.Prefixes, prefix), prefix })
	if p.Truncated = more; more {
		p.NextToken = hex.EncodeToString([]byte(p.NextKey))
	} else {
		p.NextKey = ""
	}
	return p, nil
}

// fold lists keys with common prefixes: what is listed is greater than after.
func fold(keys []string, prefix, delimiter, after string, most int, key, common func(string)) (more bool) {
	last, n := "", 0
	for _, k := range keys {
		rest, ok := strings.CutPrefix(k, prefix)
		if !ok {
			continue
		}
		group := ""
		if i := strings.Index(rest, delimiter); delimiter != "" && i >= 0 {
			group = prefix + rest[:i+len(delimiter)]
		}
		if group == "" && k <= after || group != "" && (group <= after || group == last) {
			continue
		}
		if n++; n > most {
			return true
		}
		if group != "" {
			last = group
			common(group)
		} else {
			key(k)
		}
	}
	return false
}

func (s *fakeStore) Copy(_ context.Context, in *bucket.Bucket, k object.Key, src object.CopySource,
	h *[]object.Header, opts object.WriteOptions) (object.Info, error) {
	b := in.ID
	defer s.lock()()
	from, err := s.find(src.Bucket, src.Key, src.Version)
	if err != nil {
		return object.Info{}, err
	}
	if err := fits(from.key, src.SSEC); err != nil {
		return object.Info{}, err
	}
	if err := src.Check(from.info); err != nil {
		return object.Info{}, err
	}
	if err := s.allowed(b, k, opts.Condition); err != nil {
		return object.Info{}, err
	}
	o := &fakeObject{data: from.data, info: from.info}
	o.info.Key, o.info.Stamp = k, s.stamp()
	if h != nil {
		o.info.Headers = *h
	}
	if src.Body != nil {
		body := src.Body(s.content(o.data))
		_, sums, err := readBody(body, -1)
		if err != nil {
			return object.Info{}, err
		}
		o.info.ETag, o.info.Checksums = sums.ETag, sums.Checksums
		o.key, o.info.Encrypted = body.SSEC(), body.SSEC() != nil
	} else if o.info.Checksums, err = src.Sums(o.info, (&fakeReader{fakeObject: from}).Parts()); err != nil {
		return object.Info{}, err
	}
	s.objects[b][k] = o
	return o.info, nil
}

func (s *fakeStore) WithOptions(table.ReadOptions) backend.Objects { return s }

// Move is tested with the real store, in sim/world.
func (s *fakeStore) Move(context.Context, *bucket.Bucket, object.MoveRequest) (object.Info, error) {
	return object.Info{}, object.ErrConflict
}
