package object

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"granary/core/s3/lifecycle"
	"granary/core/s3/tagging"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table"
	"granary/core/store/table/replica"
	"granary/sim/testtier"
)

// TestRandomHistories compares a sequence of random requests with a list of versions, while the replicas diverge as far
// as quorums allow. Every request misses a replica, some are interrupted and repeated, and anti-entropy copies only
// single rows. The simulator rarely gets there, because its replicas repair each other within seconds.
func TestRandomHistories(t *testing.T) {
	for seed := range uint64(testtier.Repetitions(50, 1500)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			h := &history{
				c:        newClusterOf(t, seed, 0, flat(), quick()),
				rand:     rand.New(rand.NewPCG(seed, 0)),
				bucket:   bucket.Bucket{ID: testBucket},
				versions: map[Key][]expectedVersion{},
			}

			// A conditional write that starts from an outdated replica may not learn its outcome.
			if err := h.run(seed%30 == 0); err != nil && !errors.Is(err, table.ErrOverwritten) {
				t.Error(err)
			}
			if t.Failed() {
				t.Log(strings.Join(h.log, "\n"))
			}
		})
	}
}

// expectedVersion is a version that a history must have left. An unversioned object has the name of the null version.
type expectedVersion struct {
	name string
	// data is empty for a delete marker. Its first eight bytes are unique to the upload, and serve as the ETag.
	data string
	tags string
	old  bool // its date is before the periods of all lifecycle rules
}

// history sends random requests for two keys, one at a time, and tracks their expected effect.
type history struct {
	c        *testCluster
	rand     *rand.Rand
	bucket   bucket.Bucket
	versions map[Key][]expectedVersion // newest first
	// completions repeats the requests that have completed uploads.
	completions []storeRequest
	log         []string
}

type storeRequest = func(context.Context, *Store) error

var historyKeys = []Key{"k", "other"}

// run plays the history and checks its result. With collect, it checks that again after anti-entropy and garbage
// collection.
func (h *history) run(collect bool) error {
	steps := []func(Key) error{h.put, h.put, h.upload, h.repeatCompletion, h.deleteKey, h.deleteVersion,
		h.deleteVersion, h.tag, h.tag, h.copyVersion, h.move, h.restore, h.expire, h.expire, h.syncRow, h.syncRow,
		h.changeVersioning, h.changeVersioning, h.checkKey}
	for range 10 + h.rand.IntN(30) {
		k := historyKeys[h.rand.IntN(5)/4]
		if err := steps[h.rand.IntN(len(steps))](k); err != nil {
			return err
		}
	}
	if err := errors.Join(h.checkKey("k"), h.checkKey("other"), h.checkListing(false)); err != nil || !collect {
		return err
	}

	h.c.startAll()
	h.c.settle()
	h.c.clean()
	h.c.checkContentRows()
	return errors.Join(h.checkKey("k"), h.checkKey("other"), h.checkListing(true))
}

func (h *history) randomNode() *testNode { return h.c.nodes[h.rand.IntN(len(h.c.nodes))] }

// send runs a request on a random node, which cannot reach the rows of a random replica.
func (h *history) send(name string, request storeRequest) error {
	return h.sendWith(requestFault{from: h.randomNode(), to: h.randomNode().Name[:1]}, name, request)
}

func (h *history) sendWith(fault requestFault, name string, request storeRequest) error {
	fault.method = "table."
	h.c.faults = nil
	h.c.inject(fault)
	err := fault.from.do(request)
	h.c.Run(4 * roundTrip) // the background steps of the request miss the replica too
	h.c.faults = nil
	h.log = append(h.log, fmt.Sprintf("%s at %s, without %s from message %d: %.60v", name, fault.from.Name, fault.to,
		fault.first, err))
	return err
}

// sendTwice is like send, but may first let the request fail: after a random number of messages, its node reaches only
// its own replica. It then repeats the request on that node, which finds what the first attempt has left.
func (h *history) sendTwice(name string, request storeRequest) error {
	if h.rand.IntN(2) == 0 {
		return h.send(name, request)
	}
	n, others := h.randomCoordinator()
	restore := n.tables.StoreLocallyFirstForTest()
	_ = h.sendWith(requestFault{from: n, to: others, first: 1 + h.rand.IntN(4)}, name, request)
	restore()
	return h.sendWith(requestFault{from: n, to: string(others[h.rand.IntN(2)])}, name, request)
}

// randomCoordinator returns a random node, and the first letters of the others' names.
func (h *history) randomCoordinator() (n *testNode, others string) {
	n = h.randomNode()
	return n, strings.Replace("abc", n.Name[:1], "", 1)
}

