package bucket

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"granary/core/cluster/paxos"
	"granary/core/cluster/quorum"
	"granary/core/lib/crdt"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/rt"
	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// confirmRate is how many negative answers of one kind are confirmed a second, for all requests that have
// proved no identity: those with an unknown key, and CORS preflight requests. One address gets half; all
// requests for files count as one address.
const confirmRate = 40

// Objects is what the deletion of a bucket needs of its content.
type Objects interface {
	// Empty reports whether a read quorum knows of no complete object and no item in the bucket.
	Empty(context.Context, BucketID) (bool, error)
	// AbortUploads aborts all uploads in progress in the bucket, which is locked.
	AbortUploads(context.Context, BucketID) error
}

// Config has the parts of a Store. All fields are needed.
type Config struct {
	Env       rt.Env // its wall clock decides when keys and tokens end
	Tables    *table.Tables
	Rows      *Rows
	Registers *paxos.Registers
	Clock     *hlc.Clock
	Group     *rt.Group // of the node
	Objects   Objects
}

// Store is one node's view of buckets, keys and grants. Safe for concurrent use.
type Store struct {
	env        rt.Env
	tables     *table.Tables
	rows       *Rows
	registers  *paxos.Registers
	clock      *hlc.Clock
	group      *rt.Group
	limiter    *limit.Limiter
	policies   *policies
	objects    Objects
	writeLocks map[BucketID]lockedBucket // locked ones that the last sweep found
	running    running
	buckets    *decoded[bucketRow]
	keys       *decoded[keyRow]
}

// New returns the node's bucket store.
func New(c Config) *Store {
	tables, rows := c.Tables, c.Rows
	s := &Store{env: c.Env, tables: tables, rows: rows, registers: c.Registers, clock: c.Clock,
		buckets: newDecoded[bucketRow](c.Env), keys: newDecoded[keyRow](c.Env),
		running: running{lock: c.Env.NewLock()}, group: c.Group, objects: c.Objects,
		limiter:  limit.NewLimiter(c.Env, confirmRate, time.Second),
		policies: &policies{lock: c.Env.NewLock(), parsed: map[policyText]*policy.Policy{}}}
	tables.RegisterFetch("bucket", func(r *replica.Reader, name []byte) ([]replica.Row, error) {
		return one(rows.buckets.GetRow(r, name))
	})
	tables.RegisterFetch("key", func(r *replica.Reader, id []byte) ([]replica.Row, error) {
		return one(rows.keys.GetRow(r, id))
	})
	tables.RegisterFetch("file", func(r *replica.Reader, name []byte) ([]replica.Row, error) {
		return one(rows.files.GetRow(r, name))
	})
	return s
}

func one(row replica.Row, ok bool, err error) ([]replica.Row, error) {
	if !ok || err != nil {
		return nil, err
	}
	return []replica.Row{row}, nil
}

// local reads this node's copy of a row.
func local[T any](s *Store, t *replica.Table[T], sort string) (v T, err error) {
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		v, _, err = t.Get(r, []byte(sort))
		return err
	})
	return v, err
}

// decoded remembers the decoded rows that every request needs. An entry is valid while the row has the same
// bytes.
type decoded[T any] struct {
	lock rt.Locker
	rows map[string]decodedRow[T]
}

type decodedRow[T any] struct {
	value []byte
	row   T // never changed
}

// decodedMax bounds the entries of a decoded.
const decodedMax = 256

func newDecoded[T any](env rt.Env) *decoded[T] {
	return &decoded[T]{lock: env.NewLock(), rows: map[string]decodedRow[T]{}}
}

// local is the function local, for callers that only read the row.
func (d *decoded[T]) local(s *Store, t *replica.Table[T], sort string) (v T, err error) {
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		row, ok, err := t.GetRow(r, []byte(sort))
		if !ok || err != nil {
			return err
		}
		d.lock.Lock()
		defer d.lock.Unlock()
		known, ok := d.rows[sort]
		if !ok || !bytes.Equal(known.value, row.Value) {
			if known.row, err = t.Decode(row.Value); err != nil {
				return err
			}
			if len(d.rows) == decodedMax {
				clear(d.rows)
			}
			known.value = bytes.Clone(row.Value)
			d.rows[sort] = known
		}
		v = known.row
		return nil
	})
	return v, err
}

