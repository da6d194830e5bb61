package years

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"testing/iotest"
	"time"

	k2v "granary/core/api/k2v/client"
	"granary/core/cluster/membership"
	"granary/core/s3/auth"
	"granary/core/s3/lifecycle"
	"granary/core/store/bucket"
	"granary/core/store/identity"
	"granary/sim/wire"
	"granary/sim/world"
)

const (
	objectsPerRound = 16
	itemsPerRound   = 4
	// An object of largeSize is stored in a block, and one of smallSize in its row.
	smallSize, largeSize = 200, 40 << 10
	requestTimeout       = 15 * time.Second
	attemptsMax          = 60
)

// clients is the state of the workload. Each round creates things under new names and deletes those of the previous
// round, so the live data always has the same size.
type clients struct {
	round int
	owner identity.Key
	keys  []identity.Key // one for each round; all but the last are deleted
}

// createBuckets creates a plain bucket with a webhook, and a versioned one that lifecycle rules keep small.
func (s *simulation) createBuckets() (err error) {
	if s.owner, err = s.w.MakeBucket("plain"); err != nil {
		return err
	}
	s.w.Outside["webhook"] = http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	err = s.w.WithBucket("plain", func(ctx context.Context, store *bucket.Store, plain bucket.Bucket) error {
		b, err := store.Create(ctx, "versioned", s.owner.ID)
		if err != nil {
			return err
		}
		_, err = store.SetPrivateWebhook(ctx, plain, bucket.NotificationRule{URL: "http://webhook/"}, false)
		return errors.Join(err, store.SetVersioning(ctx, b, bucket.Versioned), store.SetLifecycle(ctx, b,
			lifecycle.Rules{{NoncurrentDays: 1, Markers: true}, {Filter: lifecycle.Filter{Prefix: "logs/"}, Days: 3}}))
	})
	if err != nil {
		return err
	}
	return s.w.Do(stepTimeout, func(ctx context.Context) error { return s.retry(ctx, s.put("/plain/first", 0, 0)) })
}

// operation is a step of a client through a node. It must tolerate the effects of its own failed attempts.
type operation func(ctx context.Context, node int) error

// retry runs each operation on random nodes until it succeeds.
func (s *simulation) retry(ctx context.Context, operations ...operation) error {
	for _, op := range operations {
		for attempt := 1; ; attempt++ {
			running := slices.DeleteFunc(s.random.Perm(len(s.w.Machines)),
				func(i int) bool { return s.w.Machines[i].Down() })
			limited, cancel := s.w.Env.WithTimeout(ctx, requestTimeout)
			err := op(limited, running[0])
			if cancel(); err == nil {
				break
			}
			if attempt == attemptsMax || errors.Is(err, errWrongData) || s.w.Env.Sleep(ctx, 5*time.Second) != nil {
				return err
			}
		}
	}
	return nil
}

// runClients checks the objects of the previous round, and runs the next.
func (s *simulation) runClients(ctx context.Context) error {
	if err := s.readBack(ctx); err != nil {
		return err
	}
	s.round++
	scratch := fmt.Sprintf("/scratch-%04d", s.round)
	ops := []operation{s.rotateCredentials, s.multipart(true), s.multipart(false), s.interruptUpload,
		s.put("/versioned/current", s.round, 0), s.put(fmt.Sprintf("/versioned/logs/%04d", s.round), s.round, 4),
		func(ctx context.Context, node int) error { // an invitation that nobody uses
			return s.w.WithCluster(ctx, s.w.Machines[node], issueJoinToken)
		}}
	for i := range objectsPerRound {
		ops = append(ops, s.put(objectPath(s.round, i), s.round, i), s.request("DELETE", objectPath(s.round-1, i)))
	}
	for i := range itemsPerRound {
		ops = append(ops, s.writeItem(s.round, i, k2v.Value("value")), s.writeItem(s.round-1, i, nil))
	}
	s.random.Shuffle(len(ops), func(i, j int) { ops[i], ops[j] = ops[j], ops[i] })
	return s.retry(ctx, slices.Insert(ops, s.random.IntN(len(ops)),
		s.request("PUT", scratch, http.StatusConflict), s.put(scratch+"/file", s.round, 8),
		s.request("DELETE", scratch+"/file"), s.request("DELETE", scratch, http.StatusNotFound))...)
}

