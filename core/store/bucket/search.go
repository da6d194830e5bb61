package bucket

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"granary/core/lib/kv"
	"granary/core/s3/policy"
	"granary/core/store/identity"
	"granary/core/store/table/merkle"
	"granary/core/store/table/replica"
)

// SearchQuery is a filter for listing buckets. Empty fields match every bucket.
type SearchQuery struct {
	In     Set
	From   string         // lowest name to return
	Prefix string         // prefix of the name
	Text   string         // substring of the name
	Key    identity.KeyID // access key that must have a grant or be named in the policy
	Limit  int            // maximum number of results
}

// Search returns the matching buckets from this node's copy, sorted by name.
//
// Cost: proportional to the result. Text also reads the names that do not match, and a query with both In and Key
// reads the whole set.
func (s *Store) Search(q SearchQuery) ([]Bucket, error) {
	if q.Key != "" && q.In == (Set{}) {
		q.In = withPrincipal(string(q.Key))
	}
	return s.readRanges([]nameRange{{set: q.In}}, q, func(b *Bucket) bool {
		_, granted := b.Grant(q.Key)
		return q.Key == "" || granted || b.Policy.NamesAccessKey(string(q.Key))
	})
}

// LocalBuckets returns all buckets in this node's copy, sorted by name. Periodic work, and requests whose answer
// does not cover every bucket, must use Search instead.
func (s *Store) LocalBuckets() ([]Bucket, error) { return s.Search(SearchQuery{}) }

// CountBuckets returns the size of a set in this node's copy.
//
// Cost: one read for the set of all buckets and for OwnedBy, and otherwise one per bucket of the set.
func (s *Store) CountBuckets(in Set) (n int, err error) {
	err = s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		n = in.readCount(r.Records())
		return nil
	})
	return n, err
}

// Page selects a part of a list of buckets. The zero Page selects all of it.
type Page struct {
	From   string // lowest name to return
	Prefix string // prefix of the name
	Limit  int    // maximum number of results
}

// BucketsVisibleTo returns a page of the buckets that a caller can see, sorted by name; see Bucket.IsVisibleTo.
//
// Errors: *quorum.Error.
// Cost: no round trip while this node holds its lease. It reads the buckets of the page, and those that match a
// resource of the caller's identity policies up to its first wildcard.
func (s *Store) BucketsVisibleTo(ctx context.Context, c *identity.Caller, p Page) ([]Bucket, error) {
	return s.searchByCaller(ctx, c, p, func(b *Bucket) bool { return b.IsVisibleTo(c) })
}

// searchByCaller returns a page of the buckets that keep accepts, among those that name a caller or that match
// identity.Caller.BucketPatterns.
func (s *Store) searchByCaller(ctx context.Context, c *identity.Caller, p Page,
	keep func(*Bucket) bool) ([]Bucket, error) {
	if err := s.tables.AwaitLease(ctx); err != nil {
		return nil, fmt.Errorf("list of buckets: %w", err)
	}
	var r policy.Request
	c.Identify("", &r)
	ranges := []nameRange{{set: withPrincipal(r.Key)}}
	for _, id := range r.Aliases {
		ranges = append(ranges, nameRange{set: withPrincipal(id)})
	}
	for _, pattern := range c.BucketPatterns(&r) {
		prefix, wildcard := strings.CutSuffix(pattern, "*")
		ranges = append(ranges, nameRange{prefix: prefix, exact: !wildcard})
	}
	return s.readRanges(ranges, SearchQuery{From: p.From, Prefix: p.Prefix, Limit: p.Limit}, keep)
}

// nameRange is a cursor over the names in a set that begin with prefix or, if exact is set, are equal to it.
type nameRange struct {
	set    Set
	prefix string
	exact  bool
	name   string // current position; empty before the first seek and at the end
}