// stamped is a row that knows its newest timestamp.
type stamped interface{ stamp() hlc.Stamp }

// readQuorum reads a row from a quorum of the voters.
func readQuorum[T any](ctx context.Context, s *Store, t *replica.Table[T], fetch, sort string) (v T,
	err error) {
	f, err := s.tables.FetchGlobal(ctx, fetch, []byte(sort), fmt.Sprintf("%s %q", fetch, sort))
	if err != nil {
		return v, err
	}
	defer f.Close()
	v, _, err = table.Joined(f, t, []byte(sort))
	return v, err
}

// readForChange is readQuorum for a row that is to be changed. stamp is later than all timestamps in the row,
// so that the change wins, whatever the clocks.
func readForChange[T stamped](ctx context.Context, s *Store, t *replica.Table[T], fetch, sort string) (v T,
	stamp hlc.Stamp, err error) {
	if v, err = readQuorum(ctx, s, t, fetch, sort); err == nil {
		stamp, err = s.clock.After(ctx, v.stamp())
	}
	return v, stamp, err
}

// readBucketForChange is readForChange for an existing bucket, whose row may not have reached a quorum yet.
func (s *Store) readBucketForChange(ctx context.Context, name string) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := readForChange(ctx, s, s.rows.buckets, "bucket", name)
	if _, ok := row.bucket(name, s.policies); ok || err != nil {
		return row, stamp, err
	}
	decided, err := s.decided(ctx, name)
	if err != nil {
		return row, stamp, err
	}
	row = row.Join(decided.row())
	if _, ok := row.bucket(name, s.policies); !ok {
		return row, stamp, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
	}
	stamp, err = s.clock.After(ctx, row.stamp())
	return row, stamp, err
}

// ByName finds a bucket.
//
// Errors: ErrInvalidName, ErrNoSuchBucket once the name's register confirmed it, *quorum.Error. Cost: no
// round trip if this node knows the bucket and has a lease (table.Fresh), else one.
func (s *Store) ByName(ctx context.Context, name string) (Bucket, error) {
	return s.find(ctx, name, func() error { return nil })
}

// CORS returns a bucket's CORS rules, for a request that has proved no identity: the rate limiter bounds the
// confirmations that a bucket does not exist.
func (s *Store) CORS(ctx context.Context, name string) (cors.Rules, error) {
	b, err := s.find(ctx, name, func() error { return s.limitConfirmation(ctx, "bucket", name) })
	return b.CORS, err
}

// Local finds a bucket for a request without a signature, from this node's rows alone, so that such requests
// need no round trip. It may miss a bucket that was just created.
func (s *Store) Local(ctx context.Context, name string) (Bucket, error) {
	return s.find(ctx, name, func() error { return fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket) })
}

// find is ByName. mayAsk may return an error to prevent the confirmation of a negative answer.
func (s *Store) find(ctx context.Context, name string, mayAsk func() error) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	if err := s.tables.Fresh(ctx); err != nil {
		return Bucket{}, fmt.Errorf("bucket %q: %w", name, err)
	}
	row, err := s.buckets.local(s, s.rows.buckets, name)
	if err != nil {
		return Bucket{}, err
	}
	b, ok := row.bucket(name, s.policies)
	if !ok {
		if err := mayAsk(); err != nil {
			return Bucket{}, err
		}
		decided, err := s.decided(ctx, name)
		if err != nil {
			return Bucket{}, err
		}
		b, ok = row.Join(decided.row()).bucket(name, s.policies)
	}
	if !ok {
		return Bucket{}, fmt.Errorf("bucket %q: %w", name, ErrNoSuchBucket)
	}
	return b, nil
}

