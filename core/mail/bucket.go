package mail

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/lib/codec"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

// The kinds of stored values.
var (
	kindAddress = codec.Register(0x90, 1, "mail address")
	kindProfile = codec.Register(0x91, 1, "mail user")
	kindUsage   = codec.Register(0x92, 1, "mail usage")
	kindSwept   = codec.Register(0x93, 1, "time of a mail sweep")
	kindRow     = codec.Register(0x94, 1, "row of a mailbox")
	kindPointer = codec.Register(0x95, 1, "checkpoint of a mailbox")
)

// bucket is the items and objects of the directory, or of a user.
type bucket struct {
	*server
	name string
	k2v  client.Client
	s3   s3client.Bucket
}

func (s *server) bucket(name string) *bucket {
	b := &bucket{server: s, name: name, k2v: s.config.K2V, s3: s.config.S3}
	b.k2v.Bucket, b.s3.Name = name, name
	return b
}

// single is the search for one item. It also finds a deleted one, for its token.
func single(pk, sk string) client.Search {
	return client.Search{PK: pk, Start: sk, SingleItem: true, Tombstones: true}
}

// search returns the items of each search, from a read quorum. It reads on where an answer is cut.
func (b *bucket) search(ctx context.Context, searches ...client.Search) ([][]client.Item, error) {
	request, cancel := b.env.WithTimeout(ctx, requestMax)
	defer cancel()
	found, err := b.k2v.ReadBatch(request, searches)
	if err == nil && len(found) != len(searches) {
		err = fmt.Errorf("%d answers to %d searches", len(found), len(searches))
	}
	if err != nil {
		return nil, err
	}
	items := make([][]client.Item, len(found))
	for i, f := range found {
		items[i] = f.Items
		if rest := searches[i]; f.More && (rest.Limit == 0 || len(f.Items) < rest.Limit) {
			rest.Start, rest.Limit = f.NextStart, max(0, rest.Limit-len(f.Items))
			more, err := b.search(ctx, rest)
			if err != nil {
				return nil, err
			}
			items[i] = append(items[i], more[0]...)
		}
	}
	return items, nil
}

// immutable returns the values of single items that are written once; nil for one that has none. Any replica
// that has such a value is right. So it asks the nearest, and a quorum only for the items that this lacks.
func (b *bucket) immutable(ctx context.Context, searches []client.Search) ([][]byte, error) {
	values := make([][]byte, len(searches))
	for _, nearest := range []bool{true, false} {
		var open []client.Search
		var at []int
		for i, s := range searches {
			if s.Nearest = nearest; values[i] == nil {
				open, at = append(open, s), append(at, i)
			}
		}
		if len(open) == 0 {
			break
		}
		found, err := b.search(ctx, open...)
		if err != nil {
			return nil, err
		}
		for n, i := range at {
			values[i] = valueOf(found[n]...)
		}
	}
	return values, nil
}

// valueOf returns the first value of some items that is no deletion; nil if there is none.
func valueOf(items ...client.Item) []byte {
	for _, item := range items {
		for _, v := range item.Values {
			if v != nil {
				return v
			}
		}
	}
	return nil
}

// tokenOf returns the token of what a single search found.
func tokenOf(items []client.Item) client.Token {
	if len(items) == 0 {
		return ""
	}
	return items[0].Token
}

// load decodes a value that is not encrypted; nil gives the zero value.
func load[T any](value []byte, kind codec.Kind) (v T, err error) {
	if value != nil {
		if v, err = codec.Load[T](value, kind); err != nil {
			err = fmt.Errorf("%w: %w", ErrDamaged, err)
		}
	}
	return v, err
}

// insert writes a value in place of those that a token covers.
func (b *bucket) insert(ctx context.Context, pk, sk string, token client.Token, v []byte) (client.Token,
	error) {
	ctx, cancel := b.env.WithTimeout(ctx, requestMax)
	defer cancel()
	return b.k2v.Insert(ctx, pk, sk, token, v)
}

