package s3

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

func (s *fakeStore) CreateUpload(_ context.Context, b bucket.BucketID, k object.Key, h []object.Header,
	algo, typ string, key *ssec.Key, opts object.UploadOptions) (object.UploadID, error) {
	defer s.lock()()
	s.seq++
	var id object.UploadID
	binary.BigEndian.PutUint64(id[8:], s.seq)
	s.uploads[id] = &fakeUpload{bucket: b, headers: h, parts: map[int]*fakePart{}, key: key,
		info: object.UploadInfo{Key: k, ID: id, Initiated: s.now(), Algo: algo, Type: typ,
			Class: object.StorageClassOf(h), Encrypted: key != nil, Request: opts.Request}}
	return id, s.fail
}

func (s *fakeStore) upload(b bucket.BucketID, k object.Key, u object.UploadID) (*fakeUpload, error) {
	if s.fail != nil {
		return nil, s.fail
	}
	up := s.uploads[u]
	if up == nil || up.bucket != b || up.info.Key != k {
		return nil, object.ErrNoSuchUpload
	}
	return up, nil
}

func (s *fakeStore) HeadUpload(_ context.Context, b bucket.BucketID, k object.Key,
	u object.UploadID) (object.UploadInfo, error) {
	defer s.lock()()
	up, err := s.upload(b, k, u)
	if err != nil {
		return object.UploadInfo{}, err
	}
	return up.info, nil
}

func (s *fakeStore) PutPart(_ context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int, size int64,
	body object.Body, _ object.PartOptions) (object.PartInfo, error) {
	data, sums, err := readBody(body, size)
	if err != nil {
		return object.PartInfo{}, err
	}
	return s.addPart(b, k, u, n, data, body.SSEC(), sums)
}

func (s *fakeStore) addPart(b bucket.BucketID, k object.Key, u object.UploadID, n int, data []byte,
	key *ssec.Key, sums object.BodyDigests) (object.PartInfo, error) {
	defer s.lock()()
	up, err := s.upload(b, k, u)
	if err != nil {
		return object.PartInfo{}, err
	}
	if err := fits(up.key, key); errors.Is(err, object.ErrWrongKey) {
		return object.PartInfo{}, object.ErrUploadKey
	} else if err != nil {
		return object.PartInfo{}, err
	}
	p := &fakePart{data: data, info: object.PartInfo{Number: n, Size: int64(len(data)), ETag: sums.ETag,
		Modified: s.now(), Checksums: sums.PartChecksums(up.info.Algo, up.info.Type)}}
	up.parts[n] = p
	return p.info, nil
}

func (s *fakeStore) CopyPart(ctx context.Context, b bucket.BucketID, k object.Key, u object.UploadID, n int,
	src object.CopySource, _ object.PartOptions) (object.PartInfo, error) {
	unlock := s.lock()
	from, err := s.find(src.Bucket, src.Key, src.Version)
	unlock()
	if err != nil {
		return object.PartInfo{}, err
	}
	if err := fits(from.key, src.SSEC); err != nil {
		return object.PartInfo{}, err
	}
	if err := src.Check(from.info); err != nil {
		return object.PartInfo{}, err
	}
	data := from.data
	if src.End > 0 {
		data = data[src.Start:src.End]
	}
	body := src.Body(s.content(data))
	_, sums, err := readBody(body, -1)
	if err != nil {
		return object.PartInfo{}, err
	}
	return s.addPart(b, k, u, n, data, body.SSEC(), sums)
}

func (s *fakeStore) CompleteUpload(_ context.Context, in *bucket.Bucket, k object.Key, u object.UploadID,
	o object.CompleteOptions) (object.Info, error) {
	b := in.ID
	defer s.lock()()
	up, err := s.upload(b, k, u)
	if err == nil {
		err = s.allowed(b, k, o.Condition)
	}
	if err != nil {
		return object.Info{}, err
	}
	obj := &fakeObject{key: up.key, info: object.Info{Key: k, Stamp: s.stamp(), Headers: up.headers,
		Parts: len(o.Parts), Encrypted: up.key != nil}}
	last := 0
	var infos []object.PartInfo
	for i, ref := range o.Parts {
		p := up.parts[ref.Number]
		switch {
		case ref.Number <= last:
			return object.Info{}, object.ErrPartOrder
		case p == nil || p.info.ETag != ref.ETag:
			return object.Info{}, fmt.Errorf("part %d: %w", ref.Number, object.ErrInvalidPart)
		case p.info.Size < object.PartSizeMin && i < len(o.Parts)-1:
			return object.Info{}, fmt.Errorf("part %d: %w", ref.Number, object.ErrPartTooSmall)
		}
		last = ref.Number
		infos = append(infos, p.info)
		obj.data = append(obj.data, p.data...)
		obj.parts = append(obj.parts, p.info)
	}
	sums, err := o.Combine(up.info, infos)
	if err != nil {
		return object.Info{}, err
	}
	obj.info.Size, obj.info.ETag, obj.info.Checksums = int64(len(obj.data)), sums.ETag, sums.Checksums
	if o.Size >= 0 && o.Size != obj.info.Size {
		return object.Info{}, object.ErrDeclaredSize
	}
	s.objects[b][k] = obj
	delete(s.uploads, u)
	return obj.info, nil
}

func (s *fakeStore) AbortUpload(_ context.Context, b bucket.BucketID, k object.Key, u object.UploadID) error {
	defer s.lock()()
	if _, err := s.upload(b, k, u); err != nil {
		return err
	}
	delete(s.uploads, u)
	return nil
}

func (s *fakeStore) ListParts(_ context.Context, b bucket.BucketID, k object.Key, u object.UploadID,
	after, most int) (parts []object.PartInfo, truncated bool, _ object.UploadInfo, err error) {
	defer s.lock()()
	up, err := s.upload(b, k, u)
	if err != nil {
		return nil, false, object.UploadInfo{}, err
	}
	for n, p := range up.parts {
		if n > after {
			parts = append(parts, p.info)
		}
	}
	slices.SortFunc(parts, func(a, b object.PartInfo) int { return a.Number - b.Number })
	if len(parts) > most {
		parts, truncated = parts[:most], true
	}
	return parts, truncated, up.info, nil
}

func (s *fakeStore) ListUploads(_ context.Context, b bucket.BucketID, prefix, delimiter, keyMarker,
	uploadMarker string, most int) (p object.UploadsPage, err error) {
	defer s.lock()()
	var all []object.UploadInfo
	for _, up := range s.uploads {
		k := string(up.info.Key)
		if up.bucket == b && (k > keyMarker || k == keyMarker && uploadMarker != "" &&
			up.info.ID.String() > uploadMarker) {
			all = append(all, up.info)
		}
	}
	slices.SortFunc(all, func(a, b object.UploadInfo) int {
		return cmp.Or(cmp.Compare(a.Key, b.Key), cmp.Compare(a.ID.String(), b.ID.String()))
	})
	keys := make([]string, len(all))
	for i := range all {
		keys[i] = string(all[i].Key)
	}
	next := 0
	p.Truncated = fold(keys, prefix, delimiter, "", most, func(k string) {
		for string(all[next].Key) != k || len(p.Uploads) > 0 &&
			all[next].ID == p.Uploads[len(p.Uploads)-1].ID {
			next++
		}
		p.Uploads = append(p.Uploads, all[next])
		p.NextKey, p.NextUpload = k, all[next].ID.String()
	}, func(prefix string) { p.Prefixes, p.NextKey, p.NextUpload = append(p.Prefixes, prefix), prefix, "" })
	return p, s.fail
}