func issueJoinToken(ctx context.Context, c *membership.Cluster) error {
	_, err := c.Inviter().NewJoinToken(ctx)
	return err
}

func objectPath(round, i int) string { return fmt.Sprintf("/plain/%04d/%02d", round, i) }

// content returns the content of a round's object. Every fourth one is large.
func content(round, i int) []byte {
	size := smallSize
	if i%4 == 0 {
		size = largeSize
	}
	return bytes.Repeat(fmt.Appendf(nil, "%04d %02d\n", round, i), size/8)
}

// send sends an S3 request. It fails unless the status is a success or one of alsoOK.
func (s *simulation) send(node int, req wire.Request, body []byte, alsoOK ...int) (*wire.Response, []byte, error) {
	if body != nil {
		req.Body, req.Length = bytes.NewReader(body), int64(len(body))
	}
	resp, got, err := s.w.S3Client(s.owner, requestTimeout).Fetch(node, req)
	if err == nil && resp.Status/100 != 2 && !slices.Contains(alsoOK, resp.Status) {
		err = fmt.Errorf("%s %s: status %d: %s", req.Method, req.Target, resp.Status, got)
	}
	return resp, got, err
}

func (s *simulation) request(method, target string, alsoOK ...int) operation {
	return func(_ context.Context, node int) error {
		_, _, err := s.send(node, wire.Request{Method: method, Target: target}, nil, alsoOK...)
		return err
	}
}

// put stores content(round, i). Some of the writes are conditional.
func (s *simulation) put(target string, round, i int) operation {
	return func(_ context.Context, node int) error {
		req := wire.Request{Method: "PUT", Target: target, Header: http.Header{}}
		if i%5 == 2 {
			req.Header.Set("If-None-Match", "*")
		}
		_, _, err := s.send(node, req, content(round, i), http.StatusPreconditionFailed)
		return err
	}
}

// multipart uploads one part, and then completes the upload or abandons it.
func (s *simulation) multipart(complete bool) operation {
	return func(_ context.Context, node int) error {
		var upload struct {
			ID string `xml:"UploadId"`
		}
		_, body, err := s.send(node, wire.Request{Method: "POST", Target: "/plain/multipart?uploads"}, nil)
		if err = errors.Join(err, xml.Unmarshal(body, &upload)); err != nil {
			return err
		}
		target := "/plain/multipart?uploadId=" + url.QueryEscape(upload.ID)
		part, _, err := s.send(node, wire.Request{Method: "PUT", Target: target + "&partNumber=1"},
			content(s.round, 40))
		if err == nil && complete {
			_, _, err = s.send(node, wire.Request{Method: "POST", Target: target}, []byte("<CompleteMultipartUpload>"+
				"<Part><PartNumber>1</PartNumber><ETag>"+part.Header.Get("ETag")+
				"</ETag></Part></CompleteMultipartUpload>"))
		}
		return err
	}
}

// interruptUpload hangs up after the first block of an upload.
func (s *simulation) interruptUpload(_ context.Context, node int) error {
	req := world.RandomUpload(fmt.Sprintf("/plain/interrupted-%04d", s.round), 2<<20)
	req.Body = io.MultiReader(io.LimitReader(req.Body, 1300<<10), iotest.ErrReader(io.ErrClosedPipe))
	if _, _, err := s.send(node, req, nil); err == nil {
		return fmt.Errorf("%w: an incomplete upload has succeeded", errWrongData)
	}
	return nil
}

// writeItem replaces all values of a K2V item. A nil value deletes it.
func (s *simulation) writeItem(round, i int, v k2v.Value) operation {
	return func(ctx context.Context, node int) error {
		c := &k2v.Client{
			HTTP:     s.w.K2VHTTPClient(node),
			Endpoint: "http://sim",
			Bucket:   "plain",
			Region:   world.Region,
			Key:      auth.KeyID(s.owner.ID),
			Secret:   auth.Secret(s.owner.Secret),
			Now:      s.w.Env.Wall,
		}
		pk, sk := fmt.Sprintf("%04d", round), fmt.Sprint(i)
		item, err := c.Read(ctx, pk, sk)
		if errors.Is(err, k2v.ErrNoSuchItem) {
			if err = nil; v == nil {
				return nil
			}
		}
		if err == nil {
			_, err = c.Insert(ctx, pk, sk, item.Token, v)
		}
		return err
	}
}

