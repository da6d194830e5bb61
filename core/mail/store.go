package mail

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/rt"
	s3client "granary/core/s3/client"
)

const (
	// cacheTTL is how long a server caches a directory entry or a user's profile.
	cacheTTL = time.Minute
	// Idle timeouts for the in-memory state of an unused mailbox, the keys of a user who has logged out, and
	// a user without activity. userIdle is also the lifetime of a server's content key.
	mailboxIdle = 5 * time.Minute
	accountIdle = 10 * time.Minute
	userIdle    = 24 * time.Hour
	// clockSkewMax is an upper bound on the clock skew between two servers. The store enforces it by
	// rejecting request signatures from a skewed clock.
	clockSkewMax = time.Hour
	// requestTimeout is the timeout of a K2V request, not counting the wait of a long poll.
	requestTimeout = 30 * time.Second
	// requestConcurrency is the maximum number of concurrent requests made by one operation.
	requestConcurrency = 128
)

// Config configures a Store's backend clients and limits.
type Config struct {
	// K2V and S3 are the clients of the object store. Their bucket names are ignored. Their access key must
	// own the bucket "mail" and the users' buckets, and AddUser uses it to create buckets.
	K2V   client.Client
	S3    s3client.Bucket
	Vault Vault
	// Bucket restricts the Store to the single user with this bucket, for an access key that cannot read the
	// directory. If it is empty, all users are served.
	Bucket      string
	MessageMax  int64         // maximum message size in bytes; default 50 MiB
	MailboxMax  int           // messages per mailbox, enforced on append and copy; default 2,000,000
	KeepDeleted time.Duration // retention of expunged messages; default 7 days, minimum 1 hour
	// ConfirmedDate returns a time that is not ahead of the true time, by which deleted mail is purged. Nil means
	// the wall clock.
	ConfirmedDate func() time.Time
	// CheckResumed, if not nil, returns the reason why no garbage may be collected at present, or nil.
	CheckResumed func() error
}

// Store is one server's handle on the mail of all users. It is safe for concurrent use.
type Store struct{ *server }

// server holds the state shared by a Store and its users, accounts and mailboxes.
type server struct {
	env       rt.Env
	config    Config
	tasks     *rt.Group
	coders    coderPool
	directory *directory

	// lock guards the fields below, and the fields of users, accounts and mailboxes that are documented as
	// guarded by it.
	lock         rt.Locker
	users        map[string]*user // keyed by bucket name
	cache        *cache
	featureLevel int // the highest that the cluster has reported
}

// New returns a Store. It makes no requests.
func New(env rt.Env, c Config) *Store {
	c.MessageMax, c.MailboxMax = cmp.Or(c.MessageMax, 50<<20), cmp.Or(c.MailboxMax, 2_000_000)
	c.KeepDeleted = max(cmp.Or(c.KeepDeleted, 7*24*time.Hour), clockSkewMax)
	if c.ConfirmedDate == nil {
		c.ConfirmedDate = env.Wall
	}
	if c.CheckResumed == nil {
		c.CheckResumed = func() error { return nil }
	}

	s := &server{
		env:    env,
		config: c,
		tasks:  rt.NewGroup(env, env.Background()),
		coders: coderPool{pool: env.NewPool(), buffers: env.NewPool()},
		lock:   env.NewLock(),
		users:  map[string]*user{},
		cache:  newCache(env.BatchLimit("mail: bytes in the cache", cacheBytesMax)),
	}
	s.config.K2V.HTTP = levelObserver{s, c.K2V.HTTP}
	s.directory = &directory{server: s, addresses: map[string]cachedAddress{}}
	return &Store{s}
}

// AddedHeaderMax is the number of bytes by which a delivered message may exceed Config.MessageMax. Senders are promised
// that size, and cannot know the header fields that the server will add, such as Return-Path and Received.
const AddedHeaderMax = 8 << 10

// MessageMax returns the maximum message size in bytes.
func (s *Store) MessageMax() int64 { return s.config.MessageMax }

// KeepDeleted returns how long deleted mail can be restored.
func (s *Store) KeepDeleted() time.Duration { return s.config.KeepDeleted }

// Run performs background maintenance until ctx is done: checkpointing, garbage collection and eviction of
// idle users. The Store must not be used after Run returns.
func (s *Store) Run(ctx context.Context) error {
	for s.env.Sleep(ctx, cacheTTL/2) == nil {
		accounts := s.evictIdleUsers()
		s.logFailure("maintenance", rt.Each(ctx, s.env, "mail maintenance", 32, len(accounts),
			func(ctx context.Context, i int) error { return accounts[i].runMaintenance(ctx) }))
	}
	s.tasks.Cancel()
	return s.tasks.Wait()
}

// evictIdleUsers drops idle users and accounts from memory, and returns the remaining accounts.
func (s *server) evictIdleUsers() (accounts []*Account) {
	s.lock.Lock()
	defer s.lock.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.users)) {
		u := s.users[name]
		switch a := u.account; {
		case a != nil && (a.sessions > 0 || s.env.Now()-a.lastLogout < accountIdle):
			accounts = append(accounts, a)
		case a != nil:
			s.cache.removeAccount(a)
			u.account = nil
		case s.env.Now()-u.lastActive > userIdle:
			delete(s.users, name)
		}
	}
	return accounts
}

// runInBackground runs f as a task owned by the Store, and logs its error.
func (s *server) runInBackground(name string, f func(context.Context) error) {
	s.tasks.Go("mail "+name, func(ctx context.Context) error {
		err := f(ctx)
		if ctx.Err() == nil {
			s.logFailure(name, err)
		}
		return nil
	})
}

// logFailure logs a non-nil error from background work, which will be retried later.
func (s *server) logFailure(work string, err error) {
	if err != nil {
		s.env.Warn("mail: background work failed", "work", work, "error", err)
	}
}

// runAsync runs f concurrently and returns a function that waits for its result. The caller must call that
// function before returning.
func (s *server) runAsync(ctx context.Context, f func(context.Context) error) (wait func() error) {
	g := rt.NewGroup(s.env, ctx)
	g.Go("mail request", f)
	return g.Wait
}

// noop is the callback for callers that need no confirm or prepare step.
func noop(context.Context) error { return nil }

// backOff sleeps for a random time that grows with the attempt number and the attempt's duration, so that
// conflicting servers do not conflict again. It returns an error once the attempts are exhausted.
func (s *server) backOff(ctx context.Context, attempt int, elapsed time.Duration) error {
	if attempt >= 12 {
		return fmt.Errorf("write conflicted with other servers %d times; try again later", attempt)
	}
	mean := min(max(elapsed, time.Millisecond)*time.Duration(attempt+1)/2, time.Second)
	return s.env.Sleep(ctx, rt.Jitter(s.env.Rand("mail"), mean))
}
