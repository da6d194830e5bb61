package campaign

import (
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
	"granary/core/cluster/migration"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/core/store/k2v"
	"granary/core/store/object"
	"granary/core/store/object/model"
	"granary/sim/check"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	// absent is the state of a subject that does not exist.
	absent = "absent"
	// lockedBucket has object lock. lateBucket gets versioning after the first round.
	lockedBucket = "locked"
	lateBucket   = "late"
	// subjectsPerKind is the number of objects, items, locks and so on that a Rollback follows.
	subjectsPerKind = 4
)

// subject is an object, item, lock or access key whose states a Rollback follows.
type subject struct {
	check.Timeline
	missedBy []string // for each state, the machine that was absent when it was written
	last     string   // the state that was last written or read
	// view returns the subject's replicas as a machine knows them. It is nil if every node is one.
	view   func(*world.Machine) (migration.View, error)
	change func(ctx context.Context, from string) (to string, err error)
	read   func(context.Context) (string, error)
}

// rollbackBucket is a bucket with the key of its owner.
type rollbackBucket struct {
	bucket.Bucket
	key identity.Key
}

// createSubjects creates the buckets, and describes the subjects in them.
func (rr *rollbackRun) createSubjects() error {
	var plain, locked, late rollbackBucket
	for i, in := range []*rollbackBucket{&plain, &locked, &late} {
		name := []string{bucketName, lockedBucket, lateBucket}[i]
		key, err := rr.w.MakeBucket(name)
		if err == nil {
			err = rr.w.WithBucket(name, func(_ context.Context, _ *bucket.Store, found bucket.Bucket) error {
				*in = rollbackBucket{found, key}
				return nil
			})
		}
		if err != nil {
			return err
		}
	}
	for i := range subjectsPerKind {
		for _, s := range []*subject{rr.objectSubject(plain, fmt.Sprint("object", i)),
			rr.itemSubject(plain, fmt.Sprint("item", i)), rr.lockSubject(locked, fmt.Sprint("lock", i)),
			rr.nullVersionSubject(late, fmt.Sprint("null", i)), rr.keySubject(fmt.Sprint("key", i))} {
			s.States = []string{absent}
			s.missedBy = []string{""}
			s.last = absent
			rr.subjects = append(rr.subjects, s)
		}
	}
	return errors.Join(rr.w.SetVersioning(lockedBucket, bucket.Versioned), rr.w.EnableObjectLock(lockedBucket),
		rr.w.Sched.Run(propagationTime))
}

// changeSubjects creates every subject in the first round, and changes half of them in each later one.
func (rr *rollbackRun) changeSubjects(ctx context.Context, round int, absentMachine string) error {
	if round == 1 {
		err := rr.onStore(ctx, rr.anyRunningNode(), func(ctx context.Context, s *bucket.Store) error {
			late, err := s.ByName(ctx, lateBucket)
			if err != nil {
				return err
			}
			return s.SetVersioning(ctx, late, bucket.Versioned)
		})
		if err != nil {
			return fmt.Errorf("enable versioning: %w", err)
		}
	}
	for _, s := range rr.subjects {
		if round > 0 && rr.random.IntN(2) == 0 {
			continue
		}
		state, err := s.change(ctx, s.last)
		if err != nil {
			return fmt.Errorf("change %s: %w", s.Name, err)
		}
		s.States = append(s.States, state)
		s.missedBy = append(s.missedBy, absentMachine)
		s.last = state
	}
	return nil
}

// recordSurvivors records the states that a machine's image has. The network is healthy, so a replica that is in sync
// has received every change for which it was not absent.
func (rr *rollbackRun) recordSurvivors(m *world.Machine) {
	if !m.InSync() {
		return
	}
	for _, s := range rr.subjects {
		if s.view != nil {
			if v, err := s.view(m); err != nil || !slices.Contains(v.ReadSet().Nodes, m.ID) {
				continue
			}
		}
		for i, missedBy := range s.missedBy {
			if missedBy != m.Name {
				s.Survived = max(s.Survived, i)
			}
		}
	}
}

// readSubject checks the current state of a subject, if it can be read.
func (rr *rollbackRun) readSubject(ctx context.Context, s *subject) error {
	state, err := s.read(ctx)
	if err != nil {
		return fmt.Errorf("read %s: %w", s.Name, err)
	}
	s.last, rr.Violations = state, append(rr.Violations, check.NothingUndone(s.Timeline, state)...)
	return nil
}

