package provision

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/layoutapi"
	"granary/core/cluster/membership"
	"granary/core/layout"
	"granary/core/rt"
	"granary/core/service/nodeinfo"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
)

// CodeRefused is the code of every refusal to create a store.
const CodeRefused refusal.Code = "init-refused"

// defaultZone is the zone of a node without node.zone.
const defaultZone = "home"

// adviceManual is the way out of any refusal that concerns the state of the store.
const adviceManual = "start without " + config.InitVariable + ", and run granary init or granary join if the node " +
	"is not in a cluster."

// adviceStartOver is the way out of an unfinished creation that cannot be continued.
const adviceStartOver = "The unfinished store has served no requests, so you can also start over with an empty volume."

func refuse(fact error, steps ...string) error {
	return refusal.New(CodeRefused, fmt.Errorf("%s cannot create a store: %w", config.InitVariable, fact), steps...)
}

// refuseFile reports a problem of the file for granary apply. It does not wrap the cause, so that a file that cannot be
// read is not mistaken for a problem of the data directory.
func refuseFile(cause error, steps ...string) error {
	const advice = "Correct the file that GRANARY_INIT_APPLY_FILE names, and start again: see " +
		"docs/reference/bucket-settings.md."
	return refuse(errors.New(cause.Error()), append([]string{advice}, steps...)...)
}

// Request asks for a store. The zero value of Init asks for none.
type Request struct {
	Init     config.Init
	Manifest Manifest // may be nil if Init names no file
	Config   config.Config
}

// Manifest stands for the file that config.Init.ApplyFile names, or for an empty one. The command line implements it
// with the code of granary apply. The handler is the admin API of the node, and needs no token.
type Manifest interface {
	// Check returns the mistakes in the file that can be found without a node.
	Check(Content) error
	// ListUndeclared describes the parts of the store that neither the Content nor the file declares.
	ListUndeclared(context.Context, http.Handler, Content) ([]string, error)
	// ListSecrets returns the secrets that the file supplies. Despite an error, it returns those that can be read.
	ListSecrets() ([]Secret, error)
	// Apply makes the store match the file, which must exist. It can be repeated after an interruption.
	Apply(context.Context, http.Handler) error
}

// Content describes the part of a new store that the variables declare.
type Content struct {
	Key     identity.Key
	Buckets []string // owned by Key
	zone    layout.ZoneName
}

// readContent reads and validates the variables, and reports all of their problems at once. It then checks the file.
func (r Request) readContent() (Content, error) {
	// A node that others are meant to reach may be a member whose volume is missing, or one of several copies of a
	// container. As a store of its own, it would accept writes that its cluster never sees.
	if addr := r.Config.PeerListenAddr(); !config.IsLoopback(addr) {
		return Content{}, refuse(fmt.Errorf("it is only for a single node, but this one expects others at %s", addr),
			"If the node has had data, check that its volume is mounted. For a single node, remove peers.advertise "+
				"and peers.listen until the store exists. Otherwise "+adviceManual)
	}

	zone := cmp.Or(r.Config.Node.Zone, defaultZone)
	id, idErr := readRequired(r.Init.KeyID)
	secret, secretErr := readRequired(r.Init.Secret)
	list, nameErr := r.Init.Bucket.Read()
	var keyErr error
	if idErr == nil && secretErr == nil {
		keyErr = accessapi.ValidateNewKey(accessapi.CreateKeyRequest{ID: id, Secret: secret})
	}
	names := strings.Fields(strings.ReplaceAll(list, ",", " "))
	for _, name := range names {
		nameErr = errors.Join(nameErr, bucket.CheckName(name))
	}
	if err := errors.Join(idErr, secretErr, keyErr, nameErr, layoutapi.CheckZone(zone)); err != nil {
		return Content{}, refuse(err, "Correct the variables: see docs/how-to/containers.md.")
	}

	want := Content{
		Key: identity.Key{
			ID:               identity.KeyID(id),
			Secret:           secret,
			Name:             "initial",
			CreateBuckets:    true,
			EnableObjectLock: r.Init.EnableObjectLock,
		},
		Buckets: names,
		zone:    layout.NormalizeZoneName(zone),
	}
	if r.Init.ApplyFile != "" {
		if err := r.Manifest.Check(want); err != nil {
			return Content{}, refuseFile(err)
		}
	}
	return want, nil
}

