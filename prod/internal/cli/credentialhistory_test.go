package cli

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"granary/core/api/admin"
	"granary/core/api/admin/accessapi"
	"granary/core/api/admin/bucketapi"
	"granary/core/api/admin/peopleapi"
	"granary/core/store/identity"
	"granary/prod/internal/cli/internal/app"
	"granary/prod/internal/config"
	"granary/prod/internal/daemon"
	"granary/sim/paniclog"
	"granary/sim/sched"
	"granary/sim/testtier"
)

// These tests run the commands that create, revoke, import, back up and recover credentials in random orders, against
// real nodes. After each command they check that nothing has returned which was revoked, unless the command asked for
// exactly that. Each command also checks that it has done what nothing keeps it from.

var (
	credentialHistories = flag.Int("histories", testtier.Repetitions(3, 100), "number of histories of credentials")
	firstCredentialSeed = flag.Uint64("seed", 1, "seed of the first history of credentials")
)

// The rules that a history can break.
var (
	errRevivedName  = errors.New("a deleted key, user, group or role has returned")
	errRevivedGrant = errors.New("a revoked grant has returned")
	errNotDone      = errors.New("a command has not done what it should")
)

// The IDs that each source creates. They mix those that are valid as user names with those that are not, and include
// keys and users that have the same name.
var (
	garageIDs   = []string{garageKeyID(garageApp), garageKeyID(garageReader)}
	minioIDs    = []string{"group/staff", "user/anna", "user/ben", "anna", "Ben", "SVCKEY01"}
	manifestIDs = []string{"APPKEY01", "carl", "user/carl", "group/ops", "role/deploy"}
	// manualIDs lacks the keys of users, which granary key import cannot create.
	manualIDs = slices.Concat(garageIDs, minioIDs[:3], manifestIDs)
)

// garageGrants has the permissions in the buckets that a history imports.
var garageGrants = []access{
	{garageIDs[0], "notes", "owner"},
	{garageIDs[0], "photos", "owner"},
	{garageIDs[0], "photos", "read"},
	{garageIDs[0], "photos", "write"},
	{garageIDs[1], "notes", "read"},
	{garageIDs[1], "photos", "read"},
}

// access is a permission of a key on a bucket or, without a bucket, the existence of a key, user, group or role.
type access struct{ id, bucket, permission string }

// accessState has the access that a cluster gives, and the access that its owner has revoked and not asked for since.
type accessState struct{ present, revoked map[access]bool }

func (s accessState) clone() accessState {
	return accessState{maps.Clone(s.present), maps.Clone(s.revoked)}
}

func (s accessState) exists(id string) bool { return s.present[access{id: id}] }

// isDeletedName reports whether the creation of an ID needs a confirmation. A key and a user share their name.
func (s accessState) isDeletedName(id string) bool {
	namesake, isUser := strings.CutPrefix(id, "user/")
	if !isUser {
		namesake = "user/" + id
	}
	return !s.exists(id) && (s.revoked[access{id: id}] || s.revoked[access{id: namesake}])
}

// credentialHistory is a cluster of one node, the sources of its credentials, and a model of the revocations.
type credentialHistory struct {
	accessState
	t       *testing.T
	random  *rand.Rand
	dir     string
	garage  *fakeGarage
	node    *daemon.Daemon
	nodes   int          // the number that have been started
	saved   *accessState // at the time of the latest backup
	journal []string     // the commands so far, with their output
}

// runCredentialHistory returns the first violation in the history of a seed.
func runCredentialHistory(t *testing.T, seed uint64) error {
	h := &credentialHistory{
		accessState: accessState{map[access]bool{}, map[access]bool{}},
		t:           t,
		random:      rand.New(rand.NewPCG(seed, 0)),
		dir:         t.TempDir(),
		garage:      startFakeGarage(t),
	}
	h.garage.admin["GetNodeStatistics?node=*"] = h.garage.admin["GetNodeStatistics without items"]
	writeExport(t, filepath.Join(h.dir, "minio.zip"), map[string]string{
		"users":  `"anna":{"secretKey":"example-secret-anna"},"Ben":{"secretKey":"example-secret-ben"}`,
		"groups": `"staff":{"status":"enabled","members":["anna"]}`,
		"svcaccts": `"SVCKEY01":{"parent":"anna","secretKey":"example-secret-service",` +
			`"claims":{"sa-policy":"inherited-policy"}}`,
	})
	defer h.stopNode()

	err := h.startCluster("--replicas 1")
	for _, step := range h.drawSteps() {
		if err == nil {
			err = step()
		}
	}
	if err != nil {
		return fmt.Errorf("%w\n%s", err, strings.Join(h.journal, "\n"))
	}
	return nil
}

