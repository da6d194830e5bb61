package s3

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"granary/core/s3/cors"
	"granary/core/s3/lifecycle"
	"granary/core/s3/policy"
	"granary/core/s3/ssec"
	"granary/core/s3/tagging"
	"granary/core/s3/website"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/object"
)

// fakeStore is Objects and Buckets in memory, for one process and any number of tasks.
type fakeStore struct {
	mu      sync.Mutex
	now     func() time.Time
	keys    map[identity.KeyID]identity.Key
	buckets map[string]bucket.Bucket
	objects map[bucket.BucketID]map[object.Key]*fakeObject
	uploads map[object.UploadID]*fakeUpload
	seq     uint64

	fail    error // returned by every operation on objects
	failAt  int64 // reads of bytes from this offset on fail; 0: never
	failAll bool  // Open fails
	again   error // returned by ConfirmExists
	gets    []object.GetOptions
	headed  func() // called after each Head; nil: nothing is
	// versions are those that can be read by their id, whatever the key.
	versions map[string]*fakeObject
	use      bucket.RequestAuthorization // of the last request that ran
}

type fakeObject struct {
	info  object.Info
	data  []byte
	parts []object.PartInfo
	key   *ssec.Key
}

type fakeUpload struct {
	info    object.UploadInfo
	bucket  bucket.BucketID
	headers []object.Header
	parts   map[int]*fakePart
	key     *ssec.Key
}

type fakePart struct {
	info object.PartInfo
	data []byte
}

func newFakeStore(now func() time.Time) *fakeStore {
	return &fakeStore{now: now, keys: map[identity.KeyID]identity.Key{}, buckets: map[string]bucket.Bucket{},
		objects: map[bucket.BucketID]map[object.Key]*fakeObject{}, uploads: map[object.UploadID]*fakeUpload{}}
}

func (s *fakeStore) lock() func() { s.mu.Lock(); return s.mu.Unlock }

func (s *fakeStore) ByName(_ context.Context, name string) (bucket.Bucket, error) {
	defer s.lock()()
	b, ok := s.buckets[name]
	if !ok {
		return b, fmt.Errorf("bucket %q: %w", name, bucket.ErrNoSuchBucket)
	}
	return b, nil
}

func (s *fakeStore) ByNameLocal(ctx context.Context, name string) (bucket.Bucket, error) {
	return s.ByName(ctx, name)
}

func (s *fakeStore) Create(_ context.Context, name string, owner identity.KeyID) (bucket.Bucket, error) {
	defer s.lock()()
	if b, ok := s.buckets[name]; ok {
		if b.Owner == owner {
			return b, bucket.ErrBucketOwned
		}
		return b, bucket.ErrBucketExists
	}
	b := bucket.Bucket{ID: bucketID(name), Name: name, Owner: owner, Created: s.now(),
		Grants: []bucket.Grant{{Key: owner, Read: true, Write: true, Owner: true}}}
	s.buckets[name] = b
	s.objects[b.ID] = map[object.Key]*fakeObject{}
	return b, nil
}

func (s *fakeStore) CreateWithObjectLock(ctx context.Context, name string, owner identity.KeyID) (bucket.Bucket,
	error) {
	b, err := s.Create(ctx, name, owner)
	if err != nil {
		return b, err
	}
	b.Versioning, b.ObjectLock = bucket.Versioned, &bucket.ObjectLock{}
	return b, s.SetObjectLock(ctx, b, *b.ObjectLock)
}

func (s *fakeStore) Delete_(_ context.Context, b bucket.Bucket) error {
	defer s.lock()()
	if len(s.objects[b.ID]) > 0 {
		return bucket.ErrBucketNotEmpty
	}
	delete(s.buckets, b.Name)
	return nil
}

func (s *fakeStore) ConfirmExists(context.Context, bucket.Bucket) error { return s.again }

func (s *fakeStore) CountBuckets(in bucket.Set) (n int, err error) {
	defer s.lock()()
	for _, b := range s.buckets {
		if in == bucket.OwnedBy(b.Owner) {
			n++
		}
	}
	return n, nil
}

func (s *fakeStore) BucketsVisibleTo(_ context.Context, who *identity.Caller, p bucket.Page) ([]bucket.Bucket, error) {
	defer s.lock()()
	var out []bucket.Bucket
	for _, b := range s.buckets {
		if _, ok := b.Grant(who.ID()); ok && b.Name >= p.From && strings.HasPrefix(b.Name, p.Prefix) {
			out = append(out, b)
		}
	}
	slices.SortFunc(out, func(a, b bucket.Bucket) int { return cmp.Compare(a.Name, b.Name) })
	return out[:min(len(out), p.Limit)], nil
}

func (s *fakeStore) CORS(ctx context.Context, name string) (cors.Rules, error) {
	b, err := s.ByName(ctx, name)
	return b.CORS, err
}

func (s *fakeStore) SetCORS(_ context.Context, b bucket.Bucket, rules cors.Rules) error {
	defer s.lock()()
	b.CORS = rules
	s.buckets[b.Name] = b
	return nil
}

func (s *fakeStore) SetWebsite(_ context.Context, b bucket.Bucket, site *website.Config) error {
	if site != nil {
		if err := site.Check(); err != nil {
			return err
		}
	}
	defer s.lock()()
	b.Website = site
	s.buckets[b.Name] = b
	return nil
}

func (f fakeBuckets) SetTags(_ context.Context, b bucket.Bucket, tags tagging.Set) error {
	defer f.lock()()
	b.Tags = tags
	f.buckets[b.Name] = b
	return tags.Check()
}