// errCollision means that another server has written first, and this write changed nothing.
var errCollision = errors.New("another server was faster")

// swap writes a value if the item is still as a token saw it; if it has no value, for an empty token.
//
// Errors: errCollision.
func (b *bucket) swap(ctx context.Context, pk, sk string, token client.Token, v []byte) (client.Token,
	error) {
	ctx, cancel := b.env.WithTimeout(ctx, requestMax)
	defer cancel()
	token, err := b.k2v.InsertIf(ctx, pk, sk, client.Condition{Absent: token == "", Token: token,
		Request: hex.EncodeToString(b.env.Secret(16))}, v)
	if errors.Is(err, client.ErrPrecondition) || hasCode(err, "ConditionalRequestConflict") {
		return "", errCollision
	}
	return token, err
}

// retry calls f until it does not collide with another server.
func (s *server) retry(ctx context.Context, f func(attempt int) error) error {
	for attempt := 0; ; attempt++ {
		began := s.env.Now()
		if err := f(attempt); !errors.Is(err, errCollision) {
			return err
		}
		if err := s.backOff(ctx, attempt, s.env.Now()-began); err != nil {
			return err
		}
	}
}

// update replaces the value of an item atomically. change gets the present one, and may be called again. nil
// is no value, for both.
func (b *bucket) update(ctx context.Context, pk, sk string, change func([]byte) ([]byte, error)) error {
	return b.retry(ctx, func(int) error {
		found, err := b.search(ctx, single(pk, sk))
		if err != nil {
			return err
		}
		old, token := valueOf(found[0]...), tokenOf(found[0])
		value, err := change(old)
		if err != nil || bytes.Equal(value, old) {
			return err
		}
		if old == nil {
			token = ""
		}
		_, err = b.swap(ctx, pk, sk, token, value)
		return err
	})
}

// insertAll writes items, not atomically.
func (b *bucket) insertAll(ctx context.Context, list []client.Insertion) error {
	for part := range slices.Chunk(list, 1000) {
		request, cancel := b.env.WithTimeout(ctx, requestMax)
		err := b.k2v.InsertBatch(request, part)
		if cancel(); err != nil {
			return err
		}
	}
	return nil
}

// hasCode reports whether K2V or S3 refused a request with a code.
func hasCode(err error, code string) bool {
	k2v, s3 := new(client.Error), new(s3client.Error)
	return errors.As(err, &k2v) && k2v.Code == code || errors.As(err, &s3) && s3.Code == code
}

func noBucket(err error) bool { return hasCode(err, "NoSuchBucket") }

func (b *bucket) put(ctx context.Context, key string, content []byte) error {
	_, err := b.s3.Put(ctx, key, nil, bytes.NewReader(content), int64(len(content)))
	return err
}

// get returns n bytes of an object, from an offset on.
func (b *bucket) get(ctx context.Context, key string, offset, n int64) ([]byte, error) {
	content := make([]byte, n)
	return content, b.s3.Get(ctx, &s3client.Version{Key: key}, offset, n, func(r io.Reader) error {
		_, err := io.ReadFull(r, content)
		return err
	})
}

// eachObject calls f for the objects with a prefix that were stored before a time, several at once.
func (b *bucket) eachObject(ctx context.Context, prefix string, before time.Time,
	f func(ctx context.Context, key string) error) error {
	for marker := ""; ; {
		page, err := b.s3.List(ctx, prefix, marker)
		if err != nil {
			return err
		}
		err = rt.Each(ctx, b.env, "mail objects", 16, len(page.Versions),
			func(ctx context.Context, i int) error {
				if v := page.Versions[i]; v.LastModified.Before(before) {
					return f(ctx, v.Key)
				}
				return nil
			})
		if marker = page.NextKey; err != nil || marker == "" {
			return err
		}
	}
}

func (b *bucket) deleteObject(ctx context.Context, key string) error {
	return b.s3.Delete(ctx, key, "")
}
