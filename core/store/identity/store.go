package identity

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"granary/core/cluster/paxos"
	"granary/core/lib/hlc"
	"granary/core/lib/limit"
	"granary/core/lib/passkey"
	"granary/core/lib/password"
	"granary/core/rt"
	"granary/core/store/internal/global"
	"granary/core/store/table"
	"granary/core/store/table/replica"
)

// Sentinel errors, for use with errors.Is.
var (
	ErrNoSuchKey  = errors.New("no such access key")
	ErrKeyExpired = errors.New("the access key has expired")
	ErrInvalidKey = errors.New("invalid access key")
	ErrDenied     = errors.New("access denied")
)

// ErrKeyExists means that an access key with the same ID but a different secret already exists.
var ErrKeyExists = errors.New("access key exists with another secret")

// Tables holds the replicated tables of access keys, admin tokens and identity providers.
type Tables struct {
	keys      replica.Table[keyRow]
	tokens    replica.Table[tokenRow]
	providers replica.Table[providerRow]
}

// RegisterTables adds this package's tables to a node's registry.
func RegisterTables(r *replica.Registry) *Tables {
	replica.RegisterRangeTombstones(r)
	return &Tables{
		keys: replica.Register(r, replica.TableDef[keyRow]{
			ID:         replica.Key,
			Name:       "key",
			Kind:       kindKey,
			PKLen:      1,
			Global:     true,
			Join:       keyRow.Join,
			Stamp:      keyRow.MaxStamp,
			BirthHooks: replica.BirthHooks[keyRow]{Births: keyRow.births},
		}),
		tokens: replica.Register(r, replica.TableDef[tokenRow]{
			ID:         replica.Token,
			Name:       "token",
			Kind:       kindToken,
			PKLen:      1,
			Global:     true,
			Join:       tokenRow.Join,
			Stamp:      func(t tokenRow) hlc.Stamp { return t.State.Stamp },
			BirthHooks: replica.BirthHooks[tokenRow]{Births: tokenRow.births},
		}),
		providers: replica.Register(r, replica.TableDef[providerRow]{
			ID:     replica.Provider,
			Name:   "provider",
			Kind:   kindProvider,
			PKLen:  1,
			Global: true,
			Join:   providerRow.Join,
			Stamp:  providerRow.MaxStamp,
		}),
	}
}

// Config holds the dependencies of a Store. All fields are required.
type Config struct {
	Env        rt.Env // its wall clock determines the expiry of keys and tokens
	Tables     *table.Tables
	Rows       *Tables
	Registers  *paxos.Registers
	Clock      *hlc.Clock
	Passwords  *password.Hasher
	Challenges *passkey.Challenges
	// DefaultQuota returns the quota in bytes of a user whom a sign-in creates, or 0 for none.
	DefaultQuota func() (int64, error)
	// LinkLifetime returns the time after its creation at which every share link ends, or 0 for none.
	LinkLifetime func() (time.Duration, error)
	SignInLimit  SignInLimit
	// CheckBucketName validates the bucket of a share link.
	CheckBucketName func(name string) error
	// RemoveFromBuckets removes the grants of a deleted row from all buckets, and the statements for the given
	// principals from their policies. It must be idempotent.
	RemoveFromBuckets func(ctx context.Context, id KeyID, principals []string) error
	// IsUncorrectable reports whether this node's copy has gone back in time and no replica has the later state.
	// Sessions and invitations are then refused until EndSessionsAfterRollback has succeeded.
	IsUncorrectable func() bool
}

// Store is a node's interface to identities. Its methods manage access keys, share links, users, groups and roles, and
// resolve the credentials of S3 requests. Its exported fields provide the other subjects. It is safe for concurrent
// use.
type Store struct {
	Passwords       *Passwords
	Passkeys        *Passkeys
	Invitations     *Invitations
	Providers       *Providers
	SingleSignOn    *SingleSignOn
	ConsoleSessions *ConsoleSessions
	AdminTokens     *AdminTokens
	Backup          *Backup

	*dependencies
	config   Config
	policies *global.PolicyCache
	limits   *global.PolicyCache // separate, because any client can fill it with session policies

	signedOutAfterRollback atomic.Bool

	shortSecrets atomic.Pointer[shortSecretScan] // nil before the first scan
}

// dependencies holds what a Store shares with the types of its exported fields.
type dependencies struct {
	env       rt.Env
	tables    *table.Tables
	global    *global.Client
	registers *paxos.Registers
	clock     *hlc.Clock
	keys      *keyTable
}

// New returns the node's identity store.
func New(c Config) *Store {
	client := global.NewClient(c.Env, c.Tables, c.Clock)
	keys := &keyTable{
		env:    c.Env,
		tables: c.Tables,
		global: client,
		table:  c.Rows.keys,
		cache:  global.NewRowCache[keyRow](c.Env),
	}
	d := &dependencies{
		env:       c.Env,
		tables:    c.Tables,
		global:    client,
		registers: c.Registers,
		clock:     c.Clock,
		keys:      keys,
	}
	s := &Store{
		dependencies: d,
		config:       c,
		policies:     global.NewPolicyCache(c.Env),
		limits:       global.NewPolicyCache(c.Env),
	}
	s.Providers = &Providers{dependencies: d, table: c.Rows.providers, cache: global.NewRowCache[providerRow](c.Env)}
	s.Passwords = &Passwords{dependencies: d, hasher: c.Passwords}
	s.Passkeys = &Passkeys{dependencies: d, passwords: s.Passwords, challenges: c.Challenges}
	s.Invitations = &Invitations{dependencies: d, passwords: s.Passwords, store: s}
	s.SingleSignOn = &SingleSignOn{dependencies: d, providers: s.Providers, store: s}
	useRecords := limit.NewLimiter(c.Env, 1, useRetryInterval)
	s.ConsoleSessions = &ConsoleSessions{dependencies: d, store: s, useRecords: useRecords}
	s.AdminTokens = &AdminTokens{dependencies: d, table: c.Rows.tokens, store: s}
	s.Backup = &Backup{store: s}

	global.RegisterFetch(client, c.Rows.keys, "key")
	global.RegisterFetch(client, c.Rows.providers, "provider")
	return s
}