// limitConfirmation counts a confirmation for a request that has proved no identity, and refuses it beyond
// the rate limit.
func (s *Store) limitConfirmation(ctx context.Context, what, name string) error {
	_, ok := s.limiter.Reserve(what+" for "+limit.Of(ctx).Address, 2, 0)
	if ok {
		_, ok = s.limiter.Reserve(what, 1, 0)
	}
	if ok {
		return nil
	}
	s.env.Count("confirmations_refused_total", 1)
	return fmt.Errorf("%s %.40q: %w: too many requests for unknown ones, try again in a second", what, name,
		quorum.ErrUnavailable)
}

// Create creates a bucket, with an id of its own: it has no content of a former bucket of that name. owner
// gets all permissions. Rounds: 2.
//
// Errors: ErrInvalidName; ErrBucketOwned, with the bucket, and ErrBucketExists if it exists; *quorum.Error,
// which is quorum.ErrUnknown if the bucket may have been created.
func (s *Store) Create(ctx context.Context, name string, owner KeyID) (Bucket, error) {
	if err := CheckName(name); err != nil {
		return Bucket{}, err
	}
	if name == MailDirectory && owner != MailKey {
		return Bucket{}, fmt.Errorf("bucket name %q: %w: it is reserved for the mail server", name,
			ErrInvalidName)
	}
	id := s.env.Secret(len(BucketID{}))
	n, err := s.changeName(ctx, name, func(n nameRecord) (bucketIncarnation, error) {
		now := n.Incarnation
		switch {
		case now.Live && bytes.Equal(now.ID, id):
			return now, nil // an interrupted attempt succeeded
		case now.Live && now.Owner == owner:
			return now, fmt.Errorf("bucket %q: %w", name, ErrBucketOwned)
		case now.Live:
			return now, fmt.Errorf("bucket %q: %w", name, ErrBucketExists)
		}
		return bucketIncarnation{Live: true, ID: id, Owner: owner}, nil
	})
	b, _ := n.row().bucket(name, s.policies)
	return b, err
}

func allOf(stamp hlc.Stamp) crdt.LWW[uint8] {
	return crdt.LWW[uint8]{Stamp: stamp, Value: grantRead | grantWrite | grantOwner}
}

// Delete deletes an empty bucket, with its uploads in progress. It locks the bucket against writes before it
// checks that the bucket is empty, and unlocks it if it is not.
//
// Errors: ErrBucketNotEmpty; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
// After the last, the bucket may refuse writes for some minutes, its uploads may have been aborted, and with
// quorum.ErrUnknown it may be deleted.
func (s *Store) Delete(ctx context.Context, b Bucket) error {
	count, err := s.lockWrites(ctx, b)
	if errors.Is(err, ErrNoSuchBucket) {
		return err
	}
	empty := false
	if err == nil {
		empty, err = s.objects.Empty(ctx, b.ID)
	}
	if err == nil && !empty {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrBucketNotEmpty)
	}
	if err == nil { // before the deletion, so that no upload outlives its bucket
		err = s.objects.AbortUploads(ctx, b.ID)
	}
	if err != nil {
		if count == 0 {
			return err // it may be locked or not: the sweep finds it
		}
		s.unlock(ctx, b, count)
		return err
	}
	_, err = s.changeName(ctx, b.Name, func(now nameRecord) (bucketIncarnation, error) {
		switch {
		case !now.Incarnation.Live || !bytes.Equal(now.Incarnation.ID, b.ID[:]):
			return now.Incarnation, fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
		case !now.Locked || now.WriteLock != count:
			return now.Incarnation, fmt.Errorf("bucket %q: %w: %w", b.Name, quorum.ErrUnavailable,
				errLockChanged)
		}
		return bucketIncarnation{}, nil
	})
	if err != nil {
		return err
	}
	s.group.Go("record deleted bucket", func(ctx context.Context) error {
		if err := s.setWriteLock(ctx, b.ID, writeLockRow{Count: count, State: bucketGone,
			Name: b.Name}); err != nil {
			s.env.Debug("the deletion of a bucket is not recorded yet", "bucket", b.Name, "err", err)
		}
		return nil
	})
	return nil
}

