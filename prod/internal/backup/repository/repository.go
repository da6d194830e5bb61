package repository

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kopia/kopia/repo/blob"
	"github.com/kopia/kopia/repo/content"
	"github.com/kopia/kopia/repo/format"
	"github.com/kopia/kopia/repo/object"
)

// Errors that callers can act on.
var (
	ErrNoRepository = errors.New("no backup found")
	ErrExists       = errors.New("the destination already has a backup")
	ErrNotEmpty     = errors.New("the destination is not empty")
	ErrPassphrase   = errors.New("wrong passphrase")
	ErrLocked       = errors.New("another backup command is using the destination")
	ErrNoRuns       = errors.New("the backup has no runs")
	ErrDamaged      = errors.New("the backup is damaged")
)

var errReadOnly = errors.New("the backup is open for reading only")

// Options configures Create and Open.
type Options struct {
	Destination
	Passphrase string
	// ReadOnly takes no lock, and prevents all writes but that of ProtectRun. Check works either way, but can then
	// neither repair nor record damage.
	ReadOnly bool
	// Uncompressed stores the content of objects as it is, so that sizes reveal nothing more about it.
	Uncompressed bool
	RateLimit    int64        // bytes per second to and from the destination; 0 means no limit
	Warn         func(string) // receives reports of damage and repairs, one at a time; may be nil
}

// Repository is an open backup. Unless it is read-only, it excludes other writers on this machine until it is closed.
// Reads are safe for concurrent use, also with a Writer. Begin, Release, Check and Prune are not.
type Repository struct {
	storage   *storage
	location  string
	keys      *format.Manager
	keysData  []byte // the encrypted form of keys
	password  string // decrypts keysData
	contents  *content.WriteManager
	objects   *object.Manager // writes to contents
	hasher    *object.Manager // computes the same IDs as objects, but stores nothing
	emptyID   object.ID
	readSlots chan struct{}
	changes   atomic.Int64 // of index entries
	timeFloor atomic.Int64 // in Unix seconds; see indexTime
	writing   atomic.Bool  // a run has begun
	hasHealed atomic.Bool  // the index has stopped relying on a damaged pack
	fileLists sync.Map     // from RunID to fileList
	badCopies []string     // the problems of redundant files, for Check
	repairErr error        // a failure to rewrite a redundant file, or to read a record
	refusal   error        // the first reason why the destination has not served a pack
	refused   blob.ID      // that pack, which is saved with the suspects, so that later runs try it again
	close     func() error

	isUncompressed   bool        // see Options.Uncompressed
	isReceiptRevoked atomic.Bool // saves repeated requests

	warnMu sync.Mutex
	warn   func(string)

	damageMu sync.Mutex
	suspects map[blob.ID]bool // packs in which a read has found damage

	recordsMu sync.Mutex
	records   map[content.ID][]record // nil until loaded
}

// Create initializes an empty destination, and opens it. A bucket, or the parent of a directory, must exist. Create
// can be repeated until the first run is committed.
//
// Errors: ErrExists, ErrNotEmpty, and those of Open.
func Create(ctx context.Context, o Options) (*Repository, error) { return connect(ctx, o, true) }

// Open opens a repository, and restores missing copies of its keys and index if it can write.
//
// Errors: ErrNoRepository, ErrPassphrase, ErrLocked, ErrDamaged.
func Open(ctx context.Context, o Options) (*Repository, error) { return connect(ctx, o, false) }

// connect is a variable so that tests can use a SimulatedDestination.
var connect = func(ctx context.Context, o Options, create bool) (*Repository, error) {
	b, err := openBackend(o, create)
	if err != nil {
		return nil, err
	}
	return openRepository(ctx, b, o, create, time.Now)
}

// openRepository takes ownership of b.
func openRepository(ctx context.Context, b backend, o Options, create bool, now func() time.Time) (*Repository, error) {
	r := &Repository{
		storage:        &storage{backend: b, readOnly: o.ReadOnly, now: now},
		warn:           o.Warn,
		isUncompressed: o.Uncompressed,
		readSlots:      make(chan struct{}, readsMax),
		suspects:       map[blob.ID]bool{},
		close:          sync.OnceValue(b.close),
	}
	r.location = o.Location
	if b, ok := b.(*bucket); ok {
		b.warnf = r.warnf
	}
	if err := r.load(ctx, o.Passphrase, create); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return r, nil
}