// add records a write of a key.
func (h *history) add(k Key, v expectedVersion) {
	if h.bucket.Versioning != bucket.Versioned {
		v.name = NullVersion
		h.drop(k, NullVersion)
	}
	if v.data != "" || h.bucket.Versioning != bucket.Unversioned {
		h.versions[k] = slices.Insert(h.versions[k], 0, v)
	}
}

func (h *history) drop(k Key, name string) {
	h.versions[k] = slices.DeleteFunc(h.versions[k], func(v expectedVersion) bool { return v.name == name })
}

// current returns the newest version of a key, which has no data if the key does not exist.
func (h *history) current(k Key) expectedVersion {
	if len(h.versions[k]) == 0 {
		return expectedVersion{}
	}
	return h.versions[k][0]
}

// randomVersion returns a version of a key, or nil if there is none that a request could name.
func (h *history) randomVersion(k Key) *expectedVersion {
	if len(h.versions[k]) == 0 || h.bucket.Versioning == bucket.Unversioned {
		return nil
	}
	return &h.versions[k][h.rand.IntN(min(len(h.versions[k]), 3))]
}

// newVersion returns a version with new content, and the options with which to write it.
func (h *history) newVersion(k Key) (v expectedVersion, o WriteOptions) {
	v.data, v.old = fmt.Sprintf("%08d", len(h.log)), h.rand.IntN(4) > 0
	if v.old {
		o.Modified = h.c.nodes[0].Env.Wall().Add(-100 * 24 * time.Hour).Unix()
	}
	if now := h.current(k); h.rand.IntN(3) == 0 {
		o.Condition = Condition{Absent: now.data == "", ETag: now.data[:min(8, len(now.data))]}
	}
	return v, o
}

func (h *history) put(k Key) error {
	v, options := h.newVersion(k)
	if h.rand.IntN(4) == 0 {
		v.data += strings.Repeat(".", InlineMax)
	}
	return h.send(fmt.Sprint("put ", k, " ", options.Condition.IsSet()), func(ctx context.Context, s *Store) error {
		body := etagBody{strings.NewReader(v.data), v.data[:8]}
		info, err := s.Put(ctx, &h.bucket, k, nil, int64(len(v.data)), body, options)
		v.name = info.VersionName
		h.add(k, v)
		return err
	})
}

// upload completes a multipart upload with the part that ListParts shows, whether or not that was acknowledged.
func (h *history) upload(k Key) error {
	v, options := h.newVersion(k)
	u := &uploadTest{c: h.c, k: k}
	err := h.send("create upload of "+string(k), func(ctx context.Context, s *Store) (err error) {
		u.id, err = s.Uploads().CreateUpload(ctx, testBucket, k, nil, "", "", nil,
			UploadOptions{Modified: options.Modified})
		return err
	})
	if err != nil {
		return err
	}

	n, others := h.randomCoordinator()
	restore := n.tables.StoreLocallyFirstForTest()
	_ = h.sendWith(requestFault{from: n, to: others[h.rand.IntN(2):], first: h.rand.IntN(3)}, "upload part",
		func(ctx context.Context, s *Store) error {
			_, err := u.part(ctx, s, 1, []byte(v.data))
			return err
		})
	restore()

	complete := func(ctx context.Context, s *Store) (Info, error) {
		return s.Uploads().CompleteUpload(ctx, &h.bucket, k, u.id,
			CompleteOptions{
				Size:      -1,
				Condition: options.Condition,
				Parts:     []PartRef{{Number: 1, ETag: tagOf([]byte(v.data))}},
				Combine:   func(UploadInfo, []PartInfo) (BodyDigests, error) { return BodyDigests{ETag: v.data}, nil },
			})
	}
	err = h.sendTwice(fmt.Sprint("complete ", options.Condition.IsSet()), func(ctx context.Context, s *Store) error {
		info, err := complete(ctx, s)
		v.name = info.VersionName
		return err
	})
	if errors.Is(err, ErrInvalidPart) {
		return nil
	}
	h.add(k, v)
	h.completions = append(h.completions, func(ctx context.Context, s *Store) error {
		_, err := complete(ctx, s)
		return err
	})
	return err
}

// repeatCompletion repeats a request that has succeeded earlier, which must have no effect.
func (h *history) repeatCompletion(Key) error {
	if len(h.completions) > 0 {
		i := h.rand.IntN(len(h.completions))
		_ = h.send(fmt.Sprint("repeat completion ", i), h.completions[i])
	}
	return nil
}

func (h *history) deleteKey(k Key) error {
	v, options := h.newVersion(k)
	r := RemoveRequest{Key: k, Modified: options.Modified, Condition: Condition{ETag: options.Condition.ETag}}
	return h.send(fmt.Sprint("delete ", k, " ", r.Condition.IsSet()), func(ctx context.Context, s *Store) error {
		result := s.Remove(ctx, &h.bucket, []RemoveRequest{r})[0]
		h.add(k, expectedVersion{name: result.Version, old: v.old})
		return result.Err
	})
}