// drawSteps returns rounds of changes. Most rounds end with a backup, a recovery or both, so a recovery may also use a
// backup that lacks the latest revocations.
func (h *credentialHistory) drawSteps() (steps []func() error) {
	sources := []func() error{h.applyManifest, h.applyManifest, h.importFromGarage, h.importFromMinIO, h.createByHand}
	revocations := []func() error{h.deleteID, h.deleteID, h.changeGrant}
	all := slices.Concat(sources, revocations)
	draw := func(from []func() error, most int) {
		for range 1 + h.random.IntN(most) {
			steps = append(steps, pickOne(h.random, from))
		}
	}

	for range 1 + h.random.IntN(2) {
		draw(sources, 4)
		draw(revocations, 4)
		draw(all, 3)
		if h.random.IntN(5) > 0 {
			steps = append(steps, h.backUp)
		}
		if h.random.IntN(3) == 0 {
			draw(all, 3)
		}
		if h.random.IntN(5) > 0 {
			steps = append(steps, h.recoverCluster)
		}
	}
	return append(steps, h.applyManifest, h.importFromGarage, h.importFromMinIO)
}

func pickOne[T any](r *rand.Rand, choices []T) T { return choices[r.IntN(len(choices))] }

func (h *credentialHistory) dataDir() string { return filepath.Join(h.dir, strconv.Itoa(h.nodes)) }

func (h *credentialHistory) stopNode() {
	if h.node != nil {
		h.node.StopWithShortTimeout()
		h.node = nil
	}
}

// startCluster replaces the node with an empty one, and runs granary init with the given flags.
func (h *credentialHistory) startCluster(flags string) (err error) {
	h.stopNode()
	h.nodes++
	c := config.Default()
	c.Data.Dir = h.dataDir()
	c.S3.Listen, c.Peers.Listen = "127.0.0.1:0", "127.0.0.1:0"
	c.Data.Fsync, c.Metadata.Fsync = false, false
	h.node, err = daemon.Start(h.t.Context(), daemon.Options{Config: c, Log: paniclog.NewWriter(h.t.Error)})
	if err != nil {
		return err
	}
	return h.expect(true, "", "init --zone home --capacity 1G "+flags)
}

// run runs a command with the given standard input, and reports whether it has succeeded.
func (h *credentialHistory) run(input, command string) bool {
	var out strings.Builder
	code := Main(h.t.Context(), Invocation{
		Args: strings.Fields(command),
		In:   strings.NewReader(input),
		Out:  &out,
		Err:  &out,
		Env: []string{"GRANARY_DATA_DIR=" + h.dataDir(), "HOME=" + h.dir, "GARAGE_ADMIN_TOKEN=token",
			app.PassphraseEnv + "=correct horse battery staple", allowLocalBackups},
	})
	h.journal = append(h.journal, fmt.Sprintf("$ granary %s    # exit %d\n%s", command, code, &out))
	return code == 0
}

func (h *credentialHistory) expect(succeeds bool, input, command string) error {
	if h.run(input, command) != succeeds {
		return fmt.Errorf("%w: the success of the last command should be %v", errNotDone, succeeds)
	}
	return nil
}

// checkAccess reads the access that the cluster gives now. None of it may be revoked, and it must include wanted.
func (h *credentialHistory) checkAccess(wanted ...access) error {
	var keys []accessapi.Key
	var identities []peopleapi.Identity
	var buckets []bucketapi.Bucket
	ctx, server := h.t.Context(), app.NewSocketClient(h.dataDir())
	err := errors.Join(admin.ListKeys.Call(ctx, server, nil, &keys), admin.ListBuckets.Call(ctx, server, nil, &buckets),
		admin.ListIdentities.Call(ctx, server, peopleapi.IdentityQuery{}, &identities))
	if err != nil {
		return err
	}

	var all []access
	for _, k := range keys {
		all = append(all, access{id: k.ID})
	}
	for _, i := range identities {
		all = append(all, access{id: i.ID})
	}
	for _, b := range buckets {
		for _, g := range b.Grants {
			for i, has := range []bool{g.Read, g.Write, g.Owner} {
				if has {
					all = append(all, access{g.Key, b.Name, []string{"read", "write", "owner"}[i]})
				}
			}
		}
	}

	clear(h.present)
	for _, a := range all {
		h.present[a] = true
		if h.revoked[a] && a.bucket == "" {
			return fmt.Errorf("%w: %s", errRevivedName, a.id)
		}
		if h.revoked[a] {
			return fmt.Errorf("%w: %v", errRevivedGrant, a)
		}
	}
	for _, a := range wanted {
		if !h.present[a] {
			return fmt.Errorf("%w: %v is missing", errNotDone, a)
		}
	}
	return nil
}