func (rr *rollbackRun) readSubjects(ctx context.Context) error {
	for _, s := range rr.subjects {
		if err := rr.readSubject(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (rr *rollbackRun) anyRunningNode() int {
	if up := rr.runningNodes(); len(up) > 0 {
		return pick(rr.random, up)
	}
	return 0
}

// send sends an S3 request. It fails unless the response is a success or has the tolerated status.
func (rr *rollbackRun) send(in rollbackBucket, method, target, body string, tolerated int) (*wire.Response, error) {
	rr.Ops++
	sum := md5.Sum([]byte(body))
	r := wire.Request{Method: method, Target: "/" + in.Name + "/" + target}
	if body != "" {
		r.Header = http.Header{"Content-Md5": {base64.StdEncoding.EncodeToString(sum[:])}}
		r.Body, r.Length = strings.NewReader(body), int64(len(body))
	}
	resp, text, err := rr.w.S3Client(in.key, 20*time.Second).Fetch(rr.anyRunningNode(), r)
	if err == nil && resp.Status/100 != 2 && resp.Status != tolerated {
		err = fmt.Errorf("%s %s: status %d: %.300s", method, r.Target, resp.Status, text)
	}
	return resp, err
}

// putObject writes new content, half of the time in blocks, and returns its ETag.
func (rr *rollbackRun) putObject(in rollbackBucket, key string) (string, error) {
	content := fmt.Sprint(rr.random.Uint64()) + strings.Repeat(" ", rr.random.IntN(2)*object.InlineMax)
	resp, err := rr.send(in, http.MethodPut, key, content, 0)
	if err != nil {
		return "", err
	}
	return resp.Header.Get("ETag"), nil
}

// readObject returns an object's ETag. It also reads the content if every node is a replica. Otherwise the images with
// the object's row need not be the ones with its blocks.
func (rr *rollbackRun) readObject(in rollbackBucket, target string, t *check.Timeline) (string, error) {
	resp, err := rr.send(in, http.MethodHead, target, "", http.StatusNotFound)
	if err != nil || resp.Status == http.StatusNotFound {
		return absent, err
	}
	etag := resp.Header.Get("ETag")
	if c := &rr.plan.Config; len(c.Nodes) == max(3, c.Replicas) && etag == t.States[t.Survived] {
		_, err = rr.send(in, http.MethodGet, target, "", 0)
	}
	return etag, err
}

func objectReplicas(in rollbackBucket) func(*world.Machine) (migration.View, error) {
	return func(m *world.Machine) (migration.View, error) {
		return m.Node.Cluster().View(model.HashPrefixOf(in.ID))
	}
}

// objectSubject is an unversioned object that is overwritten, deleted and created again.
func (rr *rollbackRun) objectSubject(in rollbackBucket, key string) *subject {
	s := &subject{Timeline: check.Timeline{Name: key}, view: objectReplicas(in)}
	s.read = func(context.Context) (string, error) { return rr.readObject(in, key, &s.Timeline) }
	s.change = func(_ context.Context, from string) (string, error) {
		if from == absent || rr.random.IntN(3) == 0 {
			return rr.putObject(in, key)
		}
		_, err := rr.send(in, http.MethodDelete, key, "", 0)
		return absent, err
	}
	return s
}

// nullVersionSubject is an object from before its bucket had versioning. Later versions hide it, and it is deleted.
func (rr *rollbackRun) nullVersionSubject(in rollbackBucket, key string) *subject {
	s := &subject{Timeline: check.Timeline{Name: key}, view: objectReplicas(in)}
	null, created := key+"?versionId=null", false
	s.read = func(context.Context) (string, error) { return rr.readObject(in, null, &s.Timeline) }
	s.change = func(_ context.Context, from string) (string, error) {
		if !created {
			created = true
			return rr.putObject(in, key)
		}
		// After the rollback, the bucket may be unversioned again, so that this write replaces the null version.
		_, err := rr.putObject(in, key)
		if err == nil && (rr.random.IntN(3) > 0 || rr.restored) {
			_, err = rr.send(in, http.MethodDelete, null, "", 0)
			return absent, err
		}
		return from, err
	}
	return s
}

// lockSubject is a version whose legal hold is toggled, and whose retention is extended.
func (rr *rollbackRun) lockSubject(in rollbackBucket, key string) *subject {
	s, days := &subject{Timeline: check.Timeline{Name: key}, view: objectReplicas(in)}, 0
	s.read = func(context.Context) (string, error) {
		resp, err := rr.send(in, http.MethodHead, key, "", http.StatusNotFound)
		if err != nil || resp.Status == http.StatusNotFound {
			return absent, err
		}
		hold := resp.Header.Get("X-Amz-Object-Lock-Legal-Hold") == "ON"
		until := resp.Header.Get("X-Amz-Object-Lock-Retain-Until-Date")
		if hold || until != "" {
			version := key + "?versionId=" + resp.Header.Get("X-Amz-Version-Id")
			if resp, err = rr.send(in, http.MethodDelete, version, "", http.StatusForbidden); err != nil {
				return "", err
			} else if resp.Status != http.StatusForbidden {
				rr.report(check.LockViolated, "%s was deleted", version)
			}
		}
		return fmt.Sprintf("hold %t, until %s", hold, until), nil
	}
	s.change = func(ctx context.Context, from string) (_ string, err error) {
		switch days++; {
		case from == absent:
			_, err = rr.putObject(in, key)
		case rr.random.IntN(2) == 0:
			until := rr.w.Env.Wall().AddDate(0, 0, days).Format(time.RFC3339)
			_, err = rr.send(in, http.MethodPut, key+"?retention=",
				"<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>"+until+"</RetainUntilDate></Retention>", 0)
		case strings.HasPrefix(from, "hold true"):
			_, err = rr.send(in, http.MethodPut, key+"?legal-hold=", "<LegalHold><Status>OFF</Status></LegalHold>", 0)
		default:
			_, err = rr.send(in, http.MethodPut, key+"?legal-hold=", "<LegalHold><Status>ON</Status></LegalHold>", 0)
		}
		if err != nil {
			return "", err
		}
		return s.read(ctx)
	}
	return s
}

// itemSubject is a K2V item that is replaced, deleted and created again.
func (rr *rollbackRun) itemSubject(in rollbackBucket, pk string) *subject {
	s := &subject{Timeline: check.Timeline{Name: pk}}
	s.view = func(m *world.Machine) (migration.View, error) {
		return m.Node.Cluster().View(k2v.HashPrefixOf(in.ID, pk))
	}
	items := func() *client.Client {
		rr.Ops++
		signer := rr.w.S3Client(in.key, 0).Signer
		return &client.Client{
			HTTP:     rr.w.K2VHTTPClient(rr.anyRunningNode()),
			Endpoint: "http://k2v.test",
			Bucket:   in.Name,
			Region:   world.Region,
			Key:      signer.Key,
			Secret:   signer.Secret,
			Now:      rr.w.Env.Wall,
		}
	}
	readItem := func(ctx context.Context) (client.Item, error) {
		ctx, cancel := rr.w.Env.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		item, err := items().Read(ctx, pk, "sk")
		if errors.Is(err, client.ErrNoSuchItem) {
			err = nil
		}
		return item, err
	}
	s.read = func(ctx context.Context) (string, error) {
		item, err := readItem(ctx)
		var live []string
		for _, v := range item.Values {
			if v != nil {
				live = append(live, string(v))
			}
		}
		return cmp.Or(strings.Join(live, " and "), absent), err
	}
	s.change = func(ctx context.Context, from string) (string, error) {
		item, err := readItem(ctx)
		to, value := absent, client.Value(nil)
		if from == absent || rr.random.IntN(3) == 0 {
			to = fmt.Sprint(rr.random.Uint64())
			value = client.Value(to)
		}
		if err == nil {
			_, err = items().Insert(ctx, pk, "sk", item.Token, value)
		}
		return to, err
	}
	return s
}

// keySubject is an access key that is created once, and then revoked.
func (rr *rollbackRun) keySubject(name string) *subject {
	var id identity.KeyID
	s := &subject{Timeline: check.Timeline{Name: name}}
	s.read = func(ctx context.Context) (string, error) {
		err := rr.onStore(ctx, rr.anyRunningNode(), func(ctx context.Context, s *bucket.Store) error {
			_, err := s.Identities().Key(ctx, id)
			return err
		})
		if errors.Is(err, identity.ErrNoSuchKey) {
			return absent, nil
		}
		return "valid", err
	}
	s.change = func(ctx context.Context, from string) (to string, err error) {
		to = absent
		err = rr.onStore(ctx, rr.anyRunningNode(), func(ctx context.Context, s *bucket.Store) error {
			if id == "" {
				key, err := s.Identities().CreateKey(ctx, name, false)
				id, to = key.ID, "valid"
				return err
			}
			if from == absent {
				return nil
			}
			return s.Identities().DeleteKey(ctx, id)
		})
		return to, err
	}
	return s
}