func (h *history) deleteVersion(k Key) error {
	v := h.randomVersion(k)
	if v == nil {
		return nil
	}
	name := v.name
	h.drop(k, name)
	return h.sendTwice(fmt.Sprint("delete ", k, " ", name), removing(k, name))
}

// tag sets or removes the tag that expires a current version.
func (h *history) tag(k Key) error {
	if h.current(k).data == "" {
		return nil
	}
	v, name := &h.versions[k][0], ""
	if other := h.randomVersion(k); other != nil && other.data != "" && h.rand.IntN(2) == 0 {
		v, name = other, other.name
	}
	v.tags = map[string]string{"": "expire=yes"}[v.tags]
	return h.sendTwice(fmt.Sprint("tag ", k, " ", name, " ", v.tags), func(ctx context.Context, s *Store) error {
		_, err := s.SetTags(ctx, &h.bucket, k, name, v.tags)
		return err
	})
}

func (h *history) copyVersion(k Key) error {
	v := h.randomVersion(k)
	if v == nil || v.data == "" {
		return nil
	}
	to := historyKeys[h.rand.IntN(len(historyKeys))]
	source := CopySource{Bucket: testBucket, Key: k, Version: v.name, Check: func(Info) error { return nil }}
	return h.send(fmt.Sprint("copy ", k, " ", v.name, " to ", to), func(ctx context.Context, s *Store) error {
		info, err := s.Copier().Copy(ctx, &h.bucket, to, source, nil, WriteOptions{})
		h.add(to, expectedVersion{name: info.VersionName, data: v.data, tags: v.tags})
		return err
	})
}

// move renames an object. If the bucket is versioned, it does so as in a place with a trash.
func (h *history) move(k Key) error {
	v, to := h.current(k), historyKeys[1-slices.Index(historyKeys, k)]
	if v.data == "" || h.bucket.Versioning == bucket.Suspended {
		return nil
	}
	b := h.bucket
	b.Trash = b.Versioning == bucket.Versioned
	m := MoveRequest{FromBucket: &b, From: k, To: to, Prepare: func(i Info) ([]Header, error) { return i.Headers, nil }}
	if h.current(to).data != "" {
		m.Condition.ETag = "*"
	}
	return h.send(fmt.Sprint("move ", k), func(ctx context.Context, s *Store) error {
		info, err := s.Copier().Move(ctx, &b, m)
		h.add(to, expectedVersion{name: info.VersionName, data: v.data, tags: v.tags})
		h.drop(k, v.name)
		return errors.Join(err, h.addCurrent(ctx, s, k, expectedVersion{}))
	})
}

// addCurrent is like add, for a write whose response has no version ID.
func (h *history) addCurrent(ctx context.Context, s *Store, k Key, v expectedVersion) error {
	current, err := s.readCurrentVersion(ctx, testBucket, k)
	v.name = current.S3VersionID()
	h.add(k, v)
	return err
}

func (h *history) restore(k Key) error {
	v, now := h.randomVersion(k), h.current(k)
	if v == nil || v.data == "" || v.data == now.data || h.bucket.Versioning != bucket.Versioned {
		return nil
	}
	name, copied := v.name, expectedVersion{data: v.data, tags: v.tags}
	return h.send(fmt.Sprint("restore ", k, " ", name), func(ctx context.Context, s *Store) error {
		h.drop(k, name)
		return errors.Join(s.Copier().MoveToFront(ctx, &h.bucket, k, name, true), h.addCurrent(ctx, s, k, copied))
	})
}

// expire applies lifecycle rules to a key at one replica. That may overlook versions that are due, so the history reads
// which of these have expired. Any other deletion fails a later check.
func (h *history) expire(k Key) error {
	b := h.bucket
	kept := h.rand.IntN(3)
	before := slices.Clone(h.versions[k])
	all := lifecycle.Filter{Prefix: string(k)}
	tagged := lifecycle.Filter{Prefix: string(k), Tags: tagging.Set{{Key: "expire", Value: "yes"}}}
	b.Lifecycle = lifecycle.Rules{{Filter: all, NoncurrentDays: 30, NoncurrentKept: kept, Markers: true},
		{Filter: tagged, Days: 30}}
	return h.send(fmt.Sprint("expire ", k, " except ", kept), func(ctx context.Context, s *Store) error {
		if _, err := nodeOf(s).expirer.ExpirePage(ctx, &b, s.env.Wall(), nil); err != nil {
			return err
		}
		for i, v := range before {
			if (i > kept && before[i-1].old) || (len(before) == 1 && v.data == "") {
				if _, err := s.Head(ctx, testBucket, k, v.name); errors.Is(err, ErrNoSuchVersion) {
					h.drop(k, v.name)
				}
			}
		}
		if now := h.current(k); now.old && now.tags != "" {
			if _, err := s.Head(ctx, testBucket, k, ""); errors.Is(err, ErrNoSuchKey) {
				return h.addCurrent(ctx, s, k, expectedVersion{})
			}
		}
		return nil
	})
}