func readRequired(v config.InitValue) (string, error) {
	text, err := v.Read()
	if err == nil && text == "" {
		err = fmt.Errorf("neither %s nor %s_FILE is set, and there is no default", v.Variable, v.Variable)
	}
	return text, err
}

// CheckCanBegin returns a refusal unless the request is valid, and nothing suggests that a store has existed here. It
// is for a data directory without a FORMAT file, and modifies nothing.
//
// It is stricter than an ordinary start, which accepts a node key that was copied back, or a used block disk that has
// no blocks. There, an operator decides between init and join.
func (r Request) CheckCanBegin(blockDirs []string) error {
	trace, err := findTrace(r.Config.Data.Dir, blockDirs)
	if err != nil {
		return err
	}
	if trace != "" {
		return refuse(fmt.Errorf("%s may be left from another store", trace), "Check that the right volumes are "+
			"mounted at the right paths, and that data.dir is correct. If so, "+adviceManual)
	}
	_, err = r.readContent()
	return err
}

// findTrace returns the path of a file that a new store would not find, or "".
func findTrace(dataDir string, blockDirs []string) (string, error) {
	entries, err := os.ReadDir(dataDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	for _, e := range entries {
		if name := e.Name(); name != "LOCK" && name != formatfile.Name+".tmp" && !diskfs.IsIgnorable(name) {
			return filepath.Join(dataDir, name), nil
		}
	}

	// The image keeps its data in /data/granary, so it is an easy mistake to mount a data directory at /data.
	for _, name := range []string{formatfile.Name, "metadata.db", "node.key"} {
		path := filepath.Join(dataDir, "..", name)
		if _, err := os.Lstat(path); err == nil {
			return path, nil
		}
	}

	// A store with only small objects leaves nothing on its block disks but their IDs.
	for _, dir := range blockDirs {
		if id, err := diskfs.ReadDiskID(dir); err != nil || id != (diskfs.ID{}) {
			return filepath.Join(dir, "DISK"), err
		}
	}
	return "", nil
}

// Node holds the parts of a started node that does not serve requests yet.
type Node struct {
	Env         rt.Env
	Cluster     *membership.Cluster
	Identities  *identity.Store
	Buckets     *bucket.Store
	Process     func(context.Context) nodeinfo.Process // supplies the capacity and the size of the disks
	NewAdminAPI func() http.Handler                    // is called only while a store is created
	// IsRecovering is set if the node has a recovery hold, for example after a reset or a restore.
	IsRecovering bool
}

// Finish completes a creation that the FORMAT file records as under way. If no store is requested any more, it
// abandons that creation, because the node is about to serve. Every start must call it before the node serves.
//
// Errors: a refusal if a store is requested, but the node neither has one nor may create it; those of the stores.
func (r Request) Finish(ctx context.Context, n Node) error {
	dir := r.Config.Data.Dir
	file, err := formatfile.Read(dir)
	if err != nil {
		return err
	}

	switch requested := r.Init.Requested; {
	case !requested && !file.Creating:
		return nil
	case !requested:
		n.Env.Warn("abandoning an unfinished creation of the store, because " + config.InitVariable + " is not set")
	case !file.Creating && len(n.Cluster.Status().ID) > 0:
		n.Env.Info("the store exists, so " + config.InitVariable + " creates no key or bucket")
		return nil
	case !file.Creating || n.IsRecovering:
		return refuse(fmt.Errorf("%s was used before, and may belong to a node that must rejoin its cluster", dir),
			"Check that the right volume is mounted. If so, "+adviceManual)
	default:
		if err := r.createContent(ctx, n); err != nil {
			return err
		}
	}
	return formatfile.Update(dir, func(f *formatfile.File) { f.Creating = false })
}

// createContent creates whatever is still missing of the cluster, the key and the buckets, and applies the file.
func (r Request) createContent(ctx context.Context, n Node) error {
	want, err := r.readContent()
	if err != nil {
		return err
	}

	process := n.Process(ctx)
	role := layout.Role{Node: n.Env.Self(), Zone: want.zone, Capacity: process.Capacity}
	if role.Capacity == 0 || layoutapi.CheckInitialCapacity(role, process, nil) != nil {
		return refuse(fmt.Errorf("a capacity of %d bytes does not suit disks of %d bytes", role.Capacity,
			process.DiskTotal), "Set node.capacity to the space that the store may use, or enlarge the volume.")
	}

	if err := CreateCluster(ctx, n.Cluster, role); err != nil {
		return err
	}

	// The key is created first, so an earlier attempt that has left no key has left nothing else either.
	keys, err := n.Identities.Keys()
	if err != nil {
		return err
	}
	if len(keys) == 0 {
		if _, err := n.Identities.PutKey(ctx, want.Key); err != nil {
			return fmt.Errorf("create the access key %s: %w", want.Key.ID, err)
		}
	} else if err := r.checkEarlierAttempt(ctx, n, want, keys); err != nil {
		return err
	}

	for _, name := range want.Buckets {
		_, err := n.Buckets.Create(ctx, name, want.Key.ID)
		if err != nil && !errors.Is(err, bucket.ErrBucketOwned) {
			return fmt.Errorf("create the bucket %s: %w", name, err)
		}
	}
	if r.Init.ApplyFile != "" {
		if err := r.Manifest.Apply(ctx, n.NewAdminAPI()); err != nil {
			return cmp.Or(ctx.Err(), refuseFile(err, adviceStartOver)) // a signal is no mistake in the file
		}
	}
	n.Env.Info("created a new, empty store", "key", string(want.Key.ID), "bucket", strings.Join(want.Buckets, ","),
		"file", r.Init.ApplyFile)
	return nil
}

// checkEarlierAttempt returns a refusal if an unfinished store has content that is no longer requested.
func (r Request) checkEarlierAttempt(ctx context.Context, n Node, want Content, keys []identity.Key) (err error) {
	isInitialKey := func(k identity.Key) bool {
		return k.ID == want.Key.ID && k.Secret == want.Key.Secret && k.EnableObjectLock == want.Key.EnableObjectLock
	}
	var undeclared []string
	if !slices.ContainsFunc(keys, isInitialKey) {
		undeclared = []string{"an initial key with another ID, secret or permission"}
	} else if r.Manifest != nil {
		if undeclared, err = r.Manifest.ListUndeclared(ctx, n.NewAdminAPI(), want); err != nil {
			return err
		}
	}
	if len(undeclared) == 0 {
		return nil
	}
	return refuse(fmt.Errorf("an earlier attempt has left content that is no longer requested: %s",
		strings.Join(undeclared, ", ")), "Declare it again in the variables or the file.", adviceStartOver,
		"To keep the store as it is instead, "+adviceManual)
}

// CreateCluster makes a node the only member of a cluster with one replica, and applies the first layout. It skips the
// steps that an earlier call has completed.
func CreateCluster(ctx context.Context, c *membership.Cluster, role layout.Role) (err error) {
	if len(c.Status().ID) == 0 {
		err = c.Joiner().Bootstrap(ctx, layout.Params{Replicas: 1, Partitions: layout.DefaultParams().Partitions}, role)
	}
	if err == nil && c.NotReadyReason() != "" {
		_, err = c.LayoutChanger().ApplyStaged(ctx)
	}
	if err != nil {
		return fmt.Errorf("create a single-node cluster: %w", err)
	}
	return nil
}