func (f fakeBuckets) SetLifecycle(_ context.Context, b bucket.Bucket, rules lifecycle.Rules) error {
	defer f.lock()()
	b.Lifecycle = rules
	f.buckets[b.Name] = b
	return nil
}

// SetTags is that of objects; fakeBuckets has the one of buckets.
func (s *fakeStore) SetTags(_ context.Context, in *bucket.Bucket, k object.Key, version,
	tags string) (string, error) {
	b := in.ID
	defer s.lock()()
	o, err := s.find(b, k, version)
	if err != nil {
		return "", err
	}
	o.info.Headers = object.WithTagging(o.info.Headers, tags)
	return o.info.VersionName, nil
}

func (s *fakeStore) SetVersioning(_ context.Context, b bucket.Bucket, v bucket.Versioning) error {
	defer s.lock()()
	b.Versioning = v
	s.buckets[b.Name] = b
	return nil
}

// CheckRetention accepts every date; the maximum is tested with real nodes.
func (s *fakeStore) CheckRetention(*bucket.Bucket, time.Time) error { return nil }

func (s *fakeStore) SetObjectLock(_ context.Context, b bucket.Bucket, l bucket.ObjectLock) error {
	defer s.lock()()
	b.ObjectLock = &l
	s.buckets[b.Name] = b
	return nil
}

func (s *fakeStore) SetPolicy(_ context.Context, b bucket.Bucket, p *policy.Policy) error {
	defer s.lock()()
	if b.PublicAccessBlock != nil && b.PublicAccessBlock.BlockPublicPolicy && p.IsPublic() {
		return bucket.ErrPublicBlocked
	}
	b.Policy = p
	s.buckets[b.Name] = b
	return nil
}

func (s *fakeStore) RecordUnlistedKey(context.Context, bucket.BucketID, string) error { return nil }

func (s *fakeStore) SetPublicAccessBlock(_ context.Context, b bucket.Bucket, block *policy.PublicAccessBlock) error {
	defer s.lock()()
	b.PublicAccessBlock = block
	s.buckets[b.Name] = b
	return nil
}

// changeBucket applies change to the stored bucket.
func (s *fakeStore) changeBucket(name string, change func(*bucket.Bucket)) error {
	defer s.lock()()
	b := s.buckets[name]
	change(&b)
	s.buckets[name] = b
	return nil
}

func (s *fakeStore) SetOwnership(_ context.Context, b bucket.Bucket, o bucket.Ownership) error {
	return s.changeBucket(b.Name, func(b *bucket.Bucket) { b.Ownership = o })
}

func (s *fakeStore) SetEncryption(_ context.Context, b bucket.Bucket, e bucket.Encryption) error {
	return s.changeBucket(b.Name, func(b *bucket.Bucket) { b.Encryption = e })
}

func (s *fakeStore) SetMFADeleteDisabled(_ context.Context, b bucket.Bucket) error {
	return s.changeBucket(b.Name, func(b *bucket.Bucket) { b.MFADeleteDisabled = true })
}

func (f fakeBuckets) SetPublicRead(_ context.Context, b bucket.Bucket, public bool) error {
	return f.changeBucket(b.Name, func(b *bucket.Bucket) { b.PublicRead = public })
}

// SetPublicRead changes the ACL of an object; fakeBuckets has the method for buckets.
func (s *fakeStore) SetPublicRead(_ context.Context, b *bucket.Bucket, k object.Key, version string,
	public bool) error {
	defer s.lock()()
	o, err := s.find(b.ID, k, version)
	if err == nil {
		o.info.Headers = object.WithPublicRead(o.info.Headers, public)
	}
	return err
}

func (s *fakeStore) FindSigner(_ context.Context, id identity.KeyID, token string) (identity.Signer, error) {
	defer s.lock()()
	k, ok := s.keys[id]
	switch {
	case token != "":
		return identity.Signer{}, identity.ErrInvalidSession
	case !ok:
		return identity.Signer{}, identity.ErrNoSuchKey
	case !k.Expires.IsZero():
		return identity.Signer{}, identity.ErrKeyExpired
	}
	return identity.Signer{Key: k, Secrets: []string{k.Secret}}, nil
}

func (s *fakeStore) ResolveCaller(_ context.Context, signer identity.Signer, _ string) (*identity.Caller, error) {
	return identity.NewCaller(signer.Key), nil
}

func (s *fakeStore) RefreshCaller(ctx context.Context, who *identity.Caller) (*identity.Caller, error) {
	signer, err := s.FindSigner(ctx, who.ID(), "")
	if err != nil {
		return nil, identity.ErrDenied
	}
	return identity.NewCaller(signer.Key), nil
}

func (s *fakeStore) IssueSession(identity.Key, identity.Session) (identity.Credentials, error) {
	return identity.Credentials{}, identity.ErrDenied
}

func (s *fakeStore) RunRevocable(ctx context.Context, u bucket.RequestAuthorization,
	f func(context.Context) error) error {
	s.mu.Lock()
	s.use = u
	s.mu.Unlock()
	if !u.Allowed(u.Caller, &u.Bucket) { // as if every request were running during a revocation check
		return bucket.ErrRevoked
	}
	return f(ctx)
}

// fakeBuckets gives the bucket half of the store its Delete.
type fakeBuckets struct{ *fakeStore }

func (f fakeBuckets) Delete(ctx context.Context, b bucket.Bucket) error { return f.Delete_(ctx, b) }

// bucketID is the id that the fake gives a bucket.
func bucketID(name string) (id bucket.BucketID) {
	copy(id[:], name)
	return id
}