// revoke runs a command that must end some access. Whatever disappears with it, such as the keys of a user or the
// grants of a key, counts as revoked too.
func (h *credentialHistory) revoke(target access, command string) error {
	before := maps.Clone(h.present)
	h.revoked[target] = true
	err := errors.Join(h.expect(true, "", command), h.checkAccess())
	for a := range before {
		if !h.present[a] {
			h.revoked[a] = true
		}
	}
	return err
}

func (h *credentialHistory) deleteID() error {
	ids := slices.Concat(garageIDs, minioIDs, manifestIDs)
	ids = slices.DeleteFunc(ids, func(id string) bool { return !h.exists(id) })
	if len(ids) == 0 {
		return nil
	}
	id := pickOne(h.random, ids)
	kind, name, isIdentity := strings.Cut(id, "/")
	if !isIdentity {
		kind, name = "key", id
	}
	return h.revoke(access{id: id}, kind+" delete "+name)
}

// changeGrant revokes one of Garage's permissions, or gives a revoked one back.
func (h *credentialHistory) changeGrant() error {
	a := pickOne(h.random, garageGrants)
	arguments := fmt.Sprintf("%s --key %s --%s", a.bucket, a.id, a.permission)
	if h.present[a] {
		return h.revoke(a, "bucket deny "+arguments)
	}
	if !h.revoked[a] || !h.exists(a.id) {
		return nil
	}
	delete(h.revoked, a)
	return errors.Join(h.expect(true, "", "bucket allow "+arguments), h.checkAccess(a))
}

// secretOf returns the one secret that a key without a user has in all sources, including the recorded Garage.
func secretOf(id string) string { return fmt.Sprintf("%064s", id[2:]) }

// createByHand creates a key, user, group or role as a script would, or with the flag that brings a deleted one back.
func (h *credentialHistory) createByHand() error {
	id, reuses := pickOne(h.random, manualIDs), h.random.IntN(2) == 0
	if h.exists(id) {
		return nil
	}
	command := "key import " + id
	if kind, name, isIdentity := strings.Cut(id, "/"); isIdentity {
		command = kind + " create " + name
	}
	succeeds := reuses || !h.isDeletedName(id)
	if reuses {
		command += " --reuse-name"
		delete(h.revoked, access{id: id})
	}

	err := h.expect(succeeds, secretOf(id)+"\n", command)
	if !succeeds {
		return errors.Join(err, h.checkAccess())
	}
	return errors.Join(err, h.checkAccess(access{id: id}))
}

// applyManifest applies a file with some of manifestIDs. A deleted name must keep it from changing anything.
func (h *credentialHistory) applyManifest() error {
	var text strings.Builder
	var declared []access
	succeeds := true
	for _, id := range manifestIDs {
		if h.random.IntN(2) == 0 {
			continue
		}
		declared, succeeds = append(declared, access{id: id}), succeeds && !h.isDeletedName(id)
		if k := identity.KeyID(id); k.Kind() == identity.KindAccessKey {
			fmt.Fprintf(&text, "[keys.%s]\nsecret = %q\n", id, secretOf(id))
		} else {
			fmt.Fprintf(&text, "[%ss.%s]\n", k.Kind(), k.Name())
		}
	}
	h.journal = append(h.journal, "$ cat store.toml\n"+text.String())

	file, before := filepath.Join(h.dir, "store.toml"), maps.Clone(h.present)
	err := errors.Join(os.WriteFile(file, []byte(text.String()), 0o600), h.expect(succeeds, "", "apply --yes -f "+file))
	if succeeds {
		return errors.Join(err, h.checkAccess(declared...))
	}
	err = errors.Join(err, h.checkAccess())
	if !maps.Equal(before, h.present) {
		err = errors.Join(err, fmt.Errorf("%w: a refused file has made changes", errNotDone))
	}
	return err
}

