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
	"granary/core/rt/outbound"
	s3client "granary/core/s3/client"
)

// Codec kinds of the values that this package stores.
var (
	kindAddress = codec.Register(0x90, 1, "mail address")
	kindProfile = codec.Register(0x91, 1, "mail user")
	kindUsage   = codec.Register(0x92, 1, "mail usage")
	kindLastGC  = codec.Register(0x93, 1, "mail GC time")
	kindRow     = codec.Register(0x94, 1, "mailbox row")
	kindPointer = codec.Register(0x95, 1, "mailbox checkpoint")
	kindPurged  = codec.Register(0x98, 1, "mail purge marks")
)

// bucketClient provides K2V and S3 access to one bucket: either the address directory or a user's bucket.
type bucketClient struct {
	*server
	name string
	k2v  client.Client
	s3   s3client.Bucket
}

func (s *server) newBucket(name string) *bucketClient {
	b := &bucketClient{server: s, name: name, k2v: s.config.K2V, s3: s.config.S3}
	b.k2v.Bucket, b.s3.Name = name, name
	b.k2v.UseReserve = true // see DESIGN.md, "A full store"
	return b
}

// withoutReserve returns a client whose writes a full store refuses. It is for the items of new messages.
func (b *bucketClient) withoutReserve() *bucketClient {
	plain := *b
	plain.k2v.UseReserve = false
	return &plain
}

// bulkK2V returns a client for large transfers, whose requests time out only if they make no progress. Writes to a live
// account must not use it, because staleWriteWindow relies on their fixed timeout.
func (b *bucketClient) bulkK2V(stallTimeout time.Duration) *client.Client {
	c := b.k2v
	c.HTTP = outbound.WithStallTimeout(b.env, c.HTTP, stallTimeout)
	return &c
}

// itemSearch returns a K2V search for a single item. It includes tombstones, because overwriting a deleted
// item requires its causality token.
func itemSearch(pk, sk string) client.Search {
	return client.Search{PK: pk, Start: sk, SingleItem: true, Tombstones: true}
}

// readBatch runs K2V searches against a read quorum and returns the items of each. It follows pagination when
// a response is truncated.
func (b *bucketClient) readBatch(ctx context.Context, searches ...client.Search) ([][]client.Item, error) {
	found, err := b.bulkK2V(requestTimeout).ReadBatch(ctx, searches)
	if err == nil && len(found) != len(searches) {
		err = fmt.Errorf("K2V returned %d results for %d searches", len(found), len(searches))
	}
	if err != nil {
		return nil, err
	}

	items := make([][]client.Item, len(found))
	for i, f := range found {
		items[i] = f.Items
		if rest := searches[i]; f.More && (rest.Limit == 0 || len(f.Items) < rest.Limit) {
			rest.Start, rest.Limit = f.NextStart, max(0, rest.Limit-len(f.Items))
			more, err := b.readBatch(ctx, rest)
			if err != nil {
				return nil, err
			}
			items[i] = append(items[i], more[0]...)
		}
	}
	return items, nil
}

// readImmutable returns the values of write-once items, or nil for an item without a value. Any replica that
// has such a value is authoritative, so it reads from the nearest replica first and uses a quorum read only
// for the items missing there.
func (b *bucketClient) readImmutable(ctx context.Context, searches []client.Search) ([][]byte, error) {
	values := make([][]byte, len(searches))
	for _, nearest := range []bool{true, false} {
		var missing []client.Search
		var indexes []int
		for i, s := range searches {
			s.Nearest = nearest
			if values[i] == nil {
				missing, indexes = append(missing, s), append(indexes, i)
			}
		}

		if len(missing) == 0 {
			break
		}
		found, err := b.readBatch(ctx, missing...)
		if err != nil {
			return nil, err
		}

		for n, i := range indexes {
			values[i] = firstLiveValue(found[n]...)
		}
	}
	return values, nil
}

func isTombstone(v client.Value) bool { return v == nil }

// firstLiveValue returns the first value in items that is not a tombstone, or nil if there is none.
func firstLiveValue(items ...client.Item) []byte {
	for _, item := range items {
		for _, v := range item.Values {
			if v != nil {
				return v
			}
		}
	}
	return nil
}

// causalityTokenOf returns the causality token from the result of an itemSearch. It is empty if no item was found.
func causalityTokenOf(items []client.Item) client.CausalityToken {
	if len(items) == 0 {
		return ""
	}
	return items[0].Token
}

// decodeUnencrypted decodes an unencrypted stored value. A nil value decodes to the zero T.
func decodeUnencrypted[T any](value []byte, kind codec.Kind) (v T, err error) {
	if value != nil {
		if v, err = codec.Load[T](value, kind); errors.Is(err, codec.ErrCorrupt) {
			err = fmt.Errorf("%w: %w", ErrDamaged, err)
		} else if err != nil {
			err = fmt.Errorf("%w: %w", ErrUnsupported, err)
		}
	}
	return v, err
}

// readUnencrypted returns an item's decoded value and its causality token. An absent value is the zero T.
func readUnencrypted[T any](ctx context.Context, b *bucketClient, pk, sk string, kind codec.Kind) (v T,
	token client.CausalityToken, err error) {
	found, err := b.readBatch(ctx, itemSearch(pk, sk))
	if err != nil {
		return v, "", err
	}
	v, err = decodeUnencrypted[T](firstLiveValue(found[0]...), kind)
	return v, causalityTokenOf(found[0]), err
}