// seek moves to the first name at or after from that matches q.Prefix and q.Text.
func (n *nameRange) seek(r kv.Reader, from string, q *SearchQuery) {
	n.name = ""
	start, end := n.set.entryKey(max(from, n.prefix, q.Prefix)), kv.PrefixEnd(n.set.entryKey(""))
	r.Ascend(start, end, func(key, _ []byte) bool {
		_, name := parseIndexEntry(key)
		if !strings.HasPrefix(name, n.prefix) || !strings.HasPrefix(name, q.Prefix) || (n.exact && name != n.prefix) {
			return false
		}
		if strings.Contains(name, q.Text) {
			n.name = name
		}
		return n.name == ""
	})
}

// readRanges merges the ranges, and returns the buckets that keep accepts. It ignores q.In and q.Key.
func (s *Store) readRanges(ranges []nameRange, q SearchQuery, keep func(*Bucket) bool) (found []Bucket, err error) {
	err = s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
		for name, from := "", q.From; q.Limit == 0 || len(found) < q.Limit; from = name + "\x00" {
			// Several ranges may have the bucket that was just read, and all of them must move past it.
			for i := range ranges {
				if ranges[i].name == name {
					ranges[i].seek(r.Records(), from, &q)
				}
			}
			ranges = slices.DeleteFunc(ranges, func(n nameRange) bool { return n.name == "" })
			if len(ranges) == 0 {
				break
			}

			name = slices.MinFunc(ranges, func(a, b nameRange) int { return strings.Compare(a.name, b.name) }).name
			row, _, err := s.rows.buckets.Get(r, []byte(name))
			if err != nil {
				return err
			}
			if b, live := s.toBucket(row, name); live && keep(&b) {
				found = append(found, b)
			}
		}
		return nil
	})
	return found, err
}

// IDs yields the IDs of the buckets in this node's copy in ascending order, starting at from. It ends after an
// error. No transaction is open while the caller's loop body runs.
func (s *Store) IDs(from BucketID) iter.Seq2[BucketID, error] {
	return func(yield func(BucketID, error) bool) {
		start, end := WithID(from).entryKey(""), Set{kind: setID + 1}.entryKey("")
		for {
			var next Set
			err := s.tables.Store.ViewLocal(replica.GlobalPK(), func(r *replica.Reader) error {
				r.Records().Ascend(start, end, func(key, _ []byte) bool {
					next, _ = parseIndexEntry(key)
					return false
				})
				return nil
			})
			if err != nil {
				yield(BucketID{}, err)
			}
			if err != nil || next.kind != setID || !yield(next.argument, nil) {
				return
			}
			start = kv.PrefixEnd(next.entryKey(""))
		}
	}
}

// BucketsWithFeeds returns the buckets in this node's copy that need a change feed or have one. The two differ
// while a change of the settings is incomplete. The result may also include buckets that are being deleted.
func (s *Store) BucketsWithFeeds() ([]Bucket, error) {
	found, err := s.Search(SearchQuery{In: WithDestinations()})
	if err != nil {
		return nil, err
	}
	known := map[BucketID]bool{}
	for i := range found {
		known[found[i].ID] = true
	}
	active, err := s.rows.writeLocks.FlaggedRows(s.tables.Store)
	for i := 0; i < len(active) && err == nil; i++ {
		if id := BucketID(active[i].Sort); !known[id] {
			var more []Bucket
			more, err = s.Search(SearchQuery{In: WithID(id)})
			found = append(found, more...)
		}
	}
	return found, err
}

// SettingsDigest returns a digest of the settings and consumers of all buckets in this node's copy.
//
// Cost: two reads.
func (s *Store) SettingsDigest() (d merkle.Digest, err error) {
	err = s.tables.Store.KV().View(func(r kv.Reader) error {
		d = s.tables.Store.GlobalTableDigest(r,
			replica.Bucket).Add(s.tables.Store.GlobalTableDigest(r, replica.WriteLock))
		return nil
	})
	return d, err
}
