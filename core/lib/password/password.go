// Package password hashes and verifies the passwords of people and share links. It bounds the memory that a node spends
// on hashing, and the rate at which passwords can be guessed. The mail server, which has no password hashes, builds
// its own limits from the same parts.
//
// This package is not public API, and may change at any time.
package password

import (
	"context"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/text/unicode/norm"

	"granary/core/lib/limit"
	"granary/core/rt"
)

// The Argon2id parameters, from OWASP's Password Storage Cheat Sheet. A stored hash names them, but is never
// computed with any others, so a damaged or forged hash cannot make a node allocate more. New parameters need
// a feature level.
const (
	memoryKiB  = 19456
	passes     = 2
	lanes      = 1
	hashPrefix = "$argon2id$v=19$m=19456,t=2,p=1$"

	saltBytes = 16
	keyBytes  = 32
)

const (
	// BytesMax is the maximum length of a password.
	BytesMax = 1024
	// runningMax is the number of hashes that a node computes at a time.
	runningMax = 2
	// queueMax is the capacity of each of a Hasher's two queues, including the running hashes.
	queueMax = 32
)

// Sentinel errors, for use with errors.Is.
var (
	ErrWrong   = errors.New("wrong password")
	ErrInvalid = errors.New("this password cannot be used")
	ErrBusy    = errors.New("too many passwords are being checked")
)

// Hash is a salted Argon2id hash in the PHC string format. No password matches the empty Hash.
type Hash string

// String returns a placeholder, to keep the hash out of logs.
func (Hash) String() string { return "(password hash)" }

// GoString returns the same as String.
func (h Hash) GoString() string { return h.String() }

// salt returns the salt of a well-formed hash, and arbitrary bytes for any other.
func (h Hash) salt() []byte {
	encoded, _, _ := strings.Cut(strings.TrimPrefix(string(h), hashPrefix), "$")
	decoded, _ := base64.RawStdEncoding.DecodeString(encoded)
	salt := make([]byte, saltBytes)
	copy(salt, decoded)
	return salt
}

// KDF is the type of argon2.IDKey. That function starts goroutines and is slow by design, so the simulator
// supplies a substitute.
type KDF func(password, salt []byte, passes, memoryKiB uint32, lanes uint8, keyBytes uint32) []byte

// Hasher hashes and verifies passwords. A node has only one, so that its limits cover all endpoints. It is
// safe for concurrent use.
type Hasher struct {
	env      rt.Env
	kdf      KDF
	attempts *attemptLimiter
	failures *failureCounter
	running  *limit.Semaphore
	// Known clients have a queue of their own, which strangers cannot fill.
	knownQueue, strangerQueue *limit.Semaphore
}

// NewHasher returns a Hasher that computes Argon2id with kdf.
func NewHasher(env rt.Env, kdf KDF) *Hasher {
	return &Hasher{
		env:           env,
		kdf:           kdf,
		attempts:      newAttemptLimiter(env),
		running:       limit.NewSemaphore(env, runningMax),
		knownQueue:    limit.NewSemaphore(env, queueMax),
		strangerQueue: limit.NewSemaphore(env, queueMax),
		failures:      &failureCounter{env: env, lock: env.NewLock()},
	}
}

// Hash hashes a new password with a random salt. The caller must have authenticated the client.
//
// Errors: ErrInvalid, ErrBusy; context errors.
func (h *Hasher) Hash(ctx context.Context, password string) (Hash, error) {
	if password == "" || len(password) > BytesMax {
		return "", fmt.Errorf("%w: it must have 1 to %d bytes", ErrInvalid, BytesMax)
	}
	client := limit.Client{Address: clientNetwork(ctx)}
	return h.computeHash(ctx, h.knownQueue, client, password, h.env.Secret(saltBytes))
}

// Attempt is a client's attempt to prove that it has a password.
type Attempt struct {
	Subject string // the account or link, whether or not it exists
	// Hash is empty if the subject does not exist or has no password. The attempt then fails like any other, and
	// takes as long.
	Hash     Hash
	Password string
	Device   string // a result of NewDeviceToken that the client has kept, or empty
}

// Verify checks a password, unless too many attempts have failed. ctx must identify the client; see
// limit.ContextForRequest.
//
// Errors: ErrWrong, *LimitError, ErrBusy; context errors.
func (h *Hasher) Verify(ctx context.Context, a Attempt) error {
	if len(a.Password) > BytesMax {
		return ErrWrong
	}

	// The attempt is charged in advance, so that parallel guesses cannot exceed the limits.
	network := clientNetwork(ctx)
	budgets, known := h.attempts.selectBudgets(a, network)
	if err := budgets.charge(); err != nil {
		h.failures.record(network)
		return err
	}
	successes := budgetList{{h.attempts.successes, a.budgetName(network)}}
	if successes.charge() != nil {
		budgets.refund()
		return ErrBusy
	}

	// Anybody who has one password, such as the guest of a link, is a known client. A network and a subject therefore
	// each get only a share of a queue.
	queue, client := h.strangerQueue, limit.Client{Address: network, Credential: a.budgetName("")}
	if known {
		queue = h.knownQueue
	}
	computed, err := h.computeHash(ctx, queue, client, a.Password, a.Hash.salt())
	if err == nil && subtle.ConstantTimeCompare([]byte(computed), []byte(a.Hash)) != 1 {
		successes.refund()
		h.failures.record(network)
		return ErrWrong
	}

	budgets.refund()
	if err != nil {
		successes.refund()
		return err
	}
	h.attempts.rememberNetwork(a, network)
	return nil
}

func (h *Hasher) computeHash(ctx context.Context, queue *limit.Semaphore, client limit.Client, password string,
	salt []byte) (Hash, error) {
	if !queue.TryAcquireShare(client, 1) {
		return "", ErrBusy
	}
	defer queue.Release(client, 1)
	if err := h.running.Acquire(ctx, client); err != nil {
		return "", err
	}
	defer h.running.Release(client, 1)

	// Keyboards differ in how they encode accented letters (RFC 8265, section 4.2).
	key := h.kdf([]byte(norm.NFC.String(password)), salt, passes, memoryKiB, lanes, keyBytes)
	encode := base64.RawStdEncoding.EncodeToString
	return Hash(hashPrefix + encode(salt) + "$" + encode(key)), nil
}