// insertItem writes a K2V value that supersedes the values covered by the causality token.
func (b *bucketClient) insertItem(ctx context.Context, pk, sk string, token client.CausalityToken,
	v []byte) (client.CausalityToken, error) {
	ctx, cancel := b.env.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return b.k2v.Insert(ctx, pk, sk, token, v)
}

// errConflict means that a concurrent write from another server won, and this write had no effect.
var errConflict = errors.New("write conflict with another server")

// compareAndSwap writes a K2V value only if the item is unchanged since token was read. An empty token
// requires that the item have no value.
//
// Errors: errConflict.
func (b *bucketClient) compareAndSwap(ctx context.Context, pk, sk string, token client.CausalityToken,
	v []byte) (client.CausalityToken, error) {
	ctx, cancel := b.env.WithTimeout(ctx, requestTimeout)
	defer cancel()
	token, err := b.k2v.InsertIf(ctx, pk, sk, client.Condition{
		Absent:  token == "",
		Token:   token,
		Request: hex.EncodeToString(b.env.Secret(16)),
	}, v)
	if errors.Is(err, client.ErrPrecondition) || hasErrorCode(err, "ConditionalRequestConflict") {
		return "", errConflict
	}
	return token, err
}

// replaceIfUnchanged is like compareAndSwap, but never creates the item, or writes it again after its deletion.
//
// Errors: errConflict, also for the empty token that a write returns if it has met a concurrent one.
func (b *bucketClient) replaceIfUnchanged(ctx context.Context, pk, sk string, token client.CausalityToken,
	v []byte) (client.CausalityToken, error) {
	if token == "" {
		return "", errConflict
	}
	token, err := b.compareAndSwap(ctx, pk, sk, token, v)
	if errors.Is(err, client.ErrNoSuchItem) {
		return "", errConflict
	}
	return token, err
}

// retryOnConflict calls f, with backoff, until it returns something other than errConflict or the attempts
// are exhausted.
func (s *server) retryOnConflict(ctx context.Context, f func(attempt int) error) error {
	for attempt := 0; ; attempt++ {
		began := s.env.Now()
		if err := f(attempt); !errors.Is(err, errConflict) {
			return err
		}
		if err := s.backOff(ctx, attempt, s.env.Now()-began); err != nil {
			return err
		}
	}
}

// updateItem performs an atomic read-modify-write of a K2V item. change receives the current value and may be
// called more than once. As its argument or result, nil means that the item has no value.
func (b *bucketClient) updateItem(ctx context.Context, pk, sk string, change func([]byte) ([]byte, error)) error {
	return b.retryOnConflict(ctx, func(int) error {
		found, err := b.readBatch(ctx, itemSearch(pk, sk))
		if err != nil {
			return err
		}
		old, token := firstLiveValue(found[0]...), causalityTokenOf(found[0])
		value, err := change(old)
		if err != nil {
			return err
		}
		if bytes.Equal(value, old) {
			return nil
		}
		if old == nil {
			token = ""
		}
		_, err = b.compareAndSwap(ctx, pk, sk, token, value)
		return err
	})
}

// insertAll writes K2V items in batches. It is not atomic.
func (b *bucketClient) insertAll(ctx context.Context, list []client.BatchWrite) error {
	for part := range slices.Chunk(list, b.env.BatchLimit("mail: writes per request", 1000)) {
		request, cancel := b.env.WithTimeout(ctx, requestTimeout)
		err := b.k2v.InsertBatch(request, part)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

// hasErrorCode reports whether err is a K2V or S3 error response with the given error code.
func hasErrorCode(err error, code string) bool {
	k2v, s3 := new(client.Error), new(s3client.Error)
	return (errors.As(err, &k2v) && k2v.Code == code) || (errors.As(err, &s3) && s3.Code == code)
}

func isNoSuchBucket(err error) bool { return hasErrorCode(err, "NoSuchBucket") }

// isContentLost reports whether err means that the store has lost the content of an object.
func isContentLost(err error) bool {
	return hasErrorCode(err, "BlockLost") || hasErrorCode(err, "DataLost")
}

func (b *bucketClient) putObject(ctx context.Context, key string, content []byte) error {
	_, err := b.s3.Put(ctx, key, nil, bytes.NewReader(content), int64(len(content)))
	return err
}

// getObjectRange returns n bytes of an S3 object, starting at offset.
func (b *bucketClient) getObjectRange(ctx context.Context, key string, offset, n int64) ([]byte, error) {
	content := make([]byte, n)
	return content, b.s3.GetRange(ctx, &s3client.Version{Key: key}, offset, n, func(r io.Reader) error {
		_, err := io.ReadFull(r, content)
		return err
	})
}

// getImmutableRange is like getObjectRange for an object that is written only once. It reads from the nearest replica,
// and from a quorum if that fails for any reason. Success does not show that the object still exists.
func (b *bucketClient) getImmutableRange(ctx context.Context, key string, offset, n int64) ([]byte, error) {
	reader := *b
	reader.s3.Consistency = "eventual"
	if content, err := reader.getObjectRange(ctx, key, offset, n); err == nil {
		return content, nil
	}
	reader.s3.Consistency = "read-after-write"
	return reader.getObjectRange(ctx, key, offset, n)
}

// eachObjectOlderThan calls f concurrently for each object under prefix that was last modified before the given time.
func (b *bucketClient) eachObjectOlderThan(ctx context.Context, prefix string, before time.Time,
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
		marker = page.NextKey
		if err != nil {
			return err
		}
		if marker == "" {
			return nil
		}
	}
}

func (b *bucketClient) deleteObject(ctx context.Context, key string) error {
	return b.s3.Delete(ctx, key, "")
}