// importFromGarage must succeed unless it leaves something out that was revoked, and import everything else.
func (h *credentialHistory) importFromGarage() error {
	var wanted []access
	for _, id := range garageIDs {
		if !h.isDeletedName(id) {
			wanted = append(wanted, access{id: id})
		}
	}
	for _, a := range garageGrants {
		if !h.isDeletedName(a.id) && !h.revoked[a] {
			wanted = append(wanted, a)
		}
	}
	isComplete := len(wanted) == len(garageIDs)+len(garageGrants)
	notes := h.garage.bucket(garageApp, "notes").ID // its name means another bucket to one of the keys
	err := h.expect(isComplete, "", fmt.Sprintf("import %s --garage-admin %[1]s photos %s", h.garage.url, notes))
	return errors.Join(err, h.checkAccess(wanted...))
}

// importFromMinIO must import all entries, as long as none has been deleted or created by hand.
func (h *credentialHistory) importFromMinIO() error {
	command := "user import --yes " + filepath.Join(h.dir, "minio.zip")
	reuses := h.random.IntN(6) == 0
	var wanted []access
	mayBeLeftOut := func(id string) bool { return h.exists(id) || (h.isDeletedName(id) && !reuses) }
	if !slices.ContainsFunc(minioIDs, mayBeLeftOut) {
		for _, id := range minioIDs {
			wanted = append(wanted, access{id: id})
		}
	}
	if !reuses {
		return errors.Join(h.expect(true, "", command), h.checkAccess(wanted...))
	}

	// An entry that is left out for another reason stays deleted.
	before := maps.Clone(h.revoked)
	for _, id := range minioIDs {
		delete(h.revoked, access{id: id})
	}
	err := errors.Join(h.expect(true, "", command+" --reuse-names"), h.checkAccess(wanted...))
	for a := range before {
		if !h.present[a] {
			h.revoked[a] = true
		}
	}
	return err
}

func (h *credentialHistory) backUp() error {
	command := "backup create " + filepath.Join(h.dir, "backup")
	if h.saved == nil {
		command += " --new"
	}
	h.saved = new(h.clone())
	return h.expect(true, "", command)
}

// recoverCluster replaces the cluster with its latest backup, which returns it to exactly the state of that time.
func (h *credentialHistory) recoverCluster() error {
	if h.saved == nil {
		return nil
	}
	h.accessState = h.saved.clone()
	if err := h.startCluster("--yes --from " + filepath.Join(h.dir, "backup")); err != nil {
		return err
	}
	err := errors.Join(h.expect(true, "", "node confirm-recovery"), h.checkAccess())
	if err == nil && !maps.Equal(h.present, h.saved.present) {
		return fmt.Errorf("%w: recovered %v, want %v", errNotDone, h.present, h.saved.present)
	}
	return err
}

func TestCredentialHistories(t *testing.T) {
	testtier.SkipSlow(t)
	for seed := *firstCredentialSeed; seed < *firstCredentialSeed+uint64(*credentialHistories); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel() // a history spends most of its time waiting for nodes to start
			if err := runCredentialHistory(t, seed); err != nil {
				t.Errorf("%v\nReplay it with: make credential-histories SEED=%d N=1", err, seed)
			}
		})
	}
}

// Each mutant restores a behavior of version 0.6.0. Its seed only shortens the search for a history that notices.
func TestCredentialHistoriesDetectMutants(t *testing.T) {
	if !sched.MutantsBuilt {
		t.Skip("run make mutants")
	}
	const historiesMax = 100
	for _, tt := range []struct {
		mutant string
		breaks error
		seed   uint64
	}{
		{"admin: an import takes a deleted ID", errRevivedName, 4},
		{"admin: an import restores a revoked grant", errRevivedGrant, 3},
		{"backup: deletions are forgotten", errRevivedName, 2},
	} {
		t.Run(tt.mutant, func(t *testing.T) {
			t.Setenv("GRANARY_MUTANT", tt.mutant)
			for seed := tt.seed; seed < tt.seed+historiesMax; seed++ {
				if err := runCredentialHistory(t, seed); errors.Is(err, tt.breaks) {
					t.Logf("seed %d: %v", seed, err)
					return
				}
			}
			t.Errorf("no history shows that %v", tt.breaks)
		})
	}
}