// syncRow copies the object row of a key or one of its version rows, with its content, from one replica to another.
func (h *history) syncRow(k Key) error {
	from := h.randomNode()
	to := h.randomNode()
	v := h.randomVersion(k)
	of, sort := from.store.rows.Objects, []byte(k)
	if v != nil && h.rand.IntN(2) == 0 {
		of = from.store.rows.Versions
		sort, _ = model.VersionSortKey(k, v.name)
	}
	h.log = append(h.log, fmt.Sprintf("copy row %q from %s to %s", sort, from.Name, to.Name))

	var rows []replica.Row
	take := func(row replica.Row) {
		row.Sort, row.Value = bytes.Clone(row.Sort), bytes.Clone(row.Value)
		rows = append(rows, row)
	}
	err := from.do(func(_ context.Context, s *Store) error {
		return s.tables.Store.ViewLocal(model.PartitionKeyOf(testBucket), func(r *replica.Reader) error {
			row, found, err := of.GetRow(r, sort)
			if !found || err != nil {
				return err
			}
			take(row)
			state, err := of.Decode(row.Value)
			_, contentErr := s.rows.ForEachContentRow(r, []byte(k), state.Winner, take)
			return errors.Join(err, contentErr)
		})
	})
	to.deliverRows(replica.AntiEntropy, rows)
	return err
}

func (h *history) changeVersioning(Key) error {
	h.bucket.Versioning = []bucket.Versioning{bucket.Versioned, bucket.Versioned, bucket.Suspended}[h.rand.IntN(3)]
	h.c.Run(time.Millisecond) // two changes at the same time would tie
	h.c.setVersioning(h.bucket.Versioning)
	h.log = append(h.log, fmt.Sprint("versioning ", h.bucket.Versioning))
	return nil
}

// checkKey reads the current object of a key and all its versions.
func (h *history) checkKey(k Key) error {
	now := h.current(k)
	now.name = ""
	return h.send("read "+string(k), func(ctx context.Context, s *Store) error {
		for _, want := range append([]expectedVersion{now}, h.versions[k]...) {
			got, err := readExpectedVersion(ctx, s, k, want.name)
			if err != nil || got.data != want.data || got.tags != want.tags {
				return fmt.Errorf("version %q of %s is %.8q with tags %q, want %.8q with %q: %w", want.name, k,
					got.data, got.tags, want.data, want.tags, err)
			}
		}
		return nil
	})
}

// readExpectedVersion reads the content and the tags of a version, which are empty for a delete marker or missing key.
func readExpectedVersion(ctx context.Context, s *Store, k Key, name string) (v expectedVersion, err error) {
	o, err := s.Get(ctx, testBucket, k, GetOptions{Version: name})
	if errors.Is(err, ErrNoSuchKey) || errors.Is(err, ErrDeleteMarker) {
		return v, nil
	} else if err != nil {
		return v, err
	}
	defer o.Close()
	data, err := readRange(ctx, o, 0, o.Info().Size)
	return expectedVersion{data: string(data), tags: TaggingOf(o.Info().Headers)}, err
}

// checkListing checks that no other versions exist. It ignores null versions unless the replicas agree, and reads them
// by their ID instead.
func (h *history) checkListing(agree bool) error {
	return h.send("list", func(ctx context.Context, s *Store) error {
		var got, want []string
		page, err := s.Lister().ListVersions(ctx, testBucket, VersionsQuery{Max: PageMax})
		for _, v := range page.Versions {
			got = append(got, v.Version)
		}
		for _, k := range historyKeys {
			for _, v := range h.versions[k] {
				want = append(want, v.name)
			}
			isNull := func(v expectedVersion) bool { return v.name == NullVersion }
			_, err := s.Head(ctx, testBucket, k, NullVersion)
			if err == nil && !slices.ContainsFunc(h.versions[k], isNull) {
				return fmt.Errorf("%s has a null version", k)
			}
		}
		if !agree {
			isNull := func(name string) bool { return name == NullVersion }
			got, want = slices.DeleteFunc(got, isNull), slices.DeleteFunc(want, isNull)
		}
		if err == nil && !slices.Equal(got, want) {
			return fmt.Errorf("the versions are %q, want %q", got, want)
		}
		return err
	})
}
