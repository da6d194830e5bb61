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
	// cacheFor is how long a server believes what it has read of an address or a user.
	cacheFor = time.Minute
	// A server keeps an unused mailbox, the keys of a user who logged out, and its own content key so long.
	mailboxIdle = 5 * time.Minute
	accountIdle = 10 * time.Minute
	userIdle    = 24 * time.Hour
	// skewMax is more than the clocks of two servers differ. The store refuses signatures beyond it.
	skewMax = time.Hour
	// requestMax bounds a request to K2V that does not wait for news.
	requestMax = 30 * time.Second
	// parallel is the number of requests that one operation makes at a time.
	parallel = 128
)

// Config says where a Store keeps mail.
type Config struct {
	// K2V and S3 reach the store. Their buckets are ignored. Their access key must own the bucket "mail" and
	// those of the users; AddUser creates buckets with it.
	K2V   client.Client
	S3    s3client.Bucket
	Vault Vault
	// Bucket is the bucket of the only user, for a key that may not read the directory. Empty: all users.
	Bucket      string
	MessageMax  int64         // bytes; 0: 50 MiB
	MailboxMax  int           // messages up to which a user may append and copy; 0: 2,000,000
	KeepDeleted time.Duration // how long expunged messages can be restored; 0: 7 days; at least an hour
}

// Store is one server's access to the mail of all users. Safe for concurrent use.
type Store struct{ *server }

// server is what all parts of a Store share.
type server struct {
	env    rt.Env
	config Config
	tasks  *rt.Group
	coders rt.Pool // of *coder

	// lock guards these fields, and those of users, accounts and mailboxes that name it.
	lock      rt.Locker
	addresses map[string]cachedAddress
	users     map[string]*user // by bucket
	cached    int              // bytes of summaries, in all accounts
}

// New returns a Store. It reads nothing yet.
func New(env rt.Env, c Config) *Store {
	c.MessageMax, c.MailboxMax = cmp.Or(c.MessageMax, 50<<20), cmp.Or(c.MailboxMax, 2_000_000)
	c.KeepDeleted = max(cmp.Or(c.KeepDeleted, 7*24*time.Hour), skewMax)
	return &Store{&server{env: env, config: c, tasks: rt.NewGroup(env, env.Background()),
		coders: env.NewPool(), lock: env.NewLock(), addresses: map[string]cachedAddress{},
		users: map[string]*user{}}}
}

// MessageMax returns the size of the longest message, in bytes.
func (s *Store) MessageMax() int64 { return s.config.MessageMax }

// Run does the background work until ctx ends: checkpoints, garbage, and freeing the memory of idle users.
// The Store must not be used afterwards.
func (s *Store) Run(ctx context.Context) error {
	for s.env.Sleep(ctx, cacheFor/2) == nil {
		accounts := s.dropIdle()
		s.report("maintenance", rt.Each(ctx, s.env, "mail maintenance", 32, len(accounts),
			func(ctx context.Context, i int) error { return accounts[i].maintain(ctx) }))
	}
	s.tasks.Cancel()
	return s.tasks.Wait()
}

// dropIdle forgets the users and accounts that nobody uses, and returns the remaining accounts.
func (s *server) dropIdle() (accounts []*Account) {
	s.lock.Lock()
	defer s.lock.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.users)) {
		u := s.users[name]
		switch a := u.account; {
		case a != nil && (a.sessions > 0 || s.env.Now()-a.closed < accountIdle):
			accounts = append(accounts, a)
		case a != nil:
			a.dropSummaries()
			u.account = nil
		case s.env.Now()-u.used > userIdle:
			delete(s.users, name)
		}
	}
	return accounts
}

// background runs f as a task of the Store, and logs its failure.
func (s *server) background(name string, f func(context.Context) error) {
	s.tasks.Go("mail "+name, func(ctx context.Context) error {
		if err := f(ctx); ctx.Err() == nil {
			s.report(name, err)
		}
		return nil
	})
}

// report logs the failure of background work, which is tried again later.
func (s *server) report(work string, err error) {
	if err != nil {
		s.env.Warn("mail: background work failed", "work", work, "error", err)
	}
}

// start runs f beside the caller, which must call the returned function before it returns. That waits for
// f's result.
func (s *server) start(ctx context.Context, f func(context.Context) error) (wait func() error) {
	g := rt.NewGroup(s.env, ctx)
	g.Go("mail request", f)
	return g.Wait
}

// nothing is the step of a caller that has none.
func nothing(context.Context) error { return nil }

// backOff waits a random time that grows with the attempt, so that two servers do not collide again. took is
// the duration of the attempt. It fails if there were too many attempts.
func (s *server) backOff(ctx context.Context, attempt int, took time.Duration) error {
	if attempt >= 12 {
		return fmt.Errorf("other servers were faster %d times; try again later", attempt)
	}
	mean := min(max(took, time.Millisecond)*time.Duration(attempt+1)/2, time.Second)
	return s.env.Sleep(ctx, rt.Jitter(s.env.Rand("mail"), mean))
}