func (r *Repository) load(ctx context.Context, passphrase string, create bool) error {
	err := r.loadKeys(ctx, passphrase)
	if create && errors.Is(err, ErrNoRepository) {
		if err = r.createKeys(ctx, passphrase); err == nil {
			err = r.loadKeys(ctx, passphrase)
		}
	}
	if err != nil {
		return err
	}
	if err := r.loadIndex(ctx); err != nil {
		return err
	}
	if err := r.initObjects(ctx); err != nil {
		return err
	}
	if !create {
		return nil
	}
	runs, err := r.Runs(ctx)
	if len(runs) > 0 {
		return ErrExists
	}
	return err
}

func (r *Repository) loadIndex(ctx context.Context) error {
	shared, err := content.NewSharedManager(ctx, r.storage, r.keys, nil,
		&content.ManagerOptions{TimeNow: r.indexTime}, nil, nil)
	if err != nil && !isFault(err) && ctx.Err() == nil {
		return fmt.Errorf(`%w: %w; if that persists, move the file and its copy out of the backup, `+
			`and run "kopia index recover --commit"`, ErrDamaged, err)
	} else if err != nil {
		return err
	}
	r.contents = content.NewWriteManager(ctx, shared, content.SessionOptions{SessionUser: toolName}, "")
	epochs, ok, err := shared.EpochManager(ctx)
	if !ok {
		return cmp.Or(err, errors.New("unsupported index format"))
	}
	state, err := epochs.Current(ctx)
	if err != nil {
		return err
	}
	r.timeFloor.Store(state.DeletionWatermark.Unix() + 1)
	return r.repairIndex(ctx, false)
}

// indexTime is Kopia's clock. Kopia hides the tombstones up to a watermark from writers, but they still override
// entries with earlier times. After a clock was set back, content that is written again would therefore vanish.
func (r *Repository) indexTime() time.Time {
	now, floor := r.storage.now(), time.Unix(r.timeFloor.Load(), 0)
	if now.Before(floor) {
		return floor
	}
	return now.Round(0) // the monotonic clock stops while the machine is suspended
}

// Close releases the lock, and abandons what was written since the last checkpoint or commit. It can be repeated.
func (r *Repository) Close() error { return r.close() }

// ID returns the random identifier that the repository got at its creation.
func (r *Repository) ID() string { return hex.EncodeToString(r.keys.UniqueID()[:16]) }

// Now returns the time by the clock that dates everything in the repository.
func (r *Repository) Now() time.Time { return r.storage.now() }

func (r *Repository) warnf(format string, args ...any) {
	r.warnMu.Lock()
	defer r.warnMu.Unlock()
	if r.warn != nil {
		r.warn(fmt.Sprintf(format, args...))
	}
}

func (r *Repository) noteBadCopy(id blob.ID) {
	problem := r.storage.backend.path(id) + " was missing or damaged, but has an intact copy"
	if !slices.Contains(r.badCopies, problem) {
		r.badCopies = append(r.badCopies, problem)
		r.warnf("%s", problem)
	}
}

// noteRepair records the result of a repair. A failure prevents new runs and pruning, but not reading.
func (r *Repository) noteRepair(err error) {
	if err != nil && !r.storage.readOnly && r.repairErr == nil {
		r.repairErr = err
		r.warnf("cannot repair the backup: %v", err)
	}
}

// LimitMemory makes the garbage collector keep the heap within 1.5 times the live data, unless GOGC or GOMEMLIMIT is
// set. That is cheap, since the index and the buffers contain no pointers. A fixed limit would make the collector run
// continuously once the index outgrew it.
func LimitMemory() (undo func()) {
	if os.Getenv("GOGC")+os.Getenv("GOMEMLIMIT") != "" {
		return func() {}
	}
	previous := debug.SetGCPercent(50)
	return func() { debug.SetGCPercent(previous) }
}