// unlock releases the write lock of a bucket that cannot be deleted. If that fails, the sweep does it.
func (s *Store) unlock(ctx context.Context, b Bucket, count uint64) {
	if err := s.unlockWrites(ctx, b.Name, b.ID, count); err != nil {
		s.env.Warn("a bucket that was not deleted stays locked for some minutes", "bucket", b.Name,
			"err", err)
	}
}

// Change changes the grant of a key in a bucket, as a quorum of the voters knows it, and returns the changed
// bucket. A Grant without permissions is removed. Of two concurrent changes for one key, one wins. Rounds: 2.
func (s *Store) Change(ctx context.Context, name string, key KeyID, change func(*Grant)) (Bucket, error) {
	row, stamp, err := s.readBucketForChange(ctx, name)
	if err != nil {
		return Bucket{}, err
	}
	b, _ := row.bucket(name, s.policies)
	g, _ := b.Grant(key)
	change(&g)
	delta := bucketRow{Incarnation: row.Incarnation, Grants: crdt.Map[KeyID, crdt.LWW[uint8]]{}.With(key,
		crdt.LWW[uint8]{Stamp: stamp, Value: g.bits()})}
	if err := write(ctx, s, s.rows.buckets, name, delta); err != nil {
		return Bucket{}, err
	}
	b, _ = row.Join(delta).bucket(name, s.policies)
	return b, nil
}

// SetCORS replaces a bucket's CORS rules; none removes them. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: cors.ErrInvalid; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetCORS(ctx context.Context, b Bucket, rules cors.Rules) error {
	if len(rules) > 0 {
		if err := rules.Check(); err != nil {
			return err
		}
	}
	return corsSetting.set(ctx, s, b, rules)
}

// SetSite configures a bucket as a web site; nil: it is none. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: website.ErrInvalid; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetSite(ctx context.Context, b Bucket, site *website.Site) error {
	if site != nil {
		if err := site.Check(); err != nil {
			return err
		}
	}
	return websiteSetting.set(ctx, s, b, site)
}

// SetTags replaces a bucket's tags; none removes them. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: tagging.ErrInvalid; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetTags(ctx context.Context, b Bucket, tags tagging.Set) error {
	if err := tags.Check(); err != nil {
		return err
	}
	return tagsSetting.set(ctx, s, b, tags)
}

// SetLifecycle replaces the rules by which a bucket's objects expire; none removes them. Of two concurrent
// changes one wins. Rounds: 2.
//
// Errors: lifecycle.ErrInvalid; ErrNoSuchBucket, also if the name now belongs to another bucket;
// *quorum.Error.
func (s *Store) SetLifecycle(ctx context.Context, b Bucket, rules lifecycle.Rules) error {
	if len(rules) > 0 {
		if err := rules.Check(); err != nil {
			return err
		}
	}
	return lifecycleSetting.set(ctx, s, b, rules)
}

// SetConsistency sets the default consistency of requests to a bucket's objects. Of two concurrent changes
// one wins. Rounds: 2.
//
// Errors: ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetConsistency(ctx context.Context, b Bucket, level table.Consistency) error {
	return consistencySetting.set(ctx, s, b, level)
}

// SetPolicy replaces a bucket's policy; nil removes it. Of two concurrent changes one wins. Rounds: 2.
//
// Errors: ErrPublicBlocked; policy.ErrMalformed if it names a key that does not exist and that the former
// policy did not name; ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetPolicy(ctx context.Context, b Bucket, p *policy.Policy) error {
	if b.Block != nil && b.Block.BlockPublicPolicy && p.Public() {
		return fmt.Errorf("bucket %q: %w", b.Name, ErrPublicBlocked)
	}
	known := b.Policy.Keys()
	for _, id := range p.Keys() {
		if slices.Contains(known, id) {
			continue
		}
		if _, err := s.Key(ctx, KeyID(id)); errors.Is(err, ErrNoSuchKey) || errors.Is(err, ErrKeyEnded) {
			return fmt.Errorf("%w: Principal: %w", policy.ErrMalformed, err)
		} else if err != nil {
			return err
		}
	}
	return policySetting.set(ctx, s, b, p.Document())
}