// rotateCredentials replaces an access key with its grant and an admin token, and creates a share link that is left to
// expire. It uses the first node, which has the rows of all failed attempts.
func (s *simulation) rotateCredentials(_ context.Context, _ int) error {
	const name = "rotated"
	ctx := s.w.Env.Background() // an attempt must end before the next begins
	return s.w.WithBucketStore(ctx, s.w.Machines[0], func(ctx context.Context, store *bucket.Store) error {
		old, err := store.Identities().Keys()
		for i := 0; i < len(old) && err == nil; i++ {
			if old[i].Name == name {
				err = store.Identities().DeleteKey(ctx, old[i].ID)
			}
		}
		if err == nil {
			err = store.Identities().AdminTokens.Delete(ctx, name)
		}
		if err != nil && !errors.Is(err, identity.ErrNoSuchToken) {
			return err
		}

		k, err := store.Identities().CreateKey(ctx, name, false)
		if err == nil {
			_, err = store.ChangeGrant(ctx, "plain", k.ID, func(g *bucket.Grant) { g.Read = true })
		}
		if err == nil {
			_, _, err = store.Identities().AdminTokens.Create(ctx,
				identity.AdminToken{Name: name, Scope: identity.AdminScope})
		}
		if err == nil {
			_, err = store.Identities().PutKey(ctx, identity.Key{
				Parent:  s.owner.ID,
				Expires: s.w.Env.Wall().Add(day),
				Share:   &identity.Share{Bucket: "plain"},
			})
		}
		if err == nil {
			s.keys = append(s.keys, k)
		}
		return err
	})
}

// errWrongData is a violation of safety, which a retry must not hide.
var errWrongData = errors.New("wrong data")

// expect reads an object. If want is nil, it must not exist.
func (s *simulation) expect(target string, want []byte) operation {
	return func(_ context.Context, node int) error {
		resp, got, err := s.send(node, wire.Request{Method: "GET", Target: target}, nil, http.StatusNotFound)
		if err == nil && resp.Status == http.StatusNotFound {
			got = nil
		}
		if err == nil && !bytes.Equal(got, want) {
			err = fmt.Errorf("%w: %s has %.20q, want %.20q", errWrongData, target, got, want)
		}
		return err
	}
}

// readBack reads all live objects and some deleted ones, and uses the latest access key.
func (s *simulation) readBack(ctx context.Context) error {
	if s.round == 0 {
		return nil
	}
	ops := []operation{s.expect("/plain/first", content(0, 0)), s.expect("/plain/multipart", content(s.round, 40)),
		s.expect("/versioned/current", content(s.round, 0)),
		func(_ context.Context, node int) error {
			if !s.accepts(node, s.keys[len(s.keys)-1], "/plain/first") {
				return errors.New("the latest access key does not work")
			}
			return nil
		}}
	for i := range objectsPerRound {
		ops = append(ops, s.expect(objectPath(s.round, i), content(s.round, i)),
			s.expect(objectPath(s.random.IntN(s.round), i), nil))
	}
	return s.retry(ctx, ops...)
}

func (s *simulation) accepts(node int, k identity.Key, target string) bool {
	resp, _, err := s.w.S3Client(k, time.Second).Fetch(node, wire.Request{Method: "GET", Target: target})
	return err == nil && resp.Status == http.StatusOK
}

// tryDeletedKeys checks that a machine that is starting never accepts the deleted keys that its store still has.
func (s *simulation) tryDeletedKeys(m *world.Machine) error {
	stale := slices.DeleteFunc(slices.Clone(s.keys[:max(0, len(s.keys)-1)]),
		func(k identity.Key) bool { return !m.ContainsText(k.Secret) })
	return s.w.Do(stepTimeout, func(ctx context.Context) error {
		for wait := time.Millisecond; wait < 5*time.Second && s.w.Env.Sleep(ctx, wait) == nil; wait *= 2 {
			for _, k := range stale {
				if s.accepts(slices.Index(s.w.Machines, m), k, "/") {
					return fmt.Errorf("%s accepts the deleted key %s", m.Name, k.ID)
				}
			}
		}
		return nil
	})
}