// SetBlock replaces a bucket's public access block; nil removes it. Of two concurrent changes one wins.
// Rounds: 2.
//
// Errors: ErrNoSuchBucket, also if the name now belongs to another bucket; *quorum.Error.
func (s *Store) SetBlock(ctx context.Context, b Bucket, block *policy.PublicAccessBlock) error {
	return blockSetting.set(ctx, s, b, block)
}

// readSameForChange is readBucketForChange that fails if the name now belongs to another bucket.
func (s *Store) readSameForChange(ctx context.Context, b Bucket) (bucketRow, hlc.Stamp, error) {
	row, stamp, err := s.readBucketForChange(ctx, b.Name)
	if err == nil && !bytes.Equal(row.Incarnation.Value.ID, b.ID[:]) {
		err = fmt.Errorf("bucket %q: %w", b.Name, ErrNoSuchBucket)
	}
	return row, stamp, err
}

// changeBucket writes the settings that set puts into a bucket's row.
func (s *Store) changeBucket(ctx context.Context, b Bucket, set func(*bucketRow, hlc.Stamp)) error {
	row, stamp, err := s.readSameForChange(ctx, b)
	if err != nil {
		return err
	}
	delta := bucketRow{Incarnation: row.Incarnation}
	set(&delta, stamp)
	return write(ctx, s, s.rows.buckets, b.Name, delta)
}

// All lists the buckets this node knows, ordered by name.
func (s *Store) All() (buckets []Bucket, err error) {
	err = s.tables.Local(replica.GlobalPK(), func(r *replica.Reader) error {
		return s.rows.buckets.Scan(r, nil, nil, func(name []byte, row bucketRow) bool {
			if b, ok := row.bucket(string(name), s.policies); ok {
				buckets = append(buckets, b)
			}
			return true
		})
	})
	return buckets, err
}

// Visible lists the buckets in which a key has a grant, or whose policy names it.
//
// Errors: *quorum.Error. Cost: no round trip while this node has a lease (table.Fresh).
func (s *Store) Visible(ctx context.Context, id KeyID) ([]Bucket, error) {
	if err := s.tables.Fresh(ctx); err != nil {
		return nil, fmt.Errorf("list of buckets: %w", err)
	}
	all, err := s.All()
	if err != nil {
		return nil, err
	}
	var visible []Bucket
	for _, b := range all {
		if _, ok := b.Grant(id); ok || b.Policy.Names(string(id)) {
			visible = append(visible, b)
		}
	}
	return visible, nil
}

// Fresh returns when this node knows all changes of buckets, keys and tokens that are older than
// table.LeaseFor.
//
// Errors: quorum.ErrUnavailable if the node is cut off; those of ctx.
func (s *Store) Fresh(ctx context.Context) error { return s.tables.Fresh(ctx) }

// Grant returns the grant of a key in the bucket; ok is false if it has none.
func (b Bucket) Grant(id KeyID) (g Grant, ok bool) {
	for _, g := range b.Grants {
		if g.Key == id {
			return g, true
		}
	}
	return Grant{Key: id}, false
}

func write[T any](ctx context.Context, s *Store, t *replica.Table[T], sort string, v T) error {
	row, err := t.Row([]byte(sort), v)
	if err != nil {
		return err
	}
	if err := s.writeGlobal(ctx, sort, row); err != nil {
		return err
	}
	// Later requests to this node see the change, also if other nodes made up the majority.
	return s.tables.Apply(ctx, replica.GlobalPK(), []replica.Row{row})
}

// writeGlobal writes a row to a quorum of the voters, and sends it to all nodes.
func (s *Store) writeGlobal(ctx context.Context, subject string, row replica.Row) error {
	_, err := s.tables.WriteOne(ctx, table.Write{Subject: fmt.Sprintf("%q", subject), PK: replica.GlobalPK(),
		Global: true, Items: []table.Item{{With: []replica.Row{row}}}})
	return err
}
